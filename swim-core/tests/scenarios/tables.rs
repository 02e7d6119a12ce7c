//! Table synchronization for nodes with small or full tables, and for nodes that have left.

use std::time::Duration;

use swim_protocol::{Config, Lifecycle, Status};

use crate::harness::*;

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
