//! The transfer of member tables, whatever the sizes of the tables and the datagrams.

use std::time::Duration;

use swim_protocol::limits::MIN_DATAGRAM_LEN;
use swim_protocol::wire::{Busy, Cookie, Message, Pull, Sync};
use swim_protocol::{Config, Event, Incarnation, Lifecycle, Status};

use crate::harness::*;

const METADATA: [u8; 32] = [9; 32];

type Mixed = World<64, 32>;
const SMALL_LEN: u16 = 127;
const SMALL_METADATA: [u8; 24] = [7; 24];

// Paginated transfer of member tables.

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
    let again = [(); 5].map(|()| pulls_after_busy(pull.seq));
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
    world.act(A, |twin, now| [B, C, D].map(|seed| twin.add_seed(seed, now).unwrap()));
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

// Table synchronization for nodes with small or full tables, and for nodes that have left.

fn with_anti_entropy() -> Config {
    passive().with_tuning(|tuning| tuning.anti_entropy = true)
}

/// Returns `true` if the next probe by `A` carries a digest.
fn has_digest<const MEMBERS: usize>(world: &mut World<MEMBERS, 0>) -> bool {
    world.sent();
    let ping = world.next(|sent| sent.from == A && sent.ping().is_some());
    ping.ping().is_some_and(|ping| ping.digest.is_some())
}

#[test]
fn a_node_with_a_full_table_synchronizes_again_once_it_has_space() {
    let tombstone_timeout = Duration::from_secs(86_400);
    let config = with_anti_entropy()
        .with_reconnect_interval(Duration::ZERO)
        .with_tombstone_timeout(tombstone_timeout);
    let mut world = World::<8, 0>::empty(config);
    world.start(A);
    world.introduce(A, &[2, 3, 4, 5, 6, 7, 8, 9]);
    assert!(world.stats(A).table_full > 0, "one member did not fit");
    assert!(!has_digest(&mut world));
    world.gossip(A, &[left(6, 0), left(7, 0), left(8, 0), left(9, 0)]);
    assert!(world.node(A).live_count() < 8);
    (2..=5).for_each(|member| world.add_stub(member));
    world.run(101 * config.probe_interval.as_millis() as u64);
    assert!(has_digest(&mut world), "tombstones give way to new members");
}

#[test]
fn deaths_are_sent_although_pages_have_live_members_only() {
    let reconnect_interval = Duration::ZERO;
    let config =
        quiet().with_gossip_interval(Duration::ZERO).with_reconnect_interval(reconnect_interval);
    let mut world = world(config.with_tuning(|tuning| tuning.anti_entropy = true));
    let others: Vec<u16> = (10..16).collect();
    others.iter().for_each(|&member| world.add_stub(member));
    for pair in [[A, B], [C, D]] {
        pair.into_iter().for_each(|node| world.start(node));
        world.fill_tables(&pair);
        pair.into_iter().for_each(|node| world.introduce(node, &others));
    }
    world.lose(|sent| sent.from < C && sent.to >= 10);
    world.run(60_000);
    assert_eq!([A, C].map(|node| world.node(node).live_count()), [2, 8]);
    world.fill_tables(&[A, B, C, D]);
    world.run(3_000);
    assert!([C, D].iter().any(|&node| world.status(node, 10) == Some(Status::Suspect)));
}

#[test]
fn a_node_that_left_requests_no_more_pages() {
    let mut world = World::<16, 32>::empty(with_anti_entropy().with_max_datagram_len(127));
    world.start(A);
    let rows: Vec<_> = (100..114).map(|member| alive_with(member, 1, &[9; 32])).collect();
    world.inject(A, UNKNOWN_NODE, last_page(0), &rows).unwrap();
    world.start(B);
    world.join(B, A);
    let page = world.next(|sent| sent.page().is_some_and(|page| page.next != 0));
    world.intercept();
    world.act(B, |twin, now| twin.leave(now));
    world.run(10_000);
    assert_eq!(world.node(B).lifecycle(), Lifecycle::Left);
    world.sent();
    world.inject_bytes(B, page.from, &page.bytes).unwrap();
    assert!(world.sent().iter().all(|sent| sent.pull().is_none()));
}

