//! Admission: a node's address is checked before it is gossiped, and a live member keeps its ID.

use std::time::Duration;

use swim_protocol::driver::WaitingFor;
use swim_protocol::wire::{Challenge, Join, Message, ObservedAddress};
use swim_protocol::{Config, DeathCause, Event, Identity, Lifecycle, Status, Warning};

use crate::harness::*;

/// The real address of `A` in these tests, regardless of what it advertises.
const REAL_ADDRESS: u16 = 50;
/// A second address, at which no node listens in most tests.
const OTHER_ADDRESS: u16 = 60;

/// Creates a cluster of the established members `B`, `C` and `D`.
fn settled() -> World {
    let mut world = cluster(Config::lan(), &[B, C, D]);
    world.run(15_000);
    [B, C, D].iter().for_each(|&node| drop(world.events(node)));
    world
}

fn address_of(world: &World, node: u16, member: u16) -> Option<u16> {
    let member = world.node(node).member(member)?;
    member.status.is_live().then_some(member.address).flatten()
}

#[test]
fn a_node_with_an_unreachable_address_is_notified_and_not_gossiped() {
    let mut world = settled();
    world.start_as(REAL_ADDRESS, Identity::new(id(A), OTHER_ADDRESS));
    world.join(REAL_ADDRESS, C);
    world.run(60_000);
    let (advertised, observed) = (OTHER_ADDRESS, REAL_ADDRESS);
    let warnings = [
        Warning::AddressUnreachable { advertised, observed },
        Warning::NotSynchronized(WaitingFor::Seed),
    ];
    assert_eq!(world.events(REAL_ADDRESS), warnings.map(Event::Warning));
    for node in [B, C, D] {
        assert_eq!(world.status(node, A), None);
        assert_eq!(world.events(node), []);
    }
}

#[test]
fn a_node_with_an_unreachable_address_is_not_welcomed_from_another_port() {
    const NEW_PORT: u16 = 51;
    let mut world = settled();
    world.start_as(REAL_ADDRESS, Identity::new(id(A), OTHER_ADDRESS));
    world.join(REAL_ADDRESS, C);
    let join = world.next(|it| it.from == REAL_ADDRESS);
    let (advertised, observed) = (OTHER_ADDRESS, REAL_ADDRESS);
    world.until(REAL_ADDRESS, Event::Warning(Warning::AddressUnreachable { advertised, observed }));
    world.inject_bytes(C, NEW_PORT, &join.bytes).unwrap();
    let reply = world.intercept().into_iter().find(|it| it.to == NEW_PORT).unwrap();
    assert!(matches!(reply.message(), Some(Message::ObservedAddress(_))));
}

/// The node already knows a member, which notifies it in reply to a probe.
#[test]
fn a_node_with_an_unreachable_address_is_notified_without_a_seed() {
    let mut world = settled();
    world.start_as(REAL_ADDRESS, Identity::new(id(A), OTHER_ADDRESS));
    world.introduce(REAL_ADDRESS, &[C]);
    world.run(10_000);
    let told = Event::Warning(Warning::AddressUnreachable {
        advertised: OTHER_ADDRESS,
        observed: REAL_ADDRESS,
    });
    assert!(world.events(REAL_ADDRESS).contains(&told));
}

#[test]
fn a_node_that_adopts_its_observed_address_is_a_member_within_two_seconds() {
    let mut world = settled_with_rejected_node();
    world.act(REAL_ADDRESS, |twin, now| twin.set_address(REAL_ADDRESS, now));
    world.run(2_000);
    for node in [B, C, D] {
        assert_eq!(address_of(&world, node, A), Some(REAL_ADDRESS));
    }
    assert!(world.events(REAL_ADDRESS).contains(&Event::JoinAccepted { seed: C, by: id(C) }));
}

