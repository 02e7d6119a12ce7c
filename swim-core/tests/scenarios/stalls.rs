//! Stalls and grace periods (R12).

use std::time::Duration;

use swim_protocol::{Config, Event, Identity, Status};

use crate::harness::*;
use crate::probe_fixtures::*;

/// Stalls `A` until `lateness` milliseconds after its next timer.
fn stall(world: &mut World, lateness: u64) {
    let due = world.node(A).poll_timeout().expect("a timer");
    world.now = due.saturating_add(Duration::from_millis(lateness));
    world.act(A, |twin, now| twin.handle_timeout(now));
}

/// Like [`stall`], but another member suspects `A` during the stall.
fn stall_as_suspect(world: &mut World, lateness: u64) {
    stall(world, lateness);
    let incarnation = world.node(A).incarnation();
    world.gossip(A, &[suspect(A, incarnation, B)]);
}

fn grace_period(world: &World) -> u128 {
    world.node(A).grace_period().as_millis()
}

/// R12
#[test]
fn a_timer_that_fires_on_time_is_not_a_stall() {
    for (lateness, stalls) in [(0, 0), (250, 0), (251, 1)] {
        let mut world = alone_with(exact(), &others(5));
        next_probe(&mut world);
        stall(&mut world, lateness);
        let stats = world.stats(A);
        assert_eq!((stats.stalls, stats.probes_discarded), (stalls, stalls), "{lateness} ms late");
        assert_eq!(u64::from(world.node(A).health_score()), stalls);
        assert_eq!(world.node(A).incarnation(), 0, "such a short stall is not announced");
    }
}

/// R12: a node does not request a grace period that the normal tolerance already covers.
#[test]
fn a_grace_period_is_requested_only_if_it_has_an_effect() {
    // The stall plus a quarter is compared with half of the minimum suspicion timeout (1 250 ms).
    for (lateness, requested) in [(950, 0), (1_050, 1_400)] {
        let mut world = alone_with(exact(), &others(5));
        next_probe(&mut world);
        stall_as_suspect(&mut world, lateness);
        assert_eq!(grace_period(&world), requested, "{lateness} ms late");
    }
}

/// R12, R14
#[test]
fn a_stall_needs_no_grace_period_unless_others_took_it_for_a_crash() {
    let mut paused = suspect(A, 0, B);
    paused.state.accusers.record_host_response();
    let (unknown, pinged) = (suspect(A, 0, B), accused(A, 0, &[]));
    for (reports, requested) in [
        (&[][..], 0),
        (&[pinged], 0),
        (&[unknown], 5_000),
        (&[dead(A, 0)], 5_000),
        (&[paused], 0),
        (&[paused, unknown], 0),
        (&[unknown, paused], 0),
        (&[paused, dead(A, 0)], 5_000),
    ] {
        let mut world = alone_with(exact(), &others(5));
        next_probe(&mut world);
        stall(&mut world, 4_000);
        reports.iter().for_each(|&report| world.gossip(A, &[report]));
        assert_eq!(grace_period(&world), requested, "{reports:?}");
    }
}

/// R12: a suspicion restarts only once, so a node with repeated stalls still declares deaths.
#[test]
fn a_node_with_repeated_stalls_still_declares_deaths() {
    let mut world = alone_with(idle(), &others(5));
    world.gossip(A, &[accused(B, 0, &[A, 77, 78, 79])]);
    for _ in 0..20 {
        let now = world.now;
        world.run(1_400);
        stall(&mut world, 600);
        assert!(world.now > now);
    }
    assert!(world.events(A).contains(&Event::MemberDead(id(B))));
}

/// R12: without other members, a slow start does not count as a stall.
#[test]
fn a_node_that_is_alone_requests_no_grace_period() {
    let mut world = alone_with(exact(), &[]);
    stall(&mut world, 10_000);
    assert_eq!((world.stats(A).stalls, grace_period(&world)), (0, 0));
}

/// R12
#[test]
fn a_stalled_node_suspects_no_member_because_of_its_stall() {
    let mut world = alone_with(exact(), &others(5));
    next_probe(&mut world);
    world.run(300);
    world.sent();
    stall(&mut world, 60_000);
    let stats = world.stats(A);
    assert_eq!((stats.stalls, stats.probes_discarded, stats.probes_failed), (1, 1, 0));
    assert_eq!(world.events(A), []);
    assert!(world.sent().iter().all(|sent| sent.request().is_none()), "a void probe has no stages");
}