// A cluster whose links have different maximum datagram sizes.

/// Creates a cluster in which the `large` nodes use 1,232-byte datagrams and `B` uses 127 bytes.
/// Larger packets to `B` are lost. All nodes know `common` stub members, the large nodes know
/// `only_large` more, and `B` knows `only_small` more. All stubs ack pings.
fn mixed_cluster(large: &[u16], common: u16, only_large: u16, only_small: u16) -> Mixed {
    let mut world = Mixed::empty(quiet().with_tuning(|tuning| tuning.anti_entropy = true));
    large.iter().for_each(|&node| world.start(node));
    world.config.max_datagram_len = SMALL_LEN;
    world.start(B);
    world.fill_tables(&[large, &[B]].concat());
    let (ours, only_large, only_small) =
        (100..100 + common, 200..200 + only_large, 300..300 + only_small);
    for member in ours.clone().chain(only_large.clone()).chain(only_small.clone()) {
        world.add_stub(member);
    }
    for &node in large {
        add_members(&mut world, node, ours.clone().chain(only_large.clone()));
    }
    add_members(&mut world, B, ours.chain(only_small));
    world.lose(|sent| sent.to == B && sent.bytes.len() > SMALL_LEN.into());
    world
}

fn add_members(world: &mut Mixed, node: u16, members: impl Iterator<Item = u16>) {
    for member in members {
        let row = alive_with(member, 1, &SMALL_METADATA);
        world.inject(node, UNKNOWN_NODE, last_page(0), &[row]).expect("a page");
    }
    world.events(node);
}

fn sync(sent: &Sent) -> Option<Sync> {
    match sent.message() {
        Some(Message::Sync(sync)) => Some(sync),
        _ => None,
    }
}

/// Returns `true` if the packet starts a synchronization.
fn is_first_step(sent: &Sent) -> bool {
    sync(sent).is_some_and(|sync| sync.step == 0)
}

fn table(world: &Mixed, node: u16) -> Vec<(u64, Incarnation, Status)> {
    let members = world.node(node).members();
    let rows = members.iter().map(|row| (row.id.number(), row.incarnation, row.status));
    let mut rows: Vec<_> = rows.collect();
    rows.sort_unstable_by_key(|row| row.0);
    rows
}

fn run_until_equal(world: &mut Mixed, large: &[u16], members: usize) -> Vec<Sent> {
    world.run(120_000);
    assert_eq!(table(world, B).len(), members);
    for &node in large {
        assert_eq!(table(world, node), table(world, B), "{node}");
    }
    world.sent()
}

fn longest(sent: &[Sent], wanted: impl Fn(&Sent) -> bool) -> usize {
    sent.iter().filter(|sent| wanted(sent)).map(|sent| sent.bytes.len()).max().expect("packets")
}

#[test]
fn a_node_with_small_datagrams_reconciles_with_large_ones() {
    let mut world = mixed_cluster(&[A, C], 30, 6, 6);
    world.lose(|sent| sent.to == B && is_first_step(sent));
    let sent = run_until_equal(&mut world, &[A, C], 45);
    assert!(sent.iter().any(|sent| sent.from == B && sync(sent).is_some_and(|sync| sync.step > 0)));
}

/// The large node's first sync step fits because its table is small, but later steps would not.
#[test]
fn a_node_with_large_datagrams_adapts_to_the_limit_of_its_peer() {
    let mut world = mixed_cluster(&[A, C], 15, 4, 4);
    world.lose(|sent| sent.from == B && is_first_step(sent));
    let sent = run_until_equal(&mut world, &[A, C], 26);
    let later = |sent: &Sent| sent.to == B && sync(sent).is_some_and(|sync| sync.step > 0);
    let len = longest(&sent, later);
    assert!((100..=SMALL_LEN.into()).contains(&len), "{len}");
    assert!(world.stats(B).syncs_served > 0);
}

