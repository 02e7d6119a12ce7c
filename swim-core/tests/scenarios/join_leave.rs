//! Joining, leaving, crashing and rejoining.

use std::time::Duration;

use swim_protocol::AnnouncementOutcome::{Acknowledged, NoPeers};
use swim_protocol::error::{JoinError, RemoveError};
use swim_protocol::storage::MAX_SEEDS;
use swim_protocol::wire::{Join, Message, RejectReason};
use swim_protocol::{Config, Event, Identity, Label, Lifecycle, Status};

use crate::harness::*;

/// Scenario 38 (Join_DeadNode): a join never fails, but is retried.
#[test]
fn an_unresponsive_seed_is_retried_forever() {
    let mut world = world(quiet());
    world.start(A);
    world.start(B);
    world.join(B, 77);
    world.join(B, A);
    world.run(0);
    assert_eq!(world.events(B)[0], Event::Joined { seed: A, by: id(A) });
    world.sent();
    world.run(120_000);
    let asked: Vec<_> = world.sent().into_iter().filter(|sent| sent.to == 77).collect();
    // The backoff doubles from 0.4 s up to 10 s, with a jitter of ±50 %.
    assert!((8..=40).contains(&asked.len()), "{}", asked.len());
    for pair in asked.windows(2) {
        let delay = pair[1].at.saturating_duration_since(pair[0].at);
        assert!(delay <= Duration::from_secs(15), "{delay:?}");
    }
    assert_eq!(world.node(B).live_count(), 2);
}

/// Scenario 50 (Join_with_Labels)
#[test]
fn a_join_from_another_cluster_is_rejected_with_the_reason() {
    let label = Label::new("prod");
    for other in [Label::new("test"), Label::new("")] {
        let mut world = world(quiet().with_label(label));
        world.start(A);
        world.config.label = other;
        world.start(B);
        world.join(B, A);
        world.run(0);
        assert_eq!((world.node(A).live_count(), world.node(B).live_count()), (1, 1));
        let refused = Event::JoinRejected { seed: A, reason: RejectReason::OtherCluster };
        assert_eq!((world.events(B), world.events(A)), (vec![refused], vec![]));
        assert_eq!((world.stats(A).rejected_label, world.stats(A).join_rejects_sent), (1, 1));
        world.run(60_000);
        assert_eq!(world.events(B), [], "reported once, although the join is retried");
        assert!(world.stats(B).joins_sent > 5);
    }
    let mut world = world(quiet().with_label(label));
    world.start(A);
    world.start(B);
    world.join(B, A);
    world.run(0);
    assert_eq!((world.node(A).live_count(), world.node(B).live_count()), (2, 2));
}

/// Scenario 50: all other packets from another cluster are dropped.
#[test]
fn packets_from_another_cluster_are_rejected_without_a_response() {
    let mut world = alone_with(passive(), &[B]);
    let mut header = world.header(B);
    header.label = Label::new("other");
    for message in [None, ping(1, A), ack(1), nack(1), request(1, B, 1), last_page(1)] {
        let bytes = forge(&header, message, &[dead(B, 9)]);
        assert!(world.inject_bytes(A, B, &bytes).is_err());
    }
    assert_eq!((world.stats(A).rejected_label, world.known(A, B)), (6, Some((Status::Alive, 0))));
    assert!(world.sent().is_empty());
}

/// Scenario 57 (Integ), without encryption.
#[test]
fn sixteen_nodes_chained_by_their_joins_all_see_sixteen() {
    let mut world = world(Config::lan());
    world.start(A);
    for node in 2..=16 {
        world.start(node);
        world.join(node, node - 1);
        world.run(0);
    }
    world.run(2_000);
    for node in 1..=16 {
        assert_eq!(world.node(node).live_count(), 16, "{node}");
        assert_eq!(world.stats(node).table_full, 0);
    }
}

#[test]
fn a_seed_with_the_same_id_keeps_it() {
    let mut world = world(quiet());
    world.start(A);
    world.run(20_000);
    world.start_as(50, Identity::new(id(A), 50));
    world.join(50, A);
    world.run(0);
    assert_eq!(world.events(50), [Event::Conflict { other_address: A, won: false }]);
    assert_eq!(world.events(A), [Event::Conflict { other_address: 50, won: true }]);
}

#[test]
fn a_seed_that_is_leaving_or_has_left_rejects_joins() {
    let mut world = cluster(quiet(), &[A, B]);
    world.start(C);
    world.act(A, |twin, now| twin.leave(now));
    for _ in 0..2 {
        world.join(C, A);
        world.run(0);
        let refused = Event::JoinRejected { seed: A, reason: RejectReason::Leaving };
        assert!(world.events(C).contains(&refused));
        world.run(6_000);
        assert!(world.act(C, |twin, _| twin.cancel_join(A)));
        assert_eq!(world.node(A).lifecycle(), Lifecycle::Left);
    }
}

