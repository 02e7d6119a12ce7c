//! Incarnations, epochs and restarts.

use std::time::Duration;

use swim_protocol::error::PacketError;
use swim_protocol::{Event, Identity, Incarnation, Lifecycle, Status};

use crate::harness::*;

#[test]
fn a_restart_in_any_epoch_supersedes_its_predecessor_in_one_round_trip() {
    const BEFORE: u32 = 3_000_000_000;
    for epoch in [0, BEFORE - 1, BEFORE, BEFORE + 1] {
        let mut world = alone_with(quiet(), &[]);
        let identity = Identity::new(id(B), B);
        world.start_with_secret(B, identity.with_epoch(BEFORE).with_metadata(b"before"), 7);
        world.fill_tables(&[A, B]);
        world.start_with_secret(B, identity.with_epoch(epoch), first_secret(0));
        world.join(B, A);
        world.run(0);
        let (listed, own) = (world.node(A).member(B).unwrap(), world.node(B).local());
        assert_eq!((listed.incarnation, listed.metadata), (own.incarnation, &b""[..]), "{epoch}");
        assert_eq!(own.incarnation.epoch(), BEFORE + 1);
        assert_eq!(world.events(A), [Event::MemberRestarted(id(B))]);
        assert!(world.events(B).contains(&Event::Joined { seed: A, by: id(A) }));
    }
}

#[test]
fn the_first_epoch_is_capped_so_that_a_successor_can_supersede_it() {
    const CAP: u32 = u32::MAX - (1 << 24);
    let mut world = alone_with(quiet(), &[]);
    for (secret, epoch) in [(7, CAP), (first_secret(0), CAP + 1)] {
        world.start_with_secret(B, Identity::new(id(B), B).with_epoch(u32::MAX), secret);
        world.join(B, A);
        world.run(0);
        assert_eq!(world.node(A).member(B).unwrap().incarnation.epoch(), epoch);
    }
}

#[test]
fn a_restart_after_its_death_was_declared_is_a_join() {
    let mut world = cluster(quiet(), &[A, B]);
    world.kill(A);
    world.until_dead(B, A);
    world.events(B);
    world.start(A);
    world.join(A, B);
    world.run(0);
    assert_eq!(world.status(B, A), Some(Status::Alive));
    assert_eq!(world.events(B), [Event::MemberJoined(id(A))]);
}

#[test]
fn a_restart_at_another_address_is_no_conflict() {
    let mut world = cluster(quiet(), &[A, B]);
    world.kill(A);
    world.start_as(50, Identity::new(id(A), 50));
    world.join(50, B);
    world.run(5_000);
    let known = world.node(B).member(A).unwrap();
    assert_eq!((known.address, known.status), (Some(50), Status::Alive));
    assert_eq!(world.node(50).lifecycle(), Lifecycle::Alive);
    assert!(!world.events(50).iter().any(|event| matches!(event, Event::Conflict { .. })));
}

#[test]
fn a_refutation_of_the_last_number_takes_the_next_epoch() {
    let mut world = cluster(quiet(), &[A, B]);
    world.gossip(B, &[suspect(A, u16::MAX.into(), C)]);
    world.run(10_000);
    let listed = world.node(B).member(A).unwrap();
    assert_eq!((listed.status, listed.incarnation), (Status::Alive, Incarnation::new(1, 0, 0)));
    assert!(!world.events(B).contains(&Event::MemberRestarted(id(A))));
}

#[test]
fn a_record_from_a_distant_epoch_does_not_lock_out_a_new_node() {
    let far = [1 << 24, 1 << 30, 1 << 31, (1 << 31) + 1, u32::MAX];
    let forgeries = far.map(|far| [alive(B, far), dead(B, far), left(B, far)]);
    for forged in forgeries.into_iter().flatten() {
        let mut world = cluster(quiet(), &[A, C]);
        world.gossip(A, &[forged]);
        world.run(2_000);
        world.start(B);
        world.join(B, A);
        world.run(5_000);
        for node in [A, C] {
            assert_eq!(world.status(node, B), Some(Status::Alive), "{forged:?}");
            assert_eq!(world.node(node).member(B).unwrap().address, Some(B));
        }
    }
}

#[test]
fn an_echoed_packet_is_counted_without_effect() {
    let mut world = cluster(quiet(), &[A, B]);
    let ping = world.next(|sent| sent.from == A && sent.ping().is_some());
    let before = world.node(A).poll_timeout();
    assert!(world.inject_bytes(A, A, &ping.bytes).is_err());
    assert_eq!((world.stats(A).rejected_local_id, world.node(A).poll_timeout()), (1, before));
    assert_eq!(world.node(A).incarnation(), 0);
}

#[test]
fn a_join_with_the_local_id_is_an_echo_only_if_this_process_has_sent_it() {
    let mut world = world(quiet());
    let [own, of_rival] = [50, 51].map(|address| {
        world.start_as(address, Identity::new(id(A), address));
        world.join(address, B);
        world.next(|sent| sent.from == address).bytes
    });
    assert_eq!(world.inject_bytes(50, B, &own), Err(PacketError::SentBySelf));
    assert_eq!(world.inject_bytes(50, 51, &of_rival), Err(PacketError::LocalId));
    world.act(50, |twin, now| twin.set_address(52, now));
    assert_eq!(world.inject_bytes(50, B, &own), Err(PacketError::SentBySelf));
}

#[test]
fn a_ping_that_is_echoed_after_an_address_change_is_not_a_conflict() {
    let mut world = cluster(quiet(), &[A, B]);
    world.act(A, |twin, now| twin.set_metadata(b"new", now)).unwrap();
    let ping = world.next(|sent| {
        let has_record = sent.updates().iter().any(|update| update.id == id(A));
        sent.from == A && sent.ping().is_some() && has_record
    });
    world.act(A, |twin, now| twin.set_address(52, now));
    assert_eq!(world.inject_bytes(A, B, &ping.bytes), Err(PacketError::SentBySelf));
}

#[test]
fn a_suspect_that_moves_is_pinged_at_its_new_address() {
    let mut world = alone_with(quiet().with_gossip_interval(Duration::ZERO), &[B]);
    world.gossip(A, &[suspect(B, 0, C)]);
    let mut moved = alive(B, 1);
    moved.info.as_mut().unwrap().address = 77;
    world.gossip(A, &[moved]);
    let ping = world.next(|sent| sent.ping().is_some());
    assert_eq!(ping.to, 77);
    assert_eq!(ping.ping().unwrap().known_state.unwrap().status, Status::Alive);
}

#[test]
fn a_node_that_left_pings_no_member() {
    let mut world = alone_with(passive(), &[B, C]);
    world.act(A, |twin, now| twin.leave(now));
    world.run(120_000);
    assert_eq!(world.node(A).lifecycle(), Lifecycle::Left);
    world.sent();
    world.inject(A, C, last_page(1), &[suspect(B, 1 << 29, C)]).unwrap();
    let said = world.sent();
    assert!(said.is_empty(), "{:?} to {}", said[0].message(), said[0].to);
}