/// R12: packets are read before timers, so a packet can reveal the stall. Its content is still
/// applied.
#[test]
fn a_packet_can_end_a_stall() {
    let mut world = six_with_accused_b();
    world.run(1_000);
    world.now = world.now.saturating_add(Duration::from_secs(30));
    world.gossip(A, &[alive(B, 1)]);
    assert_eq!(world.stats(A).stalls, 1);
    world.run(20_000);
    assert_eq!(world.known(A, B), Some((Status::Alive, 1)));
    assert_eq!(world.stats(A).died, 0);
}

/// R12: the order of the first calls does not matter, as long as packets are handled before timers.
#[test]
fn a_stall_is_detected_after_outputs_were_polled() {
    let mut world = alone_with(exact(), &others(5));
    next_probe(&mut world);
    let due = world.node(A).poll_timeout().expect("a timer");
    world.now = due.saturating_add(Duration::from_secs(5));
    world.act(A, |twin, now| assert_eq!(twin.drain(now), (vec![], vec![])));
    world.act(A, |twin, now| twin.handle_timeout(now));
    assert_eq!((world.stats(A).stalls, world.stats(A).probes_discarded), (1, 1));
}

fn six_with_accused_b() -> World {
    let mut world = alone_with(idle(), &others(5));
    world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
    world
}

/// R12: suspicions from before the stall get their full timeout again.
#[test]
fn suspicions_restart_after_a_stall() {
    // Stall before the verification, during it, and just before it completes.
    for before in [100, 1_500, 2_400] {
        let mut world = six_with_accused_b();
        world.run(before);
        stall(&mut world, 10_000);
        let ended = world.now;
        assert_eq!(world.status(A, B), Some(Status::Suspect));
        world.sent();
        let died = world.until(A, Event::MemberDead(id(B)));
        assert_eq!(millis(ended, died), 2_500, "{before} ms before");
        let sent = world.sent();
        let pings = sent.iter().filter(|sent| sent.to == B && sent.ping().is_some());
        assert_eq!(pings.count(), 10, "verified from the first ping on");
    }
}

/// R12: a stalled relay does not respond to requests that have expired.
#[test]
fn a_relay_drops_its_requests_after_a_stall() {
    let mut world = alone_with(idle(), &[B, C]);
    world.inject(A, B, request(77, C, 200), &[]).unwrap();
    let number = world.sent().pop().unwrap().ping().unwrap().seq;
    stall(&mut world, 5_000);
    assert!(world.sent().iter().all(|sent| sent.nack().is_none()));
    world.inject(A, C, ack(number), &[]).unwrap();
    assert!(world.sent().iter().all(|sent| sent.ack().is_none()));
    assert_eq!(world.stats(A).acks_unexpected, 1);
}

/// R12: the grace period is a quarter longer than the stall, and is announced with a new
/// incarnation.
#[test]
fn a_stalled_node_requests_a_grace_period() {
    let mut world = alone_with(exact(), &others(5));
    next_probe(&mut world);
    world.sent();
    stall_as_suspect(&mut world, 4_000);
    assert_eq!((grace_period(&world), world.node(A).incarnation()), (5_000, 1));
    let sent = world.sent();
    let words = sent.iter().find_map(|sent| sent.about(A)).expect("words of its own");
    assert_eq!(words.info.unwrap().grace_period.duration(), Duration::from_secs(5));
    assert_eq!(words.state.incarnation, at(1));
}

/// R12: only a stall longer than any before raises the grace period, up to the maximum.
#[test]
fn a_grace_period_grows_with_each_longer_stall_up_to_a_maximum() {
    let mut world = alone_with(exact(), &others(5));
    let mut seen = Vec::new();
    for lateness in [4_000, 4_000, 300, 3_999, 8_000, 3_600_000, 86_400_000] {
        stall_as_suspect(&mut world, lateness);
        seen.push(grace_period(&world));
    }
    assert_eq!(seen, [5_000, 5_000, 5_000, 5_000, 10_000, 15_000, 15_000]);
    assert_eq!(world.stats(A).stalls, 7);
    assert_eq!(world.node(A).health_score(), 7);
}