/// The large node's first sync step is lost, so the small node starts the synchronization.
#[test]
fn the_node_with_small_datagrams_repeats_a_first_step_that_was_too_long() {
    let mut world = mixed_cluster(&[A], 22, 5, 5);
    let until = world.now.saturating_add(Duration::from_secs(60));
    world.lose(move |sent| sent.from == B && is_first_step(sent) && sent.at < until);
    world.run(59_999);
    assert!(longest(&world.sent(), |sent| sent.to == B && is_first_step(sent)) > SMALL_LEN.into());
    assert_eq!((world.stats(B).syncs_served, world.stats(A).syncs_served), (0, 0));
    assert_eq!([A, B].map(|node| table(&world, node).len()), [29, 29]);
    let sent = run_until_equal(&mut world, &[A], 34);
    assert!(sent.iter().any(|sent| sent.from == B && is_first_step(sent)));
    assert!(longest(&sent, |sent| sent.from == B) <= SMALL_LEN.into());
}

/// Returns the response of `A` to a request from an unknown node with a verified address.
fn response_to(build_request: impl Fn(u32) -> Message<u16>) -> Sent {
    let mut world =
        alone_with(passive().with_tuning(|tuning| tuning.anti_entropy = true), &[B, C, D, E, F]);
    world.sent();
    world.inject(A, UNKNOWN_NODE, Some(build_request(0)), &[]).expect("a request");
    let Some(Message::Cookie(Cookie { cookie, .. })) = world.sent()[0].message() else {
        panic!("no cookie")
    };
    world.now = world.now.saturating_add(Duration::from_millis(10));
    world.inject(A, UNKNOWN_NODE, Some(build_request(cookie)), &[]).expect("a request");
    let sent = world.sent();
    sent.into_iter().find(|sent| sent.to == UNKNOWN_NODE).expect("a response")
}

#[test]
fn a_peer_with_an_implausible_limit_gets_the_shortest_datagrams() {
    for max_len in [0, 30, 63, 64] {
        let pull =
            |cookie| Message::Pull(Pull { seq: 8, cookie, from: 0, last: u64::MAX, max_len });
        let page = response_to(pull);
        assert!(page.page().is_some() && page.updates().len() >= 2, "{page:?}");
        assert!(page.bytes.len() <= MIN_DATAGRAM_LEN);
        let sync = |cookie| Message::Sync(Sync { seq: 8, cookie, step: 0, max_len });
        let reply = response_to(sync);
        let Some(Message::SyncReply(said)) = reply.message() else { panic!("{reply:?}") };
        assert_eq!((said.seq, said.step, said.members, said.max_len), (8, 1, 6, 1_232));
    }
}

#[test]
fn a_sync_response_that_another_replaces_is_not_blamed_on_the_send_buffer() {
    let mut world = cluster(Config::lan(), &[A, B]);
    let request = |seq, cookie| Some(Message::Sync(Sync { seq, cookie, step: 0, max_len: 1_232 }));
    world.inject(A, B, request(1, 0), &[]).unwrap();
    let Some(Message::Cookie(Cookie { cookie, .. })) = world.sent().pop().unwrap().message() else {
        panic!("a table needs a cookie")
    };
    let requests = [2, 3].map(|seq| forge(&world.header(B), request(seq, cookie), &[]));
    world.act(A, |twin, now| {
        for bytes in &requests {
            twin.handle_datagram(B, bytes, now).unwrap();
        }
    });
    assert_eq!((world.stats(A).sync_parts_dropped, world.stats(A).send_buffer_too_small), (1, 0));
}
