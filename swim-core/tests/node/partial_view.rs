//! Partial views: which members a table keeps that is smaller than the cluster.

use std::time::Duration;

use swim_protocol::wire::{KnownTargetState, Message, PingRequest, Pull, TableCoverage, Welcome};
use swim_protocol::{Event, Incarnation, Status, Warning};

use crate::harness::*;

/// Members that ack, and among which some are nearer to `A` than others.
const FLEET: std::ops::Range<u16> = 10..30;

/// Creates a node with four rows. It knows `B`, `C` and `D`, which ack pings, and has heard of `E`.
fn partial_view() -> World<4, 8> {
    let mut world = World::empty(quiet().with_tuning(|tuning| tuning.anti_entropy = true));
    world.start(A);
    [B, C, D, E, F].iter().for_each(|&member| world.add_stub(member));
    world.introduce(A, &[B, C, D]);
    world.gossip(A, &[alive(E, 0)]);
    assert_eq!(world.events(A), [Event::Warning(Warning::TableFull)]);
    world
}

/// Starts the members of `FLEET`, which each introduce themselves to `A`.
fn meet_fleet(world: &mut World<4, 8>, order: impl Iterator<Item = u16>) {
    for member in order {
        world.add_stub(member);
        world.gossip_from(member, A, &[alive(member, 0)]);
    }
}

fn members(world: &World<4, 8>) -> Vec<u16> {
    (B..FLEET.end).filter(|&it| world.status(A, it).is_some_and(Status::is_live)).collect()
}

#[test]
fn a_table_settles_on_the_same_members_in_any_order() {
    let (mut world, mut reversed) = (partial_view(), partial_view());
    meet_fleet(&mut world, FLEET);
    meet_fleet(&mut reversed, FLEET.rev());
    assert_eq!(members(&world), members(&reversed));
    assert!(matches!(world.events(A)[..], [Event::MemberForgotten(_), Event::MemberJoined(_), ..]));
    meet_fleet(&mut world, FLEET);
    assert_eq!(world.events(A), []);
}

#[test]
fn gossip_adds_no_member_that_does_not_ack() {
    let mut world = partial_view();
    world.gossip(A, &[left(B, 0)]);
    FLEET.for_each(|member| world.gossip(A, &[alive(member, 0)]));
    world.run(1_000);
    assert_eq!(members(&world), [C, D]);
}

#[test]
fn seeds_are_pinned_until_they_are_canceled() {
    let mut world = partial_view();
    [B, C, D].into_iter().for_each(|seed| world.join(A, seed));
    meet_fleet(&mut world, FLEET);
    assert_eq!(members(&world), [B, C, D]);
    assert!(world.act(A, |node, _| [B, C, D].into_iter().all(|seed| node.remove_seed(seed))));
    meet_fleet(&mut world, FLEET);
    assert_ne!(members(&world), [B, C, D]);
}

/// In a star, the table has rows only for the seeds.
#[test]
fn seeds_replace_even_the_ring_neighbors() {
    let mut world = partial_view();
    meet_fleet(&mut world, FLEET);
    let seeds: Vec<_> = FLEET.filter(|it| !members(&world).contains(it)).take(3).collect();
    seeds.iter().for_each(|&seed| world.join(A, seed));
    meet_fleet(&mut world, seeds.iter().copied());
    assert_eq!(members(&world), seeds);
}

#[test]
fn suspects_are_not_evicted() {
    let mut world = partial_view();
    world.gossip(A, &[suspect(B, 0, F), suspect(C, 0, F), suspect(D, 0, F)]);
    meet_fleet(&mut world, FLEET);
    assert_eq!(members(&world), [B, C, D]);
    assert_eq!(world.status(A, B), Some(Status::Suspect));
}

#[test]
fn a_partial_view_sends_no_digest_and_serves_no_table() {
    let mut world = partial_view();
    assert!(world.node(A).has_partial_view());
    world.run(10_000);
    let pings: Vec<_> = world.sent().iter().filter_map(|sent| sent.ping()).collect();
    assert!(pings.len() > 5 && pings.iter().all(|ping| ping.digest.is_none()));
}

