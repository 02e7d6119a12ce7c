//! A node leaves before any member has responded to it. The other members must report a leave, not
//! a failure.

use std::time::Duration;

use swim_protocol::AnnouncementOutcome::Acknowledged;
use swim_protocol::{Event, Identity, Status};

use crate::harness::*;

/// Makes `B` leave and stops its process as soon as the leave completes.
fn leave_and_exit(world: &mut World) -> Duration {
    let start = world.now;
    world.act(B, |twin, now| twin.leave(now));
    let end = world.until_announced(B).0;
    world.kill(B);
    end.saturating_duration_since(start)
}

/// Returns the events about `B` that `A` and `C` report within a minute.
fn events_about_b(world: &mut World) -> [Vec<Event<u16>>; 2] {
    world.run(60_000);
    [A, C].map(|node| world.events(node))
}

#[test]
fn a_node_that_leaves_before_its_seed_responds_is_reported_as_left() {
    for awaited in [A, B] {
        let mut world = cluster(quiet(), &[A, C]);
        world.start(B);
        world.join(B, A);
        world.next(|sent| sent.to == awaited && [A, B].contains(&sent.from));
        leave_and_exit(&mut world);
        for events in events_about_b(&mut world) {
            assert!(
                events.is_empty()
                    || events == [Event::MemberJoined(id(B)), Event::MemberLeft(id(B))],
                "{awaited}: {events:?}"
            );
        }
    }
}

#[test]
fn a_restarted_member_that_leaves_before_its_seed_responds_is_reported_as_left() {
    for updates in [0, 4] {
        let mut world = cluster(quiet(), &[A, B, C]);
        (0..updates).for_each(|_| world.act(B, |twin, now| twin.set_metadata(b"m", now)).unwrap());
        world.run(1_000);
        world.start(B);
        world.join(B, A);
        world.next(|sent| sent.from == B && sent.to == A);
        leave_and_exit(&mut world);
        for mut events in events_about_b(&mut world) {
            assert_eq!(events.pop(), Some(Event::MemberLeft(id(B))), "{updates}: {events:?}");
        }
    }
}

#[test]
fn a_member_that_leaves_while_contacting_saved_peers_is_reported_as_left() {
    let mut world = cluster(quiet(), &[A, B, C]);
    world.run(1_000);
    world.start(B);
    assert!(world.act(B, |twin, now| twin.add_lost_peer(A, now)));
    world.next(|sent| sent.from == B && sent.to == A && sent.ping().is_some());
    leave_and_exit(&mut world);
    for mut events in events_about_b(&mut world) {
        assert_eq!(events.pop(), Some(Event::MemberLeft(id(B))), "{events:?}");
    }
}

/// The node cannot know yet that its ID belongs to a live member.
#[test]
fn a_node_with_a_duplicate_id_cannot_make_the_member_leave() {
    let mut world = cluster(quiet(), &[A, B, C]);
    world.run(20_000);
    world.start_as(50, Identity::new(id(B), 50));
    world.join(50, A);
    world.next(|sent| sent.from == 50 && sent.to == A);
    world.act(50, |twin, now| twin.leave(now));
    world.until_announced(50);
    world.kill(50);
    let events = events_about_b(&mut world);
    assert!(events.iter().all(Vec::is_empty), "{events:?}");
    assert_eq!(world.status(A, B), Some(Status::Alive));
}

#[test]
fn a_node_with_silent_seeds_leaves_soon() {
    let mut world = world(quiet());
    world.start(B);
    (100..108).for_each(|seed| world.join(B, seed));
    world.run(20_000);
    world.sent();
    let duration = leave_and_exit(&mut world);
    assert!(duration <= Duration::from_millis(600), "{duration:?}");
    assert!(world.sent().len() <= 8, "at most one packet to each");
}

#[test]
fn a_rejoin_cancels_an_early_leave() {
    let mut world = cluster(quiet(), &[A, C]);
    world.start(B);
    world.join(B, A);
    world.next(|sent| sent.from == B && sent.to == A);
    world.act(B, |twin, now| twin.leave(now));
    world.act(B, |twin, now| twin.rejoin(now));
    world.run(10_000);
    assert!(!world.events(B).iter().any(|it| matches!(it, Event::LeftCluster(_))));
    assert_eq!([A, C].map(|node| world.status(node, B)), [Some(Status::Alive); 2]);
}

/// The node's radio is off as soon as it is asleep.
#[test]
fn a_node_that_sleeps_before_its_seed_responds_is_not_suspected() {
    let mut world = cluster(quiet(), &[A, C]);
    world.start(B);
    world.join(B, A);
    world.next(|sent| sent.from == B && sent.to == A);
    let sleep = Duration::from_secs(40);
    world.act(B, |twin, now| twin.sleep(sleep, now)).unwrap();
    world.until(B, Event::Asleep(Acknowledged));
    world.suspend(B);
    world.run(30_000);
    assert_eq!([A, C].map(|node| world.status(node, B)), [Some(Status::Alive); 2]);
}
