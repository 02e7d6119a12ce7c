//! Pings, acks and indirect probes (ping-req): what they carry, and which acks count.

use std::time::Duration;

use swim_protocol::storage::MAX_RELAYS;
use swim_protocol::wire::{Introduction, KnownTargetState, Message, Ping};
use swim_protocol::{Event, Status};

use crate::harness::*;
use crate::probe_fixtures::*;

/// Scenario 1 (ProbeNode)
#[test]
fn a_live_member_is_probed_with_one_seq_and_stays_alive() {
    let mut world = cluster(quiet(), &[A, B]);
    let ping = world.next(|sent| sent.from == A && sent.ping().is_some());
    world.sent();
    world.run(999);
    let sent = world.sent();
    let number = ping.ping().unwrap().seq;
    let acks: Vec<_> = sent.iter().filter(|sent| sent.to == A).filter_map(|s| s.ack()).collect();
    assert_eq!(acks.len(), 1);
    assert_eq!((acks[0].seq, acks[0].introduction), (number, Introduction::NotNeeded));
    assert!(!sent.iter().any(|sent| sent.from == A && sent.ping().is_some()));
    assert_eq!((world.stats(A).probes, world.stats(A).probes_acked), (1, 1));
    assert_eq!(world.status(A, B), Some(Status::Alive));
}

/// Scenario 14 (ProbeNode_Buddy)
#[test]
fn a_ping_carries_the_suspicion_and_its_ack_the_refutation() {
    let mut world = cluster(quiet().with_gossip_interval(Duration::ZERO), &[A, B]);
    world.gossip(A, &[suspect(B, 0, C)]);
    let ping = world.next(|sent| sent.from == A && sent.ping().is_some());
    let known_state = KnownTargetState { incarnation: at(0), status: Status::Suspect };
    assert_eq!(ping.ping().unwrap().known_state, Some(known_state));
    let ack = world.next(|sent| sent.from == B && sent.ack().is_some());
    let refutation = ack.about(B).expect("a refutation");
    assert_eq!((refutation.state.status, refutation.state.incarnation), (Status::Alive, at(1)));
    assert_eq!((world.node(B).incarnation(), world.stats(B).refutations), (1, 1));
    world.run(0);
    assert_eq!(world.known(A, B), Some((Status::Alive, 1)));
    assert_eq!(millis(ping.at, world.now), 0, "one round trip");
}

/// Scenario 14 (ProbeNode_Buddy): relays also forward the suspicion.
#[test]
fn a_relay_forwards_the_suspicion() {
    let config = quiet().with_gossip_interval(Duration::ZERO);
    let mut world = cluster(config, &[A, B, C]);
    world.lose(|sent| (sent.from, sent.to) == (A, B));
    world.gossip(A, &[suspect(B, 0, D)]);
    while !world.poll_gossip(A).updates().is_empty() {}
    world.next(|sent| sent.from == A && sent.request().is_some());
    let relayed = world.next(|sent| sent.from == C && sent.to == B);
    let known_state = KnownTargetState { incarnation: at(0), status: Status::Suspect };
    assert_eq!(relayed.ping().unwrap().known_state, Some(known_state));
    assert_eq!(world.node(B).incarnation(), 0);
    world.run(0);
    assert_eq!(world.node(B).incarnation(), 1);
}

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

/// Scenario 17 (HandleIndirectPing): the target is another member.
#[test]
fn a_relay_pings_with_its_own_seq_and_acks_with_the_request_seq() {
    let mut world = alone_with(passive(), &[B, C]);
    world.inject(A, B, request(77, C, 400), &[]).unwrap();
    let ping = world.sent().pop().unwrap();
    let number = ping.ping().unwrap().seq;
    assert_eq!((ping.to, ping.ping().unwrap().target), (C, id(C)));
    assert_ne!(number, 77);
    world.inject(A, B, ack(number), &[]).unwrap();
    assert!(world.sent().is_empty(), "only the target's own ack counts");
    world.inject(A, C, ack(number), &[]).unwrap();
    let reply = world.sent().pop().unwrap();
    assert_eq!((reply.to, reply.ack().unwrap().seq), (B, 77));
    assert_eq!(world.stats(A).relays, 1);
}

/// Scenario 18 (setProbeChannels, invokeAckHandler)
#[test]
fn an_ack_after_the_end_of_a_probe_does_not_undo_it() {
    let mut world = alone_with(exact(), &[B, C]);
    let ping = next_probe(&mut world);
    let requests = next_stage(&mut world);
    nack_all(&mut world, &requests);
    world.until(A, Event::MemberSuspected(id(ping.to)));
    world.inject(A, ping.to, ack(ping.ping().unwrap().seq), &[]).unwrap();
    let stats = world.stats(A);
    assert_eq!((stats.acks_late, stats.acks_unexpected, stats.probes_acked), (1, 0, 0));
    assert_eq!(world.status(A, ping.to), Some(Status::Suspect));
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

#[test]
fn a_link_blocked_in_one_direction_is_bridged_by_a_relay() {
    for (from, to) in [(A, B), (B, A)] {
        let mut world = cluster(quiet(), &[A, B, C]);
        world.lose(move |sent| (sent.from, sent.to) == (from, to));
        world.run(60_000);
        for (one, other) in [(A, B), (B, A), (A, C), (C, B)] {
            assert_eq!(world.status(one, other), Some(Status::Alive));
        }
        let stats = [A, B].map(|node| world.stats(node));
        assert!(stats.iter().all(|stats| stats.probes_failed == 0));
        assert!(stats.iter().all(|stats| stats.probes_indirect >= 20), "{stats:?}");
        assert!(world.stats(C).relays >= 40);
    }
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
fn an_ack_after_the_nack_is_still_forwarded() {
    let mut world = alone_with(passive(), &[B, C]);
    let asked = world.now;
    world.inject(A, B, request(77, C, 400), &[]).unwrap();
    let number = world.sent().pop().unwrap().ping().unwrap().seq;
    let nack = world.next(|sent| sent.nack().is_some());
    assert_eq!((nack.to, nack.nack().unwrap().seq), (B, 77));
    assert_eq!(millis(asked, nack.at), 400);
    world.sent();
    world.run(100);
    world.inject(A, C, ack(number), &[]).unwrap();
    let late = world.sent().pop().unwrap();
    assert_eq!((late.to, late.ack().unwrap().seq), (B, 77));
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
