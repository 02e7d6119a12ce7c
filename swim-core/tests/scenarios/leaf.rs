//! Leaves, whose table is smaller than the cluster and rotates through its members.

use std::time::Duration;

use swim_protocol::wire::{Message, Pull};
use swim_protocol::{Event, Status};

use crate::harness::*;

/// How long a leaf keeps each member, in milliseconds.
const ROTATION_INTERVAL: u64 = 4_000;

/// Creates a leaf with four rows. It knows `B`, `C` and `D`, which ack pings, and had no space for
/// `E`.
fn leaf() -> World<4, 8> {
    let mut world = World::empty(quiet().with_tuning(|tuning| tuning.anti_entropy = true));
    world.start(A);
    [B, C, D, E, F].iter().for_each(|&member| world.add_stub(member));
    world.introduce(A, &[B, C, D]);
    world.gossip(A, &[alive(E, 0)]);
    assert_eq!(world.events(A), [Event::TableFull]);
    world
}

fn members(world: &World<4, 8>) -> Vec<u16> {
    let mut known: Vec<_> =
        [B, C, D, E, F].into_iter().filter(|&m| world.status(A, m).is_some()).collect();
    known.sort_unstable();
    known
}

#[test]
fn a_leaf_replaces_one_member_at_a_time() {
    let mut world = leaf();
    world.run(ROTATION_INTERVAL);
    world.gossip(A, &[alive(E, 0), alive(F, 0)]);
    let events = world.events(A);
    assert_eq!(events.len(), 2, "{events:?}");
    let Some(Event::MemberForgotten(gone)) = events.first().copied() else { panic!("{events:?}") };
    assert_eq!(events[1], Event::MemberJoined(id(E)));
    assert!([B, C, D].map(id).contains(&gone));
    assert_eq!((members(&world).len(), world.stats(A).members_replaced), (3, 1));
    world.run(ROTATION_INTERVAL);
    world.gossip(A, &[alive(F, 0)]);
    assert!(members(&world).contains(&F));
}

#[test]
fn suspects_stay_in_the_table_of_a_leaf() {
    let mut world = leaf();
    world.gossip(A, &[suspect(B, 0, F), suspect(C, 0, F), suspect(D, 0, F)]);
    world.gossip(A, &[alive(E, 0)]);
    assert_eq!(members(&world), [B, C, D]);
    assert_eq!(world.status(A, B), Some(Status::Suspect));
}

#[test]
fn a_leaf_sends_no_digest_and_serves_no_table() {
    let mut world = leaf();
    assert!(world.node(A).is_leaf());
    world.run(10_000);
    let pings: Vec<_> = world.sent().iter().filter_map(|sent| sent.ping()).collect();
    assert!(pings.len() > 5 && pings.iter().all(|ping| ping.digest.is_none()));
}

#[test]
fn a_leaf_with_free_rows_becomes_a_full_member() {
    let mut world = leaf();
    world.gossip(A, &[left(B, 0)]);
    assert!(world.node(A).is_leaf(), "the next new member gets the free row");
    world.gossip(A, &[left(C, 0)]);
    assert!(!world.node(A).is_leaf());
    world.gossip(A, &[alive(E, 0), alive(F, 0)]);
    world.gossip(A, &[alive(77, 0)]);
    assert!(world.node(A).is_leaf());
    assert!(!world.events(A).contains(&Event::TableFull), "reported once");
}

/// Otherwise a leaf would fill up with members that are never replaced.
#[test]
fn sleeping_and_recovered_members_can_be_replaced_in_a_leaf() {
    let nap = Duration::from_secs(80_000);
    let sleepers = [B, C, D].map(|member| alive(member, 1).with_remaining_sleep(nap));
    for updates in [sleepers, [B, C, D].map(|member| alive(member, 1))] {
        let mut world =
            World::<4, 8>::empty(quiet().with_tuning(|tuning| tuning.anti_entropy = true));
        world.start(A);
        [B, C, D, E, F].iter().for_each(|&member| world.add_stub(member));
        world.introduce(A, &[B, C, D]);
        world.gossip(A, &[B, C, D].map(|member| suspect(member, 0, F)));
        world.gossip(A, &updates);
        for _ in 0..10 {
            world.run(2 * ROTATION_INTERVAL);
            world.gossip(A, &[alive(E, 0), alive(F, 0)]);
        }
        assert!(world.stats(A).members_replaced > 0, "{:?}", world.node(A).members());
    }
}

#[test]
fn a_leaf_serves_no_part_of_its_table() {
    let mut world = leaf();
    let pull = |cookie| {
        Some(Message::Pull(Pull { seq: 9, cookie, from: 0, last: u64::MAX, max_len: 1_400 }))
    };
    world.inject(A, B, pull(0), &[]).expect("a pull");
    let cookie = world.sent().iter().find_map(|sent| match sent.message() {
        Some(Message::Cookie(cookie)) => Some(cookie.cookie),
        _ => None,
    });
    let cookie = cookie.expect("a cookie");
    world.inject(A, B, pull(cookie), &[]).expect("a pull");
    let sent = world.sent();
    assert!(sent.iter().all(|sent| sent.page().is_none()));
    assert!(sent.iter().any(|sent| matches!(sent.message(), Some(Message::Busy(_)))));
}
