//! Paginated transfer of member tables.

use std::time::Duration;

use swim_protocol::wire::{Busy, Message};
use swim_protocol::{Config, Event, Status};

use crate::harness::*;

const METADATA: [u8; 32] = [9; 32];

fn config(max_datagram_len: u16) -> Config {
    passive()
        .with_max_datagram_len(max_datagram_len)
        .with_tuning(|tuning| tuning.sync_timeout = Duration::from_millis(100))
}

/// Creates the seed `A` with a table of several pages, and `B`, which has just joined through it.
fn joining<const MEMBERS: usize>(max_datagram_len: u16) -> World<MEMBERS, 32> {
    let mut world = World::empty(config(max_datagram_len));
    world.start(A);
    let others = 100..100 + MEMBERS as u16 - 2;
    let rows: Vec<_> = others.map(|member| alive_with(member, 1, &METADATA)).collect();
    for some in rows.chunks(64) {
        world.inject(A, UNKNOWN_NODE, last_page(0), some).unwrap();
    }
    world.start(B);
    world.join(B, A);
    world
}

/// Returns the number of members that are missing from the table of `B`.
fn missing<const MEMBERS: usize>(world: &World<MEMBERS, 32>) -> usize {
    let (full, copy) = (world.node(A).members(), world.node(B).members());
    full.iter()
        .filter(|row| {
            !copy.iter().any(|other| {
                (other.id, other.address, other.status, other.incarnation, other.generation)
                    == (row.id, row.address, row.status, row.incarnation, row.generation)
                    && other.metadata == row.metadata
            })
        })
        .count()
}

fn assert_complete_transfer<const MEMBERS: usize>(max_datagram_len: u16, min_pages: usize) {
    let mut world = joining::<MEMBERS>(max_datagram_len);
    let start = world.now;
    world.run(0);
    assert_eq!((missing(&world), world.now), (0, start));
    let sent = world.sent();
    let pages: Vec<_> = sent.iter().filter(|sent| sent.page().is_some()).collect();
    assert!(pages.len() >= min_pages, "{}", pages.len());
    assert!(pages.iter().all(|page| page.bytes.len() <= max_datagram_len.into()));
    let last = pages.last().unwrap().page().unwrap();
    assert_eq!({ last.next }, 0);
    let rows: usize = pages.iter().map(|page| page.updates().len()).sum();
    assert_eq!(rows, MEMBERS, "each row once, the seed and the joiner among them");
    assert_eq!(world.stats(B).pages_received, pages.len() as u64);
}

#[test]
fn a_table_is_transferred_in_datagrams_of_127_bytes() {
    assert_complete_transfer::<16>(127, 7);
}

#[test]
fn a_table_is_transferred_in_datagrams_of_1400_bytes() {
    assert_complete_transfer::<128>(1_400, 4);
}

fn assert_survives_loss<const MEMBERS: usize>(max_datagram_len: u16, lost: usize, of_pulls: bool) {
    let mut world = joining::<MEMBERS>(max_datagram_len);
    let start = world.now;
    let mut seen = 0;
    world.lose(move |sent| {
        let counts = if of_pulls { sent.pull().is_some() } else { sent.page().is_some() };
        seen += usize::from(counts);
        counts && seen == lost
    });
    world.run(499);
    assert_ne!(missing(&world), 0);
    world.run(1);
    assert_eq!(missing(&world), 0, "asked for again after the timeout");
    assert_eq!(millis(start, world.now), 500);
    assert_eq!(world.stats(B).syncs_timed_out, 0);
}

#[test]
fn a_lost_page_is_requested_again() {
    for lost in 1..=4 {
        assert_survives_loss::<16>(127, lost, false);
        assert_survives_loss::<128>(1_400, lost, false);
    }
}

#[test]
fn a_pull_that_is_lost_is_sent_again() {
    for lost in 1..=4 {
        assert_survives_loss::<16>(127, lost, true);
        assert_survives_loss::<128>(1_400, lost, true);
    }
}

#[test]
fn duplicate_or_late_pages_change_nothing() {
    let mut world = joining::<16>(127);
    // Every page arrives twice, and then all pages arrive again in reverse order.
    while world.stats(A).pages_sent < 3 {
        world.next(|sent| sent.page().is_some());
        let twice = world.intercept();
        for page in twice.iter().chain(&twice) {
            world.inject_bytes(page.to, page.from, &page.bytes).unwrap();
        }
    }
    world.run(0);
    assert_eq!(missing(&world), 0);
    let sent = world.sent();
    let pages: Vec<_> = sent.iter().filter(|sent| sent.page().is_some()).collect();
    world.events(B);
    let (due, applied) = (world.node(B).poll_timeout(), world.stats(B).updates_applied);
    for page in pages.iter().rev() {
        world.inject_bytes(B, A, &page.bytes).unwrap();
    }
    assert_eq!(world.events(B), []);
    assert_eq!((world.node(B).poll_timeout(), world.stats(B).updates_applied), (due, applied));
    assert!(world.sent().is_empty());
}