#[test]
fn a_view_is_partial_until_a_row_has_been_free_for_long() {
    let mut world = partial_view();
    world.run(200_000);
    world.gossip(A, &[left(B, 0)]);
    world.run(90_000);
    assert!(world.node(A).has_partial_view());
    world.run(20_000);
    assert!(!world.node(A).has_partial_view());
    world.gossip(A, &[alive(E, 0), alive(F, 0)]);
    assert!(world.node(A).has_partial_view());
    assert!(!world.events(A).contains(&Event::Warning(Warning::TableFull)), "reported once");
}

#[test]
fn sleeping_members_are_added_without_a_ping() {
    let mut world = partial_view();
    for sleeper in FLEET {
        world.gossip(A, &[alive(sleeper, 0).with_remaining_sleep(Duration::from_secs(600))]);
    }
    assert!(members(&world).iter().any(|it| FLEET.contains(it)));
    assert!(!world.sent().iter().any(|sent| FLEET.contains(&sent.to)));
}

#[test]
fn a_sleeping_member_can_be_evicted() {
    let mut world = partial_view();
    let sleep = Duration::from_secs(80_000);
    world.gossip(A, &[B, C, D].map(|member| alive(member, 1).with_remaining_sleep(sleep)));
    meet_fleet(&mut world, FLEET);
    assert_ne!(members(&world), [B, C, D]);
}

#[test]
fn a_partial_view_serves_no_part_of_its_table() {
    let mut world = partial_view();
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

#[test]
fn a_relay_reports_a_leave_whose_tombstone_it_has_evicted() {
    check_leave_is_reported(B);
}

#[test]
fn a_relay_reports_the_leave_of_a_member_that_it_never_listed() {
    check_leave_is_reported(F);
}

fn check_leave_is_reported(leaver: u16) {
    let mut world = partial_view();
    let mut leave = left(leaver, 0);
    leave.state.incarnation = Incarnation::new(0, 7, 1);
    world.gossip(A, &[leave]);
    world.gossip_from(E, A, &[alive(E, 0)]);
    assert_eq!((world.status(A, leaver), members(&world).len()), (None, 3));

    // The last two have rejoined, and restarted without a clock.
    for (generation, number, has_left) in [(7, 0, true), (7, 1, true), (7, 2, false), (6, 0, false)]
    {
        let incarnation = Incarnation::new(0, generation, number);
        let known_state = Some(KnownTargetState { incarnation, status: Status::Alive });
        let request = PingRequest {
            seq: 8,
            target: id(leaver),
            address: leaver,
            known_state,
            nack_after_ms: 100,
        };
        world.sent();
        world.inject(A, C, Some(Message::PingRequest(request)), &[]).unwrap();
        let sent = world.sent();
        assert_eq!(sent.iter().any(|sent| sent.about(leaver) == Some(leave)), has_left);
        assert_eq!(sent.iter().any(|sent| sent.to == leaver), !has_left);
    }
}

#[test]
fn a_partial_view_pings_a_removed_member_that_a_welcome_lists() {
    let mut world = partial_view();
    world.lose(|sent| sent.to == C);
    world.until_dead(A, C);
    world.act(A, |twin, now| twin.force_leave(C, now)).unwrap();
    world.sent();

    let welcome = Welcome { seq: 1, members: 5, cookie: 0, table: TableCoverage::Complete };
    world.inject(A, B, Some(Message::Welcome(welcome)), &[alive(C, 0)]).unwrap();
    let pings = world.sent().into_iter().filter(|sent| sent.to == C).filter_map(|sent| sent.ping());
    let stated = Vec::from_iter(pings.map(|ping| ping.known_state.map(|state| state.status)));
    assert_eq!(stated, [Some(Status::Dead)]);
}
