//! Pings, acks and indirect probes (ping-req): what they carry, and which acks count.

use std::time::Duration;

use swim_protocol::Status;
use swim_protocol::storage::MAX_RELAYS;
use swim_protocol::wire::{Introduction, KnownTargetState, Message, Ping};

use crate::harness::*;

/// Scenario 16 (HandlePing_WrongNode)
#[test]
fn a_ping_for_another_target_is_not_acked() {
    let mut world = alone_with(passive(), &[B]);
    world.inject(A, B, ping(7, C), &[]).unwrap();
    world.run(2_000);
    assert!(world.sent().iter().all(|sent| sent.ack().is_none() && sent.nack().is_none()));
    assert_eq!(world.stats(A).pings_misdirected, 1);
}

/// Scenario 17 (HandleIndirectPing)
#[test]
fn a_relay_asked_about_itself_acks_with_the_request_seq() {
    let mut world = alone_with(passive(), &[B]);
    world.inject(A, B, request(77, A, 400), &[]).unwrap();
    let sent = world.sent();
    assert_eq!(sent.len(), 1);
    assert_eq!((sent[0].to, sent[0].ack().unwrap().seq), (B, 77));
    world.run(2_000);
    assert!(world.sent().is_empty(), "and with no nack");
}

/// Scenario 32 without a ping to the suspect: a node notifies the suspect in an ack.
#[test]
fn an_ack_notifies_a_suspected_prober() {
    let mut world = cluster(quiet().with_gossip_interval(Duration::ZERO), &[A, B]);
    world.gossip(B, &[suspect(A, 0, C)]);
    while !world.poll_gossip(B).updates().is_empty() {}
    let ping = forge_padded(&world.header(A), ping(9, B));
    world.inject_bytes(B, A, &ping).unwrap();
    world.run(0);
    assert_eq!(world.node(A).incarnation(), 1);
}

/// Fills all relay slots with requests for `C`. They come from three members, because each
/// requester has a limit.
fn fill_relay_slots(world: &mut World) {
    for number in 0..MAX_RELAYS as u32 {
        let from = [B, D, E][number as usize % 3];
        world.inject(A, from, request(number, C, 400), &[]).unwrap();
    }
}

/// A nack counts against the target, so a relay must not send one without having pinged it.
#[test]
fn an_overloaded_relay_does_not_respond() {
    let mut world = alone_with(passive(), &[B, C, D, E, F]);
    fill_relay_slots(&mut world);
    assert!(world.sent().iter().all(|sent| sent.to == C && sent.ping().is_some()));
    world.inject(A, F, request(99, C, 400), &[]).unwrap();
    assert!(world.sent().is_empty());
    assert_eq!(world.stats(A).relays_rejected, 1);
    world.run(400);
    let nacks: Vec<_> = world.sent().iter().filter_map(Sent::nack).collect();
    assert_eq!(nacks.len(), MAX_RELAYS);
    assert!(nacks.iter().all(|nack| nack.seq != 99));
}

#[test]
fn relay_slots_expire() {
    let config = passive().with_probe_interval(Duration::from_secs(1));
    let mut world = alone_with(config, &[B, C, D, E]);
    fill_relay_slots(&mut world);
    world.run(1_000);
    world.inject(A, B, request(99, C, 400), &[]).unwrap();
    assert_eq!(world.stats(A).relays_rejected, 0);
}

#[test]
fn a_probe_ends_without_a_result_when_its_target_left() {
    let mut world = alone_with(quiet(), &[B]);
    world.next(|sent| sent.ping().is_some());
    world.gossip(A, &[left(B, 0)]);
    world.run(5_000);
    assert_eq!((world.stats(A).probes_failed, world.node(A).health_score()), (0, 0));
    assert_eq!(world.status(A, B), Some(Status::Left));
}

#[test]
fn a_prober_unknown_to_its_target_introduces_itself() {
    let mut world = world(quiet());
    world.start(A);
    world.start(B);
    let words = world.node(B).local();
    let info = swim_protocol::NodeInfo::new(words.incarnation, B);
    world
        .inject(A, UNKNOWN_NODE, last_page(0), &[swim_protocol::wire::Update::alive(id(B), info)])
        .unwrap();
    world.next(|sent| sent.from == A && sent.ping().is_some());
    let reply = world.next(|sent| sent.from == B);
    assert_eq!(reply.ack().unwrap().introduction, Introduction::UnknownSender);
    world.run(0);
    assert_eq!(world.status(B, A), Some(Status::Alive));
}

#[test]
fn a_ping_with_a_higher_incarnation_makes_its_target_catch_up() {
    let mut world = alone_with(passive(), &[B]);
    let known_state = Some(KnownTargetState { incarnation: at(41), status: Status::Alive });
    let ping = Message::Ping(Ping { seq: 1, target: id(A), known_state, digest: None });
    // Without encryption, the ack is no larger than the ping.
    world.inject(A, B, Some(ping), &[alive(C, 0), alive(D, 0)]).unwrap();
    assert_eq!(world.node(A).incarnation(), 42);
    assert_eq!(world.sent()[0].about(A).unwrap().state.incarnation, at(42));
}