/// The node's packets carry the source address of a different interface.
#[test]
fn a_node_with_two_addresses_is_admitted_at_the_one_that_responds() {
    let mut world = settled();
    world.start_as(REAL_ADDRESS, Identity::new(id(A), OTHER_ADDRESS));
    world.add_alias(OTHER_ADDRESS, REAL_ADDRESS);
    world.join(REAL_ADDRESS, C);
    world.run(0);
    assert!(world.events(REAL_ADDRESS).contains(&Event::JoinAccepted { seed: C, by: id(C) }));
    assert_eq!(address_of(&world, C, A), Some(OTHER_ADDRESS));
    world.run(60_000);
    for node in [B, C, D] {
        assert_eq!(address_of(&world, node, A), Some(OTHER_ADDRESS));
        assert_eq!(world.events(node), [Event::MemberJoined(id(A))]);
    }
}

/// Two containers on different hosts have the same internal address.
#[test]
fn a_node_that_advertises_the_address_of_its_seed_is_notified() {
    let mut world = settled();
    world.start_as(REAL_ADDRESS, Identity::new(id(A), C));
    world.add_alias(OTHER_ADDRESS, C);
    world.join(REAL_ADDRESS, OTHER_ADDRESS);
    world.run(5_000);
    let told =
        Event::Warning(Warning::AddressUnreachable { advertised: C, observed: REAL_ADDRESS });
    assert!(world.events(REAL_ADDRESS).contains(&told));
    assert_eq!(world.status(C, A), None);
}

/// The replaced container can still send, but its old port mapping leads nowhere.
#[test]
fn a_restarted_node_that_advertises_its_old_address_is_notified() {
    let mut world = settled();
    world.start_as(REAL_ADDRESS, Identity::new(id(A), OTHER_ADDRESS));
    world.add_alias(OTHER_ADDRESS, REAL_ADDRESS);
    world.join(REAL_ADDRESS, C);
    world.run(10_000);
    [B, C, D].iter().for_each(|&node| drop(world.events(node)));
    world.remove_alias(OTHER_ADDRESS);
    world.start_as(REAL_ADDRESS, Identity::new(id(A), OTHER_ADDRESS));
    world.join(REAL_ADDRESS, C);
    world.run(90_000);
    let told = Event::Warning(Warning::AddressUnreachable {
        advertised: OTHER_ADDRESS,
        observed: REAL_ADDRESS,
    });
    assert_eq!(world.events(REAL_ADDRESS).iter().filter(|&&event| event == told).count(), 1);
    for node in [B, C, D] {
        let events = world.events(node);
        assert!(events.len() <= 3, "{events:?}");
        assert_eq!(world.status(node, A), Some(Status::Dead));
    }
}

/// A port mapping was set up late, and another member has since verified the address.
#[test]
fn a_node_is_admitted_at_an_address_that_was_unreachable_before() {
    let mut world = settled_with_rejected_node();
    world.add_alias(OTHER_ADDRESS, REAL_ADDRESS);
    world.join(REAL_ADDRESS, D);
    world.run(10_000);
    assert_eq!(address_of(&world, C, A), Some(OTHER_ADDRESS));
    let events = world.events(REAL_ADDRESS);
    for seed in [C, D] {
        assert!(events.contains(&Event::JoinAccepted { seed, by: id(seed) }), "{seed} {events:?}");
    }
}

/// Failed challenges of the former process do not count against the new one.
#[test]
fn a_process_is_admitted_at_an_address_where_its_predecessor_was_unreachable() {
    let mut world = settled();
    let unreachable = Event::Warning(Warning::AddressUnreachable {
        advertised: OTHER_ADDRESS,
        observed: REAL_ADDRESS,
    });
    world.start_as(REAL_ADDRESS, Identity::new(id(A), OTHER_ADDRESS));
    world.join(REAL_ADDRESS, C);
    world.until(REAL_ADDRESS, unreachable);
    world.events(REAL_ADDRESS);
    world.add_alias(OTHER_ADDRESS, REAL_ADDRESS);
    world.start_as(REAL_ADDRESS, Identity::new(id(A), OTHER_ADDRESS));
    world.join(REAL_ADDRESS, C);
    world.run(500);
    let events = world.events(REAL_ADDRESS);
    assert!(events.contains(&Event::JoinAccepted { seed: C, by: id(C) }), "{events:?}");
    assert!(!events.contains(&unreachable), "{events:?}");
}

