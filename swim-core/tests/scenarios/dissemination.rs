//! Gossip dissemination: its limits, and which members it reaches.

use std::collections::BTreeMap;
use std::time::Duration;

use swim_protocol::{Event, Status};

use crate::harness::*;

/// Scenario 39 (Gossip)
#[test]
fn a_new_member_becomes_known_by_gossip_alone() {
    let mut world = cluster(quiet(), &[A, B]);
    world.run(5_000);
    let told = world.now;
    world.gossip(A, &[alive(C, 0)]);
    let heard = world.until(B, Event::MemberJoined(id(C)));
    assert!(
        heard.saturating_duration_since(told) <= Duration::from_millis(200),
        "one gossip interval"
    );
    let carrier = world.sent().into_iter().find(|sent| sent.about(C).is_some()).unwrap();
    assert!(carrier.is_gossip());
    assert_eq!((world.stats(A).syncs, world.stats(B).syncs), (0, 0));
}

/// Scenario 40 (GossipToDead)
#[test]
fn gossip_goes_to_members_that_died_recently() {
    let config = passive()
        .with_gossip_interval(Duration::from_millis(10))
        .with_gossip_nodes(8)
        .with_tuning(|tuning| tuning.gossip_to_dead_time = Duration::from_millis(100));
    let mut world = alone_with(config, &[B, C, D, E]);
    world.gossip(A, &[suspect(C, 0, E)]);
    world.report_dead(A, &[B]);
    world.run(190);
    world.gossip(A, &[dead(C, 0), left(D, 0)]);
    world.run(10);
    world.sent();
    world.gossip(A, &[alive(F, 1)]);
    world.run(20);
    let told: Vec<u16> = world.sent().iter().map(|sent| sent.to).collect();
    assert!(told.contains(&C), "dead for 10 ms: {told:?}");
    assert!(told.contains(&E) && told.contains(&F), "alive: {told:?}");
    assert!(!told.contains(&B), "dead for 200 ms: {told:?}");
    assert!(!told.contains(&D), "left: {told:?}");
}

/// Scenario 40: shows why gossip is sent to recently dead members.
#[test]
fn a_node_falsely_declared_dead_is_notified_and_returns() {
    let mut world = cluster(quiet(), &[A, B, C]);
    world.suspend(B);
    world.until(A, Event::MemberDead(id(B)));
    world.resume(B);
    let returned = world.now;
    world.until(A, Event::MemberJoined(id(B)));
    assert!(world.now.saturating_duration_since(returned) < Duration::from_secs(1));
    world.run(1_000);
    for node in [A, B, C] {
        assert_eq!(world.status(node, B), Some(Status::Alive));
    }
}

/// Scenario 41 (PushPull)
#[test]
fn anti_entropy_repairs_lost_gossip() {
    let config = quiet()
        .with_gossip_interval(Duration::ZERO)
        .with_tuning(|tuning| tuning.anti_entropy = true);
    let mut world = cluster(config, &[A, B]);
    [C, D, E, F].iter().for_each(|&member| world.add_stub(member));
    [A, B].iter().for_each(|&node| world.introduce(node, &[C, D, E]));
    world.run(15_000);
    world.introduce(B, &[F]);
    while world.poll_gossip(B).about(F).is_some() {}
    let start = world.now;
    world.until(A, Event::MemberJoined(id(F)));
    assert_eq!(world.node(A).live_count(), 6);
    let waited = world.now.saturating_duration_since(start);
    let lasting = Duration::from_secs(2)..Duration::from_secs(10);
    assert!(lasting.contains(&waited), "{waited:?}");
    assert!(world.stats(A).syncs + world.stats(B).syncs <= 2, "one may have gone to a puppet");
}

/// Counts how often `node` sends an update about each member until its gossip queue is empty.
fn transmissions(world: &mut World, node: u16) -> BTreeMap<u64, usize> {
    world.sent();
    world.run(60_000);
    let mut counts = BTreeMap::new();
    for sent in world.sent().iter().filter(|sent| sent.from == node) {
        for update in sent.updates() {
            *counts.entry(update.id.number()).or_default() += 1;
        }
    }
    counts
}

/// Scenarios 43 and 48 (TransmitLimited, RetransmitLimit). The logarithm is clamped to at least 2,
/// because some updates would otherwise miss a member in a small cluster.
#[test]
fn each_update_is_sent_lambda_log_n_times() {
    for (members, times) in [(2, 8), (9, 8), (14, 8)] {
        let config = passive().with_gossip_interval(Duration::from_millis(200));
        let others: Vec<u16> = (100..100 + members).collect();
        let mut world = alone_with(config, &others);
        // The death of an unknown node does not change the number of live members.
        world.gossip(A, &[dead(B, 0)]);
        let counts = transmissions(&mut world, A);
        assert_eq!(counts, BTreeMap::from([(B.into(), times)]), "{members} others");
    }
}

