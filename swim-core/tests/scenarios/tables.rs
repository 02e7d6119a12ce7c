//! Table synchronization: nodes with small and full tables, and nodes that left.

use std::time::Duration;

use swim_protocol::{Config, Event, Lifecycle};

use crate::harness::*;

fn comparing() -> Config {
    still().tuned(|tuning| tuning.anti_entropy = true)
}

/// The digest of `A` in its next probe.
fn has_digest<const MEMBERS: usize>(world: &mut World<MEMBERS, 0>) -> bool {
    world.sent();
    let ping = world.next(|sent| sent.from == A && sent.ping().is_some());
    ping.ping().is_some_and(|ping| ping.digest.is_some())
}

#[test]
fn a_node_with_a_full_table_synchronizes_again_when_it_has_room() {
    let tombstone_time = Duration::from_secs(86_400);
    let config = Config { reconnect_interval: Duration::ZERO, tombstone_time, ..comparing() };
    let mut world = World::<8, 0>::empty(config);
    world.start(A);
    world.introduce(A, &[2, 3, 4, 5, 6, 7, 8, 9]);
    assert!(world.stats(A).table_full > 0, "a leaf: one found no room");
    assert!(!has_digest(&mut world));
    world.gossip(A, &[left(6, 0), left(7, 0), left(8, 0), left(9, 0)]);
    assert!(world.node(A).live_count() < 8);
    assert!(has_digest(&mut world), "tombstones make room for new members");
}

#[test]
fn deaths_are_sent_although_pages_have_live_members_only() {
    let reconnect_interval = Duration::ZERO;
    let config = Config { gossip_interval: Duration::ZERO, reconnect_interval, ..quiet() };
    let mut world = world(config.tuned(|tuning| tuning.anti_entropy = true));
    let others: Vec<u16> = (10..16).collect();
    others.iter().for_each(|&member| world.puppet(member));
    for pair in [[A, B], [C, D]] {
        pair.into_iter().for_each(|node| world.start(node));
        world.acquaint(&pair);
        pair.into_iter().for_each(|node| world.introduce(node, &others));
    }
    world.lose(|sent| sent.from < C && sent.to >= 10);
    world.run(60_000);
    assert_eq!([A, C].map(|node| world.node(node).live_count()), [2, 8]);
    world.acquaint(&[A, B, C, D]);
    let start = world.now;
    let told = world.until(C, Event::MemberSuspected(id(10)));
    assert!(told.since(start) < Duration::from_secs(3), "{:?}", told.since(start));
}

#[test]
fn a_node_that_left_requests_no_more_pages() {
    let mut world = World::<16, 32>::empty(Config { datagram_len_max: 127, ..comparing() });
    world.start(A);
    let rows: Vec<_> = (100..114).map(|member| alive_with(member, 1, &[9; 32])).collect();
    world.tell(A, UNKNOWN_NODE, last_page(0), &rows).unwrap();
    world.start(B);
    world.join(B, A);
    let page = world.next(|sent| sent.page().is_some_and(|page| page.next != 0));
    world.intercept();
    world.act(B, |twin, now| twin.leave(now));
    world.run(10_000);
    assert_eq!(world.node(B).lifecycle(), Lifecycle::Left);
    world.sent();
    world.hand(B, page.from, &page.bytes).unwrap();
    assert!(world.sent().iter().all(|sent| sent.pull().is_none()));
}