/// `C` has rejected the former process, and learns of the new one from `D`. Both processes send
/// from the same source address, which is not the one that they advertise.
#[test]
fn acks_count_as_contact_although_an_earlier_process_was_not_admitted() {
    let mut world = settled_with_rejected_node();
    world.add_alias(OTHER_ADDRESS, REAL_ADDRESS);
    world.start_as(REAL_ADDRESS, Identity::new(id(A), OTHER_ADDRESS));
    world.join(REAL_ADDRESS, D);
    for node in [B, D, REAL_ADDRESS] {
        world.run(30_000);
        world.kill(node);
    }
    world.run(30_000);
    let events = world.events(C);
    assert!(!events.contains(&Event::Isolated), "{events:?}");
    assert!(events.contains(&death(A, DeathCause::Silence)), "{events:?}");
}

/// The operator has corrected the advertised address, and `C` learns of the new process from `D`.
#[test]
fn a_member_can_join_a_seed_that_has_rejected_its_earlier_process() {
    let mut world = settled_with_rejected_node();
    world.start_as(REAL_ADDRESS, Identity::new(id(A), REAL_ADDRESS));
    let lost_until = world.now.saturating_add(Duration::from_secs(1));
    world.lose(move |sent| (sent.from, sent.to) == (REAL_ADDRESS, C) && sent.at < lost_until);
    world.join(REAL_ADDRESS, D);
    world.run(1_000);
    assert_eq!(address_of(&world, C, A), Some(REAL_ADDRESS));

    world.join(REAL_ADDRESS, C);
    world.run(5_000);
    let events = world.events(REAL_ADDRESS);
    assert!(events.contains(&Event::JoinAccepted { seed: C, by: id(C) }), "{events:?}");
}

#[test]
fn an_unreachable_address_is_reported_once_although_the_member_acks_at_its_old_one() {
    for is_restart in [false, true] {
        let mut world = cluster(Config::lan(), &[A, C]);
        world.run(15_000);
        if is_restart {
            world.start_as(A, Identity::new(id(A), OTHER_ADDRESS));
            world.join(A, C);
        } else {
            world.act(A, |node, now| node.set_address(OTHER_ADDRESS, now));
        }
        world.run(60_000);
        let events = world.events(A);
        let reports = events
            .iter()
            .filter(|it| matches!(it, Event::Warning(Warning::AddressUnreachable { .. })));
        assert_eq!(reports.count(), 1, "{events:?}");
    }
}

#[test]
fn a_replacement_at_another_address_is_known_to_all_within_a_second() {
    for refuses in [false, true] {
        let mut world = cluster(Config::lan(), &[A, B, C, D]);
        world.run(15_000);
        world.kill(A);
        if refuses {
            world.close_port(A);
        }
        world.start_as(REAL_ADDRESS, Identity::new(id(A), REAL_ADDRESS));
        world.join(REAL_ADDRESS, C);
        world.run(1_000);
        for node in [B, C, D] {
            assert_eq!(address_of(&world, node, A), Some(REAL_ADDRESS), "{node} {refuses}");
        }
    }
}

#[test]
fn a_clone_that_restarts_repeatedly_does_not_move_a_member() {
    let mut world = cluster(Config::lan(), &[A, B, C, D]);
    world.run(15_000);
    [A, B, C, D].iter().for_each(|&node| drop(world.events(node)));
    for start in 0..20 {
        world.start_as(REAL_ADDRESS, Identity::new(id(A), REAL_ADDRESS));
        world.join(REAL_ADDRESS, [B, C, D][start % 3]);
        for _ in 0..20 {
            world.run(50);
            for node in [B, C, D] {
                assert_eq!(address_of(&world, node, A), Some(A));
            }
        }
        let events = world.events(REAL_ADDRESS);
        assert!(events.contains(&Event::IdLost { other_address: A }), "{events:?}");
        assert_eq!(world.node(REAL_ADDRESS).lifecycle(), Lifecycle::IdLost);
        world.kill(REAL_ADDRESS);
    }
    assert_eq!(world.events(A), [Event::IdDefended { other_address: REAL_ADDRESS }]);
    for node in [B, C, D] {
        assert_eq!(world.events(node), []);
    }
}

