//! Addresses that a cleartext packet gives to other members than its sender.

use swim_protocol::wire::Update;
use swim_protocol::{Config, NodeInfo, Status};

use crate::harness::*;

/// Delivers gossip as any machine can forge it.
fn forge_gossip(world: &mut World, from: u16, updates: &[Update<'_, u16>]) {
    let bytes = forge(&world.header(from), None, updates);
    world.hand(A, from, &bytes).expect("gossip");
}

#[test]
fn a_member_that_a_stranger_names_is_admitted_when_it_has_answered() {
    let mut world = cluster(still(), &[A, B]);
    world.start(C);
    forge_gossip(&mut world, UNKNOWN_NODE, &[alive(C, 0), alive(D, 0)]);
    world.run(0);
    assert_eq!(world.known(A, C), Some((Status::Alive, 0)));
    assert_eq!(world.known(A, D), None);
    assert_eq!((world.stats(A).hearsay_pings, world.stats(A).acks_unexpected), (2, 0));
}

#[test]
fn one_new_member_that_a_member_names_is_admitted_at_once() {
    let mut world = cluster(still(), &[A, B]);
    forge_gossip(&mut world, B, &[alive(C, 0), alive(D, 0)]);
    world.run(0);
    assert_eq!(world.known(A, C), Some((Status::Alive, 0)));
    assert_eq!(world.known(A, D), None);
}

#[test]
fn a_live_member_is_not_moved_to_an_address_that_does_not_answer() {
    let mut world = cluster(still(), &[A, B, C]);
    let info = NodeInfo { address: D, ..alive(C, 1).info.expect("a description") };
    forge_gossip(&mut world, B, &[Update::alive(id(C), info)]);
    world.run(10_000);
    assert_eq!(world.node(A).member(C).and_then(|member| member.address), Some(C));
}

#[test]
fn a_member_from_hearsay_that_has_never_answered_is_not_looked_for() {
    let mut world = cluster(Config { anti_entropy: false, ..Config::lan() }, &[A, B]);
    forge_gossip(&mut world, B, &[alive(C, 0)]);
    world.run(60_000);
    assert_eq!(world.known(A, C), Some((Status::Dead, 0)));
    world.run(300_000);
    assert_eq!(world.stats(A).reconnects, 0);
}