/// R12: a node does not request a grace period that no other member would grant.
#[test]
fn with_a_maximum_of_zero_no_grace_period_is_requested() {
    let mut world = alone_with(
        exact().with_tuning(|tuning| tuning.max_grace_period = Duration::ZERO),
        &others(5),
    );
    next_probe(&mut world);
    stall_as_suspect(&mut world, 4_000);
    assert_eq!((grace_period(&world), world.stats(A).stalls), (0, 1));
}

/// R12: the grace period is inherited from the former process.
#[test]
fn a_saved_grace_period_survives_a_restart_up_to_the_maximum() {
    for (kept, asked) in [(0, 0), (7_000, 7_000), (7_010, 7_100), (u64::MAX, 15_000)] {
        let mut world = world(exact());
        let grace_period = Duration::from_millis(kept);
        world.start_as(A, Identity::new(id(A), A).with_grace_period(grace_period));
        world.introduce(A, &[B]);
        assert_eq!(world.node(A).grace_period().as_millis(), asked);
        world.gossip(A, &[suspect(A, 0, B)]);
        let sent = world.sent();
        let words = sent.iter().find_map(|sent| sent.about(A)).expect("words of its own");
        assert_eq!(words.info.unwrap().grace_period.duration().as_millis(), asked);
    }
}

/// Returns how long the suspicion of `B` lasts when `B` has requested the grace period `wanted` and
/// all members suspect it.
fn suspicion_duration_with(wanted: Duration, config: Config) -> u128 {
    let mut world = alone_with(config, &others(5));
    world.gossip(A, &[with_grace_period(B, 1, wanted)]);
    let start = world.now;
    world.gossip(A, &[accused(B, 1, &[A, C, D, E])]);
    millis(start, world.until(A, Event::MemberDead(id(B))))
}

/// R12: the grace period is capped, so that no member can postpone its death forever.
#[test]
fn a_grace_period_is_granted_up_to_the_maximum() {
    let forever = Duration::from_millis(u64::from(u16::MAX) * 100);
    let none = idle().with_tuning(|tuning| tuning.max_grace_period = Duration::ZERO);
    for (wanted, config, lasts) in [
        (Duration::ZERO, idle(), 2_500),
        (Duration::from_secs(2), idle(), 2_500),
        (Duration::from_secs(8), idle(), 8_000),
        (forever, idle(), 15_000),
        (forever, none, 2_500),
    ] {
        assert_eq!(suspicion_duration_with(wanted, config), lasts, "{wanted:?}");
    }
}

/// R12, R6: the accusers are still the first to declare a death.
#[test]
fn a_node_that_is_not_an_accuser_grants_a_longer_grace_period() {
    let mut world = alone_with(idle(), &others(5));
    world.gossip(A, &[with_grace_period(B, 1, Duration::from_secs(8))]);
    let start = world.now;
    world.gossip(A, &[accused(B, 1, &[C, D, E, F])]);
    assert_eq!(millis(start, world.until(A, Event::MemberDead(id(B)))), 8_600);
}

/// R12
#[test]
fn a_reported_death_is_a_suspicion_until_the_grace_period_expires() {
    for (age, status) in [(7_999, Status::Suspect), (8_000, Status::Dead)] {
        let mut world = alone_with(idle(), &others(5));
        world.gossip(A, &[with_grace_period(B, 1, Duration::from_secs(8))]);
        world.gossip(A, &[suspect(B, 1, C)]);
        world.run(age);
        world.gossip(A, &[dead(B, 1)]);
        assert_eq!(world.status(A, B), Some(status), "{age} ms old");
    }
}

/// R12 in a cluster: the first long pause can cause a false death, but the second does not.
#[test]
fn a_member_with_repeated_pauses_stays_alive() {
    let mut world = cluster(exact(), &first(6));
    let deaths = |world: &World| first(5).iter().map(|&m| world.stats(m).died).sum::<u64>();
    let mut seen = Vec::new();
    for _ in 0..4 {
        world.run(20_000);
        world.pause(F, 6_000);
        seen.push(deaths(&world));
    }
    world.run(20_000);
    assert!(seen[0] > 0, "the first pause had no grace period");
    assert!(seen.iter().all(|&deaths| deaths == seen[0]), "{seen:?}");
    assert!(first(5).into_iter().all(|member| world.status(member, F) == Some(Status::Alive)));
    assert!(first(5).into_iter().all(|member| world.node(member).grace_period().is_zero()));
}