/// `A` is partitioned, replaced at another address, and then reconnected.
#[test]
#[ignore = "slow"]
fn a_replaced_node_that_returns_loses_its_id() {
    for (seed, partition_ms) in
        (0..25).flat_map(|seed| [3_000, 20_000].map(|partition_ms| (seed, partition_ms)))
    {
        let mut world = cluster(Config::lan(), &[A, B, C, D]);
        // The replaced node may have a higher number than its replacement.
        (0..seed).for_each(|_| world.act(A, |twin, now| twin.announce_metadata_again(now)));
        world.run(15_000);
        let heals_at = world.now.saturating_add(Duration::from_millis(partition_ms));
        world.lose(move |sent| sent.at < heals_at && (sent.from == A || sent.to == A));
        world.run(1_000);
        world.start_with_secret(REAL_ADDRESS, Identity::new(id(A), REAL_ADDRESS), seed);
        world.join(REAL_ADDRESS, C);
        world.run_to(heals_at);
        [B, C, D, REAL_ADDRESS].iter().for_each(|&node| drop(world.events(node)));
        world.run(10_000);
        assert_eq!(world.node(A).lifecycle(), Lifecycle::IdLost, "{seed} {partition_ms}");
        assert_eq!(world.node(REAL_ADDRESS).lifecycle(), Lifecycle::Alive, "{seed} {partition_ms}");
        assert!(world.events(A).contains(&Event::IdLost { other_address: REAL_ADDRESS }));
        for node in [B, C, D] {
            assert_eq!(address_of(&world, node, A), Some(REAL_ADDRESS));
            let events = world.events(node);
            assert!(events.len() <= 1, "{seed} {partition_ms}: {events:?}");
        }
    }
}

/// The process of `A` is suspended, is replaced, and then resumes.
#[test]
#[ignore = "slow"]
fn a_suspended_node_that_was_replaced_loses_its_id() {
    for (seed, delay) in (0..17).flat_map(|seed| [1_000, 4_000, 60_000].map(|delay| (seed, delay)))
    {
        let mut world = cluster(Config::lan(), &[A, B, C, D]);
        world.run(15_000);
        world.suspend(A);
        world.start_with_secret(REAL_ADDRESS, Identity::new(id(A), REAL_ADDRESS), seed);
        world.join(REAL_ADDRESS, C);
        world.run(delay);
        assert_eq!(address_of(&world, B, A), Some(REAL_ADDRESS), "{seed} {delay}");
        world.resume(A);
        world.run(10_000);
        assert_eq!(world.node(A).lifecycle(), Lifecycle::IdLost, "{seed} {delay}");
        assert_eq!(world.node(REAL_ADDRESS).lifecycle(), Lifecycle::Alive, "{seed} {delay}");
        for node in [B, C, D] {
            assert_eq!(address_of(&world, node, A), Some(REAL_ADDRESS), "{seed} {delay}");
        }
    }
}

/// Starts `A` with the silent seed `B`, and returns its first join request.
fn joining() -> (World, Join) {
    let mut world = alone_with(quiet(), &[]);
    world.join(A, B);
    let join = next_join(&mut world);
    (world, join)
}

fn next_join(world: &mut World) -> Join {
    world.next(|sent| sent.join().is_some()).join().unwrap()
}

#[test]
fn an_address_is_unreachable_after_four_requests_that_got_only_a_report() {
    let (mut world, mut join) = joining();
    for reports in 1..=4 {
        // Neither a wrong nonce nor a duplicate counts.
        for join in [Join { nonce: !join.nonce, ..join }, join, join] {
            let report = ObservedAddress { join, address: REAL_ADDRESS };
            world.inject(A, B, Some(Message::ObservedAddress(report)), &[]).unwrap();
        }
        let unreachable =
            Event::Warning(Warning::AddressUnreachable { advertised: A, observed: REAL_ADDRESS });
        assert_eq!(world.events(A).contains(&unreachable), reports == 4);
        join = next_join(&mut world);
    }
}

#[test]
fn only_a_challenge_with_a_recent_nonce_gets_a_response() {
    let (mut world, first) = joining();
    let is_answered = |world: &mut World, join| {
        world.sent();
        let challenge = Message::Challenge(Challenge { join, holder: None });
        world.inject(A, B, Some(challenge), &[]).unwrap();
        world.sent().iter().any(|it| matches!(it.message(), Some(Message::JoinConfirm(_))))
    };
    assert!(!is_answered(&mut world, Join { nonce: !first.nonce, ..first }));
    assert!(is_answered(&mut world, first));
    let second = next_join(&mut world);
    assert!(is_answered(&mut world, second));
    next_join(&mut world);
    assert!(!is_answered(&mut world, first));
}