#[test]
fn the_local_address_and_too_many_seeds_are_rejected() {
    let mut world = world(passive());
    world.start(A);
    let own = world.act(A, |twin, now| twin.join(A, now));
    assert_eq!(own, Err(JoinError::LocalAddress));
    for seed in 0..MAX_SEEDS as u16 {
        world.join(A, 100 + seed);
    }
    let many = world.act(A, |twin, now| twin.join(99, now));
    assert_eq!(many, Err(JoinError::TooManySeeds));
    world.join(A, 100);
    assert!(world.act(A, |twin, _| twin.cancel_join(100)));
    assert!(!world.act(A, |twin, _| twin.cancel_join(100)));
    world.join(A, 99);
}

#[test]
fn a_leaving_node_cannot_join() {
    let mut world = cluster(quiet(), &[A, B]);
    world.act(A, |twin, now| twin.leave(now));
    let early = world.act(A, |twin, now| twin.join(B, now));
    world.run(6_000);
    let late = world.act(A, |twin, now| twin.join(B, now));
    assert_eq!((early, late), (Err(JoinError::NotAlive), Err(JoinError::NotAlive)));
    world.act(A, |twin, now| twin.rejoin(now));
    world.join(A, B);
}

#[test]
fn a_cancelled_join_stops_and_ignores_a_late_response() {
    let mut world = world(quiet());
    world.start(A);
    world.start(B);
    world.join(B, A);
    let asked = world.next(|sent| sent.to == A);
    assert!(world.act(B, |twin, _| twin.cancel_join(A)));
    world.intercept();
    assert!(matches!(asked.message(), Some(Message::Join(Join { .. }))));
    world.inject_bytes(A, B, &asked.bytes).unwrap();
    world.run(0);
    let events = world.events(B);
    assert!(!events.iter().any(|event| matches!(event, Event::Joined { .. })), "{events:?}");
    assert_eq!(world.stats(B).joins_sent, 1);
}

#[test]
fn a_leave_is_complete_when_it_was_acked_and_gossiped_as_often_as_any_update() {
    let mut world = cluster(quiet(), &[A, B, C]);
    world.run(3_000);
    world.sent();
    let start = world.now;
    world.act(A, |twin, now| twin.leave(now));
    assert_eq!(world.node(A).lifecycle(), Lifecycle::Leaving);
    assert_eq!(world.events(A), [], "not at once");
    let departed = world.until(A, Event::LeftCluster(Acknowledged));
    let (pings, sent): (Vec<_>, Vec<_>) =
        world.sent().into_iter().partition(|s| s.from == A && s.ping().is_some());
    assert_eq!(pings.len(), 1);
    let goodbyes = sent.iter().filter(|s| s.from == A && s.about(A) == Some(left(A, 0))).count();
    // Two packets are sent immediately, and two on each gossip tick.
    assert_eq!(goodbyes, 8);
    let waited = departed.saturating_duration_since(start);
    assert!(waited <= Duration::from_millis(800), "{waited:?}");
}

#[test]
fn a_leave_is_complete_after_the_timeout() {
    let leave_timeout = Duration::from_millis(300);
    let mut world =
        cluster(quiet().with_tuning(|tuning| tuning.leave_timeout = leave_timeout), &[A, B]);
    world.act(A, |twin, now| twin.leave(now));
    let start = world.now;
    let departed = world.until(A, Event::LeftCluster(Acknowledged));
    assert!(departed.saturating_duration_since(start) <= leave_timeout);
    let mut world =
        cluster(passive().with_tuning(|tuning| tuning.leave_timeout = leave_timeout), &[A, B]);
    world.act(A, |twin, now| twin.leave(now));
    let start = world.now;
    assert_eq!(
        millis(start, world.until(A, Event::LeftCluster(Acknowledged))),
        300,
        "no gossip, no ticks"
    );
}

#[test]
fn a_node_that_is_alone_leaves_at_once() {
    let mut world = world(quiet());
    world.start(A);
    world.act(A, |twin, now| twin.leave(now));
    assert_eq!(world.events(A), [Event::LeftCluster(NoPeers)]);
    assert_eq!(world.node(A).poll_timeout(), None);
}

