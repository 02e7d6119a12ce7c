//! Exit detection in clusters where only some members can read ICMP port unreachable messages.

use std::collections::BTreeSet;
use std::iter::from_fn;
use std::net::SocketAddr;

use swim_protocol::driver::ICMP_CAPABILITY;
use swim_protocol::storage::Fixed;
use swim_protocol::{Config, Identity, Instant, Node, Status};

use crate::harness::*;

/// Creates members that know each other. Only `readers` announce the ICMP capability.
fn mixed(config: Config, readers: &[u16], others: &[u16]) -> World {
    let mut world = world(config);
    for &member in readers {
        let identity = Identity::new(id(member), member);
        world.start_as(member, identity.with_capabilities(ICMP_CAPABILITY));
    }
    for &member in others {
        world.start(member);
    }
    world.fill_tables(&[readers, others].concat());
    world
}

/// Kills `victim`. Its host responds with port unreachable to packets from `readers`.
fn kill(world: &mut World, victim: u16, readers: &'static [u16]) {
    world.kill(victim);
    world.close_port(victim);
    world.lose(move |sent| sent.to == victim && !readers.contains(&sent.from));
}

/// Whichever member probes first, the death is detected within one probe timeout of its ping.
#[test]
fn two_members_that_read_errors_suffice_among_others_that_do_not() {
    for others in [&[D][..], &[D, E, F, 7, 8, 9, 10, 11]] {
        for start in (10_000..20_000).step_by(500) {
            let mut world = mixed(quiet(), &[A, B, C], others);
            world.run(start);
            kill(&mut world, C, &[A, B]);
            // In the larger cluster, a member that cannot read ICMP errors may pick no relay that
            // can.
            let ping = world.next(|sent| {
                let counts = others.len() == 1 || [A, B].contains(&sent.from);
                counts && sent.to == C && sent.ping().is_some()
            });
            world.run(world.config.probe_timeout.as_millis() as u64);
            let is_known = [A, B].iter().any(|&node| world.status(node, C) == Some(Status::Dead));
            assert!(is_known, "{start} ms, {} others, probed by {}", others.len(), ping.from);
            for node in [A, B, D] {
                let known_at = world.until_dead(node, C);
                assert!(
                    known_at.saturating_duration_since(ping.at).as_millis() < 2_000,
                    "{start} ms, at {node}"
                );
            }
        }
    }
}

#[test]
fn a_death_is_not_immediate_unless_enough_readers_confirm_it() {
    for readers in [&[A, C][..], &[A, B, C, E]] {
        let others: Vec<_> = [B, D, E].into_iter().filter(|it| !readers.contains(it)).collect();
        let mut world = mixed(quiet(), readers, &others);
        world.run(10_000);
        // In the first cluster only `A` can receive errors. In the second, `E` could too, but does
        // not.
        kill(&mut world, C, if readers.contains(&B) { &[A, B] } else { &[A] });
        world.next(|sent| [A, B].contains(&sent.from) && sent.to == C && sent.ping().is_some());
        world.run(1_000);
        assert_eq!(world.stats(A).deaths_declared + world.stats(B).deaths_declared, 0);
    }
}

#[test]
fn a_node_that_distrusts_errors_does_not_announce_that_it_reads_them() {
    let world = mixed(quiet().with_distrust_icmp(true), &[A], &[]);
    assert_eq!(world.node(A).local().capabilities, 0);
}

#[test]
fn only_a_node_that_reads_errors_pings_the_host_of_a_silent_member() {
    let address = |host| SocketAddr::from(([10, 0, 0, host], 7_946));
    for (capabilities, is_expected) in [(0, false), (ICMP_CAPABILITY, true)] {
        let start = |host: u8| {
            let identity = Identity::new(id(host.into()), address(host));
            let (identity, table) =
                (identity.with_capabilities(capabilities), Fixed::<4, 0>::new());
            Node::new(identity, Config::lan(), table, host.into(), Instant::ZERO).unwrap()
        };
        let (mut node, mut peer, mut buffer) = (start(1), start(2), [0; 1_400]);
        peer.join(address(1), Instant::ZERO).unwrap();
        peer.handle_timeout(Instant::ZERO);
        let join = peer.poll_transmit(Instant::ZERO, &mut buffer).unwrap();
        node.handle_datagram(address(2), &mut buffer[..join.len], Instant::ZERO).unwrap();

        let mut ports = BTreeSet::new();
        for now in (0..100).map(|step| Instant::from_millis(step * 100)) {
            node.handle_timeout(now);
            ports.extend(from_fn(|| node.poll_transmit(now, &mut buffer)).map(|it| it.to.port()));
        }
        assert_eq!((ports.contains(&7_946), ports.contains(&9)), (true, is_expected));
    }
}