/// Scenario 43 (TransmitLimited): updates with the fewest transmissions are sent first, and ties go
/// to the newest. A new update about the same member resets its count.
#[test]
fn the_newest_updates_are_sent_first() {
    // Each update is transmitted eight times.
    let mut world = alone_with(passive(), &[B, C, D]);
    world.gossip(A, &[alive(B, 1)]);
    world.gossip(A, &[alive(C, 1)]);
    assert_eq!(world.poll_gossip(A).updates(), [alive(C, 1), alive(B, 1)]);
    world.gossip(A, &[alive(D, 1)]);
    assert_eq!(world.poll_gossip(A).updates(), [alive(D, 1), alive(C, 1), alive(B, 1)]);
    world.gossip(A, &[alive(B, 2)]);
    assert_eq!(world.poll_gossip(A).updates()[0], alive(B, 2), "the newer replaces the older");
    let rest: Vec<usize> = (0..8).map(|_| world.poll_gossip(A).updates().len()).collect();
    assert_eq!(rest, [3, 3, 3, 3, 3, 2, 1, 0]);
}

/// Scenario 43 (TransmitLimited): the byte limit.
#[test]
fn packets_respect_the_maximum_length_without_losing_updates() {
    let config = passive().with_max_datagram_len(127);
    let members: Vec<u16> = (100..114).collect();
    let mut world = world(config);
    world.start(A);
    let metadata = [7; 31];
    for &member in &members {
        world.gossip(A, &[alive_with(member, 1, &metadata)]);
    }
    let mut counts = BTreeMap::<u64, usize>::new();
    for _ in 0..100 {
        let told = world.poll_gossip(A);
        assert!(told.bytes.len() <= 127);
        for update in told.updates() {
            *counts.entry(update.id.number()).or_default() += 1;
        }
    }
    assert_eq!(counts.len(), members.len());
    // N = 15: 4 * ceil(log10(16)).
    assert!(counts.values().all(|&count| count == 8), "{counts:?}");
}

/// Scenario 46 (delegateMeta, Update)
#[test]
fn metadata_and_its_changes_are_visible_on_both_sides() {
    let mut world = world(quiet());
    world.start(A);
    world.start(B);
    world.act(A, |twin, now| twin.set_metadata(b"a1", now)).unwrap();
    world.act(B, |twin, now| twin.set_metadata(b"b1", now)).unwrap();
    world.join(B, A);
    world.run(0);
    assert_eq!(world.node(A).member(B).unwrap().metadata, b"b1");
    assert_eq!(world.node(B).member(A).unwrap().metadata, b"a1");
    world.events(A);
    world.events(B);
    world.act(A, |twin, now| twin.set_metadata(b"a2", now)).unwrap();
    world.act(B, |twin, now| twin.set_metadata(b"b2", now)).unwrap();
    world.run(200);
    assert_eq!(world.node(A).member(B).unwrap().metadata, b"b2");
    assert_eq!(world.node(B).member(A).unwrap().metadata, b"a2");
    assert_eq!(world.events(A), [Event::MemberUpdated(id(B))]);
    assert_eq!(world.events(B), [Event::MemberUpdated(id(A))]);
}

#[test]
fn a_new_address_is_gossiped_and_used() {
    let mut world = cluster(quiet(), &[A, B]);
    world.add_alias(50, A);
    world.act(A, |twin, now| twin.set_address(50, now));
    world.run(200);
    assert_eq!(world.node(B).member(A).unwrap().address, Some(50));
    assert_eq!(world.events(B), [Event::MemberUpdated(id(A))]);
    let ping = world.next(|sent| sent.from == B && sent.ping().is_some());
    assert_eq!(ping.to, 50);
}

/// SWIM, section 3.2: dissemination by piggybacking alone.
#[test]
fn without_gossip_packets_updates_spread_by_probes() {
    let config = quiet().with_gossip_interval(Duration::ZERO);
    let members = [A, B, C, D, E];
    let mut world = cluster(config, &members);
    world.gossip(A, &[alive(F, 0)]);
    world.add_stub(F);
    world.run(10_000);
    for node in members {
        assert_eq!(world.status(node, F), Some(Status::Alive), "{node}");
    }
    let sent = world.sent();
    assert!(sent.iter().all(|sent| sent.ping().is_some() || sent.ack().is_some()));
    assert!(sent.iter().any(|sent| sent.about(F).is_some()));
}

#[test]
fn a_converged_cluster_sends_no_gossip() {
    let mut world = cluster(quiet(), &[A, B, C]);
    world.run(10_000);
    world.sent();
    world.run(10_000);
    let sent = world.sent();
    assert!(sent.iter().all(|sent| !sent.is_gossip() && sent.updates().is_empty()));
    // Three nodes send ten probes each, and every probe is one ping and one ack.
    assert_eq!(sent.len(), 3 * 10 * 2);
}

/// Some paths drop large packets, which must not make a probe fail.
#[test]
fn only_packets_without_a_message_are_filled_with_gossip() {
    let mut world = World::<128, 32>::empty(quiet());
    world.start(A);
    world.introduce(A, &[B]);
    let news: Vec<_> = (100..160).map(|member| alive_with(member, 0, &[9; 32])).collect();
    world.gossip_from(B, A, &news);
    assert!(world.poll_gossip(A).bytes.len() <= 548);
    let gossip = world.next(|sent| sent.is_gossip());
    assert!(gossip.bytes.len() > 1_000, "{}", gossip.bytes.len());
}
