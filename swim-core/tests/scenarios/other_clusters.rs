//! A node of another cluster takes over a dead member's address, and there are no keys or labels to
//! tell the clusters apart.

use swim_protocol::wire::{KnownTargetState, Message, Nack, NackReason, Ping};
use swim_protocol::{Config, Identity, Status};

use crate::harness::*;
use crate::probe_fixtures::*;

const MINUTE: u64 = 60_000;

/// The ID of the node that takes over the address of `C`.
const SUCCESSOR: u16 = 50;

/// Creates two clusters, one of `A`, `B` and `C` and one of `D` and `E`.
fn two_clusters() -> World {
    let mut world = cluster(Config::lan(), &[A, B, C]);
    [D, E].into_iter().for_each(|node| world.start(node));
    world.fill_tables(&[D, E]);
    world
}

/// Kills `C` and starts a different node at its address `after` milliseconds later.
fn replace(world: &mut World, after: u64) {
    world.kill(C);
    world.run(after);
    world.start_as(C, Identity::new(id(SUCCESSOR), C));
}

fn live_counts<const NODES: usize>(world: &World, nodes: [u16; NODES]) -> [usize; NODES] {
    nodes.map(|node| world.node(node).live_count())
}

#[test]
fn two_clusters_stay_separate_if_one_inherits_an_address_of_the_other() {
    for after in [0, 1_000, 5_000, 20 * MINUTE] {
        let mut world = two_clusters();
        world.run(2_000);
        replace(&mut world, after);
        world.join(C, D);
        world.run(10 * MINUTE);
        assert_eq!(live_counts(&world, [A, B, C, D, E]), [2, 2, 3, 3, 3], "after {after} ms");
    }
}

/// Before it declares `B` dead, `A` asks a relay to ping `B`. The only relay is `C`, whose
/// address has been taken over, and the request carries gossip.
#[test]
fn a_ping_request_to_an_inherited_address_does_not_merge_two_clusters() {
    let mut world = cluster(idle(), &[A, B, C]);
    [D, E].into_iter().for_each(|node| world.start(node));
    world.fill_tables(&[D, E]);
    replace(&mut world, 0);
    world.join(C, D);
    world.run(1_000);
    world.kill(B);
    world.gossip(A, &[accused(B, 0, &[77, 78])]);

    assert_eq!(world.next(|sent| sent.request().is_some()).to, C);
    // Give the following requests something to gossip.
    world.act(A, |twin, now| twin.set_metadata(b"new", now)).expect("the metadata fits");
    world.until_dead(A, B);

    assert_eq!([C, D, E].map(|node| world.status(node, A)), [None; 3]);
    assert_eq!([SUCCESSOR, D, E].map(|member| world.status(A, member)), [None; 3]);
}

/// The seed's host name is still being resolved, or the seed does not respond yet.
#[test]
fn a_new_node_waits_for_its_seed() {
    for is_known in [false, true] {
        let mut world = two_clusters();
        replace(&mut world, 5_000);
        match is_known {
            true => world.join(C, 99),
            false => world.act(C, |twin, _| twin.expect_seeds(true)),
        }
        world.run(5 * MINUTE);
        assert_eq!(live_counts(&world, [A, B, C]), [2, 2, 1]);
        world.join(C, D);
        world.run(5 * MINUTE);
        assert_eq!(live_counts(&world, [A, B, C, D, E]), [2, 2, 3, 3, 3]);
    }
}

/// All nodes have restarted with saved peers, and none has its old address.
#[test]
fn a_cluster_that_restarted_at_swapped_addresses_reconverges_through_a_seed() {
    for (count, distance) in (3..9).flat_map(|count| (1..count).map(move |it| (count, it))) {
        let mut world = world(Config::lan());
        let names = 1..=count;
        for name in names.clone() {
            let address = (name + distance - 1) % count + 1;
            world.start_as(address, Identity::new(id(name), address));
            for other in names.clone() {
                let _ = world.act(address, |twin, now| twin.add_lost_peer(other, now));
            }
        }
        (2..=count).for_each(|node| world.join(node, 1));
        world.run(MINUTE);
        let counts: Vec<_> = names.map(|node| world.node(node).live_count()).collect();
        assert_eq!(counts, vec![usize::from(count); counts.len()], "{distance} further");
    }
}

#[test]
fn a_ping_for_another_id_merges_nothing_and_is_nacked_only_if_its_target_is_live() {
    for (status, nacks) in [(Status::Alive, 1), (Status::Suspect, 1), (Status::Dead, 0)] {
        let mut world = alone_with(passive(), &[]);
        let known_state = Some(KnownTargetState { incarnation: at(0), status });
        let ping = Message::Ping(Ping { seq: 7, target: id(C), known_state, digest: None });
        world.inject(A, B, Some(ping), &[alive(B, 0), alive(D, 0)]).unwrap();
        let replies: Vec<_> = world.sent().iter().map(Sent::nack).collect();
        assert_eq!(replies, vec![Some(Nack { seq: 7, reason: NackReason::WrongTarget }); nacks]);
        assert!(world.node(A).is_alone());
    }
}