#[test]
fn a_late_page_does_not_restart_a_transfer() {
    let mut world = joining::<16>(127);
    let first = world.next(|sent| sent.page().is_some());
    world.next(|sent| sent.page().is_some());
    let third = world.next(|sent| sent.pull().is_some());
    world.sent();
    world.inject_bytes(B, A, &first.bytes).unwrap();
    assert!(world.sent().iter().all(|sent| sent.pull().is_none()), "no pull for a page known");
    assert_ne!({ third.pull().unwrap().from }, 0);
    world.run(0);
    assert_eq!(missing(&world), 0);
}

#[test]
fn an_unrequested_page_is_merged_and_starts_no_transfer() {
    let mut world = alone_with(passive(), &[B]);
    let due = world.node(A).poll_timeout();
    let page = swim_protocol::wire::Page { seq: 5, next: 77 };
    world.inject(A, B, Some(swim_protocol::wire::Message::Page(page)), &[alive(C, 0)]).unwrap();
    assert_eq!(world.events(A), [Event::MemberJoined(id(C))]);
    assert_eq!((world.sent().len(), world.node(A).poll_timeout()), (0, due));
}

#[test]
fn a_peer_that_stops_responding_is_replaced_after_two_requests() {
    let mut world = joining::<16>(127);
    world.next(|sent| sent.page().is_some());
    world.next(|sent| sent.page().is_some());
    world.kill(A);
    let start = world.now;
    world.sent();
    world.run(10_000);
    let sent = world.sent();
    let pulls: Vec<_> = sent.iter().filter(|sent| sent.pull().is_some()).collect();
    let tries: Vec<_> = pulls.iter().map(|pull| millis(start, pull.at)).collect();
    assert_eq!(tries, [0, 500, 1_000, 1_500, 2_000, 2_500]);
    assert!(pulls[..2].iter().all(|pull| pull.to == A));
    assert!(pulls[2..].iter().any(|pull| pull.to != A));
    assert_eq!(world.stats(B).syncs_timed_out, 1);
}

#[test]
fn a_pull_that_a_busy_peer_declines_is_retried_at_once() {
    let mut world = joining::<16>(127);
    let pull = world.next(|sent| sent.pull().is_some()).pull().unwrap();
    world.intercept();
    world.sent();
    let mut pulls_after_busy = |seq| {
        world.inject(B, A, Some(Message::Busy(Busy { seq })), &[]).unwrap();
        world.sent().into_iter().filter(|sent| sent.pull().is_some()).collect::<Vec<_>>()
    };
    assert!(pulls_after_busy(!pull.seq).is_empty(), "it declines no pull of this node");
    let again = [(); 3].map(|()| pulls_after_busy(pull.seq));
    assert!(again.iter().all(|pulls| pulls.len() == 1));
    assert!(again.iter().flatten().any(|sent| sent.to != A), "another member is asked");
}

/// Only one transfer runs at a time, but each seed may be the only link to another cluster.
#[test]
fn the_table_of_every_seed_that_replies_is_read() {
    let mut world = world(passive());
    for (seed, member) in [(B, 20), (C, 30), (D, 40)] {
        world.start(seed);
        world.introduce(seed, &[member]);
    }
    world.start(A);
    world.act(A, |twin, now| [B, C, D].map(|seed| twin.join(seed, now).unwrap()));
    world.run(5_000);
    let mut requests = world.sent();
    requests.retain(|sent| matches!(sent.message(), Some(Message::Pull(_) | Message::Sync(_))));
    for seed in [B, C, D] {
        assert!(requests.iter().any(|sent| (sent.from, sent.to) == (A, seed)), "seed {seed}");
    }
}

#[test]
fn a_joining_node_adopts_suspicions_of_the_seed() {
    let mut world = World::<16, 32>::empty(config(127));
    world.start(A);
    world.introduce(A, &[C]);
    world.gossip(A, &[suspect(C, 0, D)]);
    world.start(B);
    world.join(B, A);
    world.run(0);
    world.run(world.config.probe_timeout.as_millis() as u64);
    let suspect = world.node(B).member(C).unwrap();
    assert_eq!((suspect.status, suspect.address), (Status::Suspect, Some(C)));
}

#[test]
fn a_transfer_completes_even_if_the_table_changes_meanwhile() {
    let mut world = joining::<16>(127);
    world.next(|sent| sent.page().is_some());
    world.gossip(A, &[left(100, 1), left(105, 1), dead(110, 1)]);
    world.run(0);
    assert_eq!(world.node(B).poll_timeout().map(|due| due > world.now), Some(true));
    assert_eq!(world.stats(B).syncs_timed_out, 0);
    assert!(world.node(B).live_count() >= 13);
}