/// Each step may be only three times as long as the one before, and must carry the node's record.
#[test]
fn a_node_with_long_metadata_is_admitted_without_a_seed() {
    let mut world = World::<16, 1_024>::empty(Config::lan());
    world.start(C);
    world.start_as(REAL_ADDRESS, Identity::new(id(A), OTHER_ADDRESS).with_metadata(&[7; 1_000]));
    world.add_alias(OTHER_ADDRESS, REAL_ADDRESS);
    assert!(world.act(REAL_ADDRESS, |twin, now| twin.add_saved_peer(C, now)));
    world.next(|sent| matches!(sent.message(), Some(Message::JoinRequired(_))));
    assert_eq!(world.status(C, A), None);
    world.run(0);
    assert_eq!(world.node(C).member(A).unwrap().metadata, [7; 1_000]);
    assert_eq!(world.stats(C).challenges_sent, 1);
    world.run(5_000);
    assert_eq!(world.status(REAL_ADDRESS, C), Some(Status::Alive));
    assert!(world.node(REAL_ADDRESS).is_synchronized());
}

#[test]
fn lost_challenges_do_not_lock_out_a_replacement() {
    let mut world = alone_with(passive(), &[B]);
    let end = world.now.saturating_add(Duration::from_secs(10));
    world.lose(move |sent| sent.at < end && sent.to == OTHER_ADDRESS);
    world.start_with_secret(OTHER_ADDRESS, Identity::new(id(B), OTHER_ADDRESS), 7);
    world.join(OTHER_ADDRESS, A);
    world.run(60_000);
    assert_eq!(address_of(&world, A, B), Some(OTHER_ADDRESS));
}

/// `A` has no relay left, so it reports `B` and `C` only after its isolation timeout.
#[test]
fn joins_of_a_restarted_member_that_is_not_admitted_do_not_keep_crashed_members_alive() {
    let mut world = cluster(Config::lan(), &[A, B, C]);
    world.run(15_000);
    [B, C].into_iter().for_each(|node| world.kill(node));
    world.start_as(REAL_ADDRESS, Identity::new(id(B), OTHER_ADDRESS));
    world.join(REAL_ADDRESS, A);
    world.run(120_000);
    assert!(world.node(A).is_isolated());
    assert_eq!([B, C].map(|member| world.status(A, member)), [Some(Status::Dead); 2]);
}

/// Returns a settled cluster in which `C` has rejected `A`, because `A` runs at [`REAL_ADDRESS`]
/// but advertises the unreachable [`OTHER_ADDRESS`].
fn settled_with_rejected_node() -> World {
    let mut world = settled();
    world.start_as(REAL_ADDRESS, Identity::new(id(A), OTHER_ADDRESS));
    world.join(REAL_ADDRESS, C);
    world.until(
        REAL_ADDRESS,
        Event::Warning(Warning::AddressUnreachable {
            advertised: OTHER_ADDRESS,
            observed: REAL_ADDRESS,
        }),
    );
    world
}

#[test]
fn the_first_response_of_a_late_seed_restarts_the_backoff_once() {
    let mut world = world(Config::lan());
    world.start_as(REAL_ADDRESS, Identity::new(id(A), OTHER_ADDRESS));
    world.join(REAL_ADDRESS, C);
    world.run(60_000);
    world.start(C);
    world.next(|sent| sent.from == C);
    let responded_at = world.now;
    let warning = Warning::AddressUnreachable { advertised: OTHER_ADDRESS, observed: REAL_ADDRESS };
    let warned_at = world.until(REAL_ADDRESS, Event::Warning(warning));
    assert!(warned_at - responded_at < Duration::from_secs(5));

    let before = world.stats(REAL_ADDRESS).joins_sent;
    world.run(600_000);
    assert!(world.stats(REAL_ADDRESS).joins_sent - before < 80);
}
