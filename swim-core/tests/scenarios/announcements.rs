//! When the announcement of a leave or a sleep ends, and what the application is told.

use std::time::Duration;

use swim_protocol::AnnouncementOutcome::{Acknowledged, NoPeers, Unacknowledged};
use swim_protocol::wire::{Ack, Introduction, Message};
use swim_protocol::{Event, Status};

use crate::harness::*;

const SLEEP_TIME: Duration = Duration::from_secs(60);
const COMMANDS: [fn(&mut World); 2] = [leave, sleep];

fn leave(world: &mut World) {
    world.act(A, |twin, now| twin.leave(now));
}

fn sleep(world: &mut World) {
    world.act(A, |twin, now| twin.sleep(SLEEP_TIME, now)).unwrap();
}

#[test]
fn an_announcement_outlasts_an_outage() {
    for (announce, status) in COMMANDS.into_iter().zip([Status::Left, Status::Alive]) {
        for millis in [500, 2_000] {
            let mut world = cluster(quiet(), &[A, B, C, D]);
            let end = world.now.saturating_add(Duration::from_millis(millis));
            world.lose(move |sent| sent.at < end);
            announce(&mut world);
            assert_eq!(world.until_announced(A).1, Acknowledged);
            world.kill(A);
            world.run(20_000);
            assert_eq!([B, C, D].map(|node| world.status(node, A)), [Some(status); 3]);
        }
    }
}

#[test]
fn an_announcement_finds_the_only_member_that_responds() {
    let members: Vec<u16> = (20..32).collect();
    for &survivor in &members {
        let mut world = alone_with(quiet(), &members);
        world.add_stub(survivor);
        leave(&mut world);
        assert_eq!(world.until_announced(A).1, Acknowledged);
    }
}

#[test]
fn only_the_ack_of_a_member_that_passes_the_record_on_counts() {
    for announce in COMMANDS {
        let mut world = alone_with(passive(), &[B, C, D]);
        let timeout_at = world.now.saturating_add(world.config.leave_timeout());
        announce(&mut world);
        let seq = world.sent().iter().find_map(Sent::ping).unwrap().seq;
        let not_stored = Ack { introduction: Introduction::UnknownSender, ..Ack::new(seq) };
        world.inject(A, B, ack(seq), &[left(B, 0)]).unwrap();
        world.inject(A, C, ack(seq), &[alive(C, 1).with_remaining_sleep(SLEEP_TIME)]).unwrap();
        world.inject(A, D, Some(Message::Ack(not_stored)), &[]).unwrap();
        world.inject(A, D, ack(seq ^ 1), &[]).unwrap();
        world.inject(A, UNKNOWN_NODE, ack(seq), &[]).unwrap();
        assert_eq!(world.until_announced(A), (timeout_at, Unacknowledged));
    }
}

#[test]
fn the_ack_of_an_earlier_announcement_does_not_count() {
    let mut world = alone_with(passive(), &[B]);
    sleep(&mut world);
    let seq = world.sent().iter().find_map(Sent::ping).unwrap().seq;
    world.inject(A, B, ack(seq), &[]).unwrap();
    leave(&mut world);
    world.inject(A, B, ack(seq), &[]).unwrap();
    assert_eq!(world.until_announced(A).1, Unacknowledged);
}

#[test]
fn an_announcement_waits_only_for_sleepers_whose_time_is_over() {
    for announce in COMMANDS {
        for (millis, outcome) in [(1_000, NoPeers), (60_500, Acknowledged)] {
            let mut world = alone_with(quiet(), &[B]);
            world.add_stub(B);
            world.gossip(A, &[alive(B, 1).with_remaining_sleep(SLEEP_TIME)]);
            world.run(millis);
            let start = world.now;
            announce(&mut world);
            assert_eq!(world.until_announced(A).1, outcome);
            assert_eq!(world.now == start, outcome == NoPeers);
        }
    }
}

#[test]
fn an_isolated_node_does_not_claim_to_have_no_peers() {
    for announce in COMMANDS {
        let mut world = alone_with(quiet(), &[B, C]);
        world.until(A, Event::Isolated);
        announce(&mut world);
        assert_eq!(world.until_announced(A).1, Unacknowledged);
    }
}