#[test]
fn a_dead_member_can_be_removed_everywhere_but_a_live_one_cannot() {
    let mut world = cluster(Config::lan(), &[A, B, C]);
    let remove = |world: &mut World, removed| world.act(A, |twin, now| twin.remove(removed, now));
    for live_member in [A, B] {
        assert_eq!(remove(&mut world, live_member), Err(RemoveError::Alive));
    }
    assert_eq!(remove(&mut world, D), Err(RemoveError::NoSuchMember));
    world.kill(C);
    world.until_dead(A, C);
    assert_eq!(remove(&mut world, C), Ok(()));
    world.until(B, Event::MemberLeft(id(C)));
    assert_eq!(remove(&mut world, C), Ok(()), "it is removed already");
}

#[test]
fn a_removed_member_that_is_still_running_returns() {
    let mut world = cluster(Config::lan(), &[A, B, C]);
    let cut_until = world.now.saturating_add(Duration::from_secs(30));
    world.lose(move |sent| (sent.from == C || sent.to == C) && sent.at < cut_until);
    world.until_dead(A, C);
    world.act(A, |twin, now| twin.remove(C, now)).unwrap();
    world.until(B, Event::MemberLeft(id(C)));
    world.until(A, Event::MemberJoined(id(C)));
    world.until(B, Event::MemberJoined(id(C)));
}

#[test]
fn a_node_that_left_only_responds_that_it_left() {
    let mut world = cluster(quiet(), &[A, B]);
    world.act(A, |twin, now| twin.leave(now));
    world.run(6_000);
    world.sent();
    world.run(60_000);
    assert!(world.sent().iter().all(|sent| sent.from != A));
    for _ in 0..20 {
        assert_eq!(world.poll_ack(A).about(A), Some(left(A, 0)));
    }
    world.start(C);
    world.introduce(C, &[A]);
    world.until(C, Event::MemberLeft(id(A)));
}

#[test]
fn a_node_that_left_refutes_updates_without_returning() {
    let mut world = cluster(quiet(), &[A, B]);
    world.act(A, |twin, now| twin.leave(now));
    world.run(6_000);
    world.gossip(A, &[dead(A, 5)]);
    assert_eq!((world.node(A).incarnation(), world.node(A).lifecycle()), (6, Lifecycle::Left));
    assert_eq!(world.poll_gossip(A).about(A), Some(left(A, 6)));
}

/// The node leaves before it has learned the state of its former process.
#[test]
fn the_leave_of_a_node_that_just_restarted_is_accepted() {
    let mut world = cluster(quiet(), &[A, B, C]);
    (0..4).for_each(|_| world.act(A, |twin, now| twin.set_metadata(b"m", now)).unwrap());
    world.run(1_000);
    world.start(A);
    world.introduce(A, &[B, C]);
    world.act(A, |twin, now| twin.leave(now));
    world.run(30_000);
    assert_eq!((world.status(B, A), world.status(C, A)), (Some(Status::Left), Some(Status::Left)));
    assert_eq!(world.node(A).lifecycle(), Lifecycle::Left);
}

#[test]
fn a_returning_member_has_a_higher_incarnation() {
    let mut world = cluster(quiet(), &[A, B, C]);
    world.act(A, |twin, now| twin.leave(now));
    world.run(6_000);
    assert_eq!((world.status(B, A), world.status(C, A)), (Some(Status::Left), Some(Status::Left)));
    world.events(B);
    world.act(A, |twin, now| twin.rejoin(now));
    assert_eq!((world.node(A).lifecycle(), world.node(A).incarnation()), (Lifecycle::Alive, 1));
    world.run(1_000);
    for node in [B, C] {
        assert_eq!(world.known(node, A), Some((Status::Alive, 1)));
    }
    assert_eq!(world.events(B), [Event::MemberJoined(id(A))]);
}

#[test]
fn a_rejoin_cancels_a_leave_in_progress() {
    let mut world = cluster(quiet(), &[A, B, C]);
    world.act(A, |twin, now| twin.leave(now));
    world.run(0);
    world.act(A, |twin, now| twin.rejoin(now));
    world.run(10_000);
    assert_eq!(
        (world.known(B, A), world.known(C, A)),
        (Some((Status::Alive, 1)), Some((Status::Alive, 1)))
    );
    assert!(!world.events(A).iter().any(|it| matches!(it, Event::LeftCluster(_))));
}

#[test]
fn a_node_that_is_alone_contacts_its_seeds_again() {
    let mut world = world(quiet().with_reconnect_interval(Duration::ZERO));
    world.start(A);
    world.start(B);
    world.join(B, A);
    world.run(1_000);
    world.kill(A);
    world.until_dead(B, A);
    world.run(60_000);
    world.events(B);
    world.start(A);
    let back = world.until(B, Event::MemberJoined(id(A)));
    assert!(world.status(A, B) == Some(Status::Alive) || back == world.now);
    world.run(0);
    assert_eq!((world.node(A).live_count(), world.node(B).live_count()), (2, 2));
}
