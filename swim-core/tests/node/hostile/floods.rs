//! Forged responses, floods and faulty clocks, which must be counted but have no effect.

use std::time::Duration;

use proptest::prelude::*;
use swim_protocol::wire::Header;
use swim_protocol::{Event, Instant, Lifecycle, Member, Status};

use crate::harness::probes::*;
use crate::harness::*;
use swim_test_support::random_cases;

/// Returns the state that harmless input must not change.
fn state(world: &World) -> (Vec<String>, u32, Option<Instant>, u8) {
    let node = world.node(A);
    let rows = node.members().iter().map(|row: &Member<'_, u16>| format!("{row:?}")).collect();
    (rows, node.incarnation(), node.poll_timeout(), node.health_score())
}

#[test]
fn a_relay_that_contradicts_itself_counts_once() {
    let mut world = alone_with(exact(), &others(12));
    next_probe(&mut world);
    let requests = next_stage(&mut world);
    let (relay, number) = (requests[0].to, requests[0].request().unwrap().seq);
    for message in [nack(number), port_unreachable(number), nack(number), port_unreachable(number)]
    {
        world.inject(A, relay, message, &[]).unwrap();
    }
    assert_eq!((world.stats(A).nacks_received, world.stats(A).acks_unexpected), (1, 3));
    for _ in 0..2 {
        world.inject(A, relay, ack(number), &[]).unwrap();
    }
    assert_eq!((world.stats(A).probes_acked, world.stats(A).acks_unexpected), (1, 4));
    for message in [nack(number), port_unreachable(number)] {
        world.inject(A, relay, message, &[]).unwrap();
    }
    assert_eq!((world.stats(A).nacks_received, world.stats(A).acks_unexpected), (1, 6));
    world.run(700);
    assert_eq!(world.events(A), []);
}

/// Repeating a nack cannot turn it into a port unreachable report.
#[test]
fn a_nack_does_not_turn_into_port_unreachable() {
    let mut world = alone_with(exact(), &others(12));
    let ping = next_probe(&mut world);
    world.unreachable(A, ping.to);
    let requests = next_stage(&mut world);
    world.unreachable(A, ping.to);
    for request in &requests[..2] {
        let number = request.request().unwrap().seq;
        for message in [nack(number), port_unreachable(number), port_unreachable(number)] {
            world.inject(A, request.to, message, &[]).unwrap();
        }
    }
    assert_eq!((world.status(A, ping.to), world.stats(A).died), (Some(Status::Alive), 0));
}

/// Neither three reports from one relay nor reports from members that were not asked are enough.
#[test]
fn a_quick_suspicion_needs_reports_from_different_relays_that_were_asked() {
    let mut world = alone_with(exact(), &others(12));
    let ping = next_probe(&mut world);
    world.unreachable(A, ping.to);
    let requests = next_stage(&mut world);
    world.unreachable(A, ping.to);
    let number = requests[0].request().unwrap().seq;
    let asked: Vec<_> = requests.iter().map(|request| request.to).collect();
    for _ in 0..5 {
        world.inject(A, asked[0], port_unreachable(number), &[]).unwrap();
    }
    for member in others(12).into_iter().filter(|member| !asked.contains(member)) {
        world.inject(A, member, port_unreachable(number), &[]).unwrap();
    }
    world.run(0);
    assert_eq!((world.stats(A).nacks_received, world.stats(A).suspected), (1, 0));
    world.inject(A, asked[1], port_unreachable(number), &[]).unwrap();
    world.run(0);
    assert_eq!(world.stats(A).suspected, 1);
}

#[test]
fn a_flood_of_unsolicited_responses_has_no_effect() {
    let mut world = alone_with(idle(), &others(5));
    let before = state(&world);
    for number in 0..3_000 {
        for message in [ack(number), nack(number), port_unreachable(number)] {
            world.inject(A, B + number as u16 % 7, message, &[]).unwrap();
        }
    }
    assert_eq!((state(&world), world.events(A), world.sent().len()), (before, vec![], 0));
    assert_eq!(world.stats(A).acks_unexpected, 9_000);
}

/// An ack is matched by ID and sequence number. Its source address may differ, because a host can
/// have several.
#[test]
fn an_ack_with_another_id_or_seq_does_not_count() {
    let mut world = alone_with(exact(), &others(12));
    let ping = next_probe(&mut world);
    let (target, number) = (ping.to, ping.ping().unwrap().seq);
    let other = if target == B { C } else { B };
    world.inject(A, other, ack(number), &[]).unwrap();
    world.inject(A, UNKNOWN_NODE, ack(number), &[]).unwrap();
    world.inject(A, target, ack(number ^ 4), &[]).unwrap();
    assert_eq!((world.stats(A).acks_unexpected, world.stats(A).probes_acked), (3, 0));
    let elsewhere = forge(&world.header(target), ack(number), &[]);
    world.inject_bytes(A, 500, &elsewhere).unwrap();
    assert_eq!(world.stats(A).probes_acked, 1);
    assert_eq!(world.node(A).member(target).unwrap().address, Some(target), "it has not moved");
}

/// The ack is for a ping that was never sent, because its probe stage has not started.
#[test]
fn an_ack_before_its_ping_does_not_affect_the_round_trip_time() {
    let mut world = alone_with(exact(), &others(12));
    for _ in 0..8 {
        let ping = next_probe(&mut world);
        let number = ping.ping().unwrap().seq | 3;
        world.inject(A, ping.to, ack(number), &[]).unwrap();
    }
    let ping = next_probe(&mut world);
    let request = world.next(|sent| sent.request().is_some());
    assert_eq!(millis(ping.at, request.at), 200);
}

#[test]
fn a_last_chance_seq_extends_a_suspicion_once() {
    let mut world = alone_with(idle(), &others(5));
    world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
    world.until(A, Event::MemberSuspected(id(B)));
    world.sent();
    let first = next_last_chance(&mut world, B).ping().unwrap().seq;
    world.inject(A, C, ack(first), &[]).unwrap();
    world.inject(A, B, ack(first.wrapping_add(1)), &[]).unwrap();
    assert_eq!((world.stats(A).suspicions_extended, world.stats(A).acks_unexpected), (0, 2));
    world.run(100);
    world.inject(A, B, ack(first), &[]).unwrap();
    let extended = world.now;
    assert_eq!(world.stats(A).suspicions_extended, 1);
    for _ in 0..100 {
        world.inject(A, B, ack(first), &[]).unwrap();
        world.run(10);
    }
    let second = next_last_chance(&mut world, B).ping().unwrap().seq;
    assert_ne!(first, second);
    world.inject(A, B, ack(first), &[]).unwrap();
    assert_eq!((world.stats(A).suspicions_extended, world.stats(A).acks_unexpected), (1, 103));
    let died = world.until_dead(A, B);
    assert_eq!(millis(extended, died), 10_000);
}

/// The sequence numbers reveal neither the member's row nor the sequence number of the probe.
#[test]
fn last_chance_seqs_differ_between_observers_and_suspects() {
    let mut numbers = Vec::new();
    for observer in [A, D] {
        let mut world = cluster(idle(), &first(6));
        world.lose(|_| true);
        for suspected in [B, C] {
            world.gossip(observer, &[accused(suspected, 0, &[A, D, E, F])]);
            let ping = world.next(|s| s.to == suspected && s.ping().is_some());
            numbers.push(ping.ping().unwrap().seq);
        }
    }
    numbers.sort_unstable();
    numbers.dedup();
    assert_eq!(numbers.len(), 4);
}

#[test]
fn future_period_numbers_are_adopted() {
    let mut world = alone_with(exact(), &[B, C]);
    [B, C].iter().for_each(|&member| world.add_stub(member));
    next_probe(&mut world);
    let mut period = 1;
    for (told, next) in [
        // No period, an older one, and the current one.
        (0, 2),
        (1, 3),
        (60_000, 4),
        // Slightly ahead, then far ahead.
        (1_000, 1_000),
        (30_000, 30_000),
        (62_000, 62_000),
        // The period wraps around at the maximum, skipping 0.
        (u16::MAX, u16::MAX),
        (u16::MAX, 1),
        (5, 5),
    ] {
        inject_period(&mut world, A, told);
        let ping = next_probe(&mut world);
        period = ping.packet().header.period;
        assert_eq!(period, next, "after {told}");
    }
    assert_eq!(period, 5);
    assert_eq!(world.stats(A).probes_failed, 0);
}

/// Forged period numbers can disturb the probe order, but cannot stop the probes.
#[test]
fn forged_period_numbers_cannot_stop_probing() {
    let members = first(8);
    let mut world = cluster(exact(), &members);
    world.run(5_000);
    let before: Vec<_> = members.iter().map(|&member| world.stats(member).probes).collect();
    world.sent();
    for lie in 0..600u16 {
        let victim = members[usize::from(lie) % members.len()];
        inject_period(&mut world, victim, lie.wrapping_mul(40_503));
        world.run(100);
    }
    let sent = world.sent();
    for (&member, before) in members.iter().zip(before) {
        let probes = world.stats(member).probes - before;
        assert!((59..=61).contains(&probes), "{member} sent {probes}");
        let probed = sent.iter().filter(|sent| sent.to == member && sent.ping().is_some());
        assert!(probed.count() >= 20, "{member} was forgotten");
        assert_eq!(world.stats(member).suspected, 0);
    }
}

#[test]
fn port_unreachable_messages_about_other_nodes_have_no_effect() {
    let mut world = alone_with(idle(), &others(5));
    let before = state(&world);
    for number in 0..10_000 {
        world.unreachable(A, number % 700);
    }
    assert_eq!((state(&world), world.events(A), world.sent().len()), (before, vec![], 0));
    assert_eq!(
        (world.stats(A).port_unreachable_unexpected, world.stats(A).port_unreachable_received),
        (10_000, 0)
    );
}

#[test]
fn a_flood_of_port_unreachable_messages_shortens_one_stage_only() {
    let mut world = alone_with(exact(), &others(12));
    let ping = next_probe(&mut world);
    world.sent();
    for _ in 0..1_000 {
        world.unreachable(A, ping.to);
        world.run(0);
    }
    let sent = world.sent();
    let pings = sent.iter().filter(|sent| sent.ping().is_some()).count();
    let requests = sent.iter().filter(|sent| sent.request().is_some()).count();
    assert_eq!((pings, requests), (1, 3));
    assert_eq!((world.status(A, ping.to), world.stats(A).died), (Some(Status::Alive), 0));
}

/// Nodes that have left or lost their ID ignore these messages.
#[test]
fn a_node_that_left_ignores_port_unreachable_messages() {
    let mut world = alone_with(exact(), &others(5));
    let ping = next_probe(&mut world);
    world.act(A, |twin, now| twin.leave(now));
    world.run(60_000);
    assert_eq!(world.node(A).lifecycle(), Lifecycle::Left);
    let before = state(&world);
    for _ in 0..10 {
        world.unreachable(A, ping.to);
    }
    assert_eq!(state(&world), before);
}

/// A new firewall rejects packets to a live member. The member can still send, so it refutes.
#[test]
fn a_member_behind_a_new_firewall_returns_if_it_can_send() {
    let mut world = cluster(exact(), &first(5));
    world.run(10_000);
    let twin_words = world.node(B).incarnation();
    world.gossip(A, &[reported_dead(B, twin_words, &[C, D, E])]);
    world.run(5_000);
    for member in [A, C, D, E] {
        assert_eq!(world.status(member, B), Some(Status::Alive), "{member}");
    }
}

#[test]
#[ignore = "slow"]
fn a_frozen_clock_stops_the_timers_and_nothing_else() {
    let mut world = alone_with(exact(), &others(5));
    next_probe(&mut world);
    world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
    world.run(0);
    world.sent();
    for _ in 0..100_000 {
        world.act(A, |twin, now| twin.handle_timeout(now));
    }
    assert_eq!(world.sent().len(), 0);
    assert_eq!((world.status(A, B), world.stats(A).stalls), (Some(Status::Suspect), 0));
    assert!(world.poll_ack(A).ack().is_some());
}

#[test]
fn a_clock_that_steps_back_causes_no_error() {
    let mut world = alone_with(exact(), &others(5));
    next_probe(&mut world);
    let (before, now) = (state(&world), world.now);
    world.now = Instant::from_secs(3);
    for _ in 0..1_000 {
        world.act(A, |twin, now| twin.handle_timeout(now));
    }
    world.inject(A, B, ack(1), &[]).unwrap();
    assert_eq!((state(&world), world.stats(A).stalls), (before, 0));
    world.now = now;
    world.run(1_400);
    assert_eq!(world.stats(A).probes_failed, 1);
}

/// With a driver that never handles timers, the node still responds to packets.
#[test]
fn timers_that_are_never_handled_cause_no_suspicion() {
    let mut world = alone_with(exact(), &others(5));
    let twin = others(5);
    for step in 0..2_000u64 {
        world.now = world.now.saturating_add(Duration::from_millis(100 + step));
        let from = twin[step as usize % twin.len()];
        let replies = world.sent().len();
        assert!(replies <= 2, "{replies}");
        world.inject(A, from, ping(step as u32, A), &[]).unwrap();
    }
    let node = world.node(A);
    assert_eq!((node.health_score(), world.stats(A).suspected, world.stats(A).died), (8, 0, 0));
    assert_eq!(node.incarnation(), 0);
}

/// Probes that outlast the probe interval run concurrently, up to a limit.
#[test]
fn a_period_is_skipped_while_too_many_probes_are_in_flight() {
    let config = exact()
        .with_probe_timeout(Duration::from_millis(900))
        .with_tuning(|tuning| tuning.min_probe_timeout = Duration::from_millis(900));
    let mut world = alone_with(config, &others(12));
    world.run(10_000);
    let stats = world.stats(A);
    assert!(stats.probes_skipped > 0);
    assert!((9..=10).contains(&(stats.probes + stats.probes_skipped)), "{stats:?}");
    assert_eq!((stats.suspected, stats.outbox_full), (0, 0));
}

#[test]
fn the_maximum_time_causes_no_error() {
    let mut world = alone_with(exact(), &others(5));
    world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
    world.now = Instant::MAX;
    for _ in 0..100 {
        world.act(A, |twin, now| twin.handle_timeout(now));
        world.unreachable(A, C);
        world.gossip(A, &[dead(D, 0), dead(A, 0)]);
    }
    assert_eq!(world.stats(A).stalls, 1);
}

const FAILURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../proptest-regressions/node.txt");

/// One random step in a small cluster. Running nodes are numbered 1 to `NODES`, and members up to
/// `MEMBERS`.
#[derive(Clone, Debug)]
enum Step {
    Run(u16),
    /// All clocks advance without any timer being handled.
    Jump(u32),
    /// One node handles its timers with a time in the past.
    Back(u16, u32),
    Timeout(u16),
    Unreachable(u16, u16),
    /// An earlier packet is delivered, possibly for a second time or to a different node.
    Replay(u16, prop::sample::Index),
    /// All packets in flight are lost.
    Lose,
    Pause(u16, u16),
    Restart(u16),
    Forge {
        to: u16,
        from: u16,
        period: u16,
        kind: u8,
        number: u32,
        about: Vec<(u8, u16, u32)>,
    },
}

const NODES: u16 = 4;
const MEMBERS: u16 = 20;

fn any_step() -> impl Strategy<Value = Step> {
    let node = || A..A + NODES;
    let member = || A..A + MEMBERS;
    let incarnation = prop_oneof![4 => 0u32..4, 1 => any::<u32>()];
    let about = prop::collection::vec((0u8..6, member(), incarnation), 0..4);
    // Single updates rarely add up to more members than a table holds.
    let everyone: Vec<_> = member().map(|member| (0, member, 0)).collect();
    let about = prop_oneof![30 => about, 1 => Just(everyone)];
    let forged = (node(), member(), any::<u16>(), 0u8..6, any::<u32>(), about);
    prop_oneof![
        8 => (1u16..4_000).prop_map(Step::Run),
        2 => (1u32..100_000).prop_map(Step::Jump),
        1 => (node(), any::<u32>()).prop_map(|(node, millis)| Step::Back(node, millis)),
        1 => node().prop_map(Step::Timeout),
        4 => (node(), member()).prop_map(|(node, at)| Step::Unreachable(node, at)),
        4 => (node(), any::<prop::sample::Index>()).prop_map(|(n, i)| Step::Replay(n, i)),
        2 => Just(Step::Lose),
        1 => (node(), 1u16..20_000).prop_map(|(node, millis)| Step::Pause(node, millis)),
        1 => node().prop_map(Step::Restart),
        8 => forged.prop_map(|(to, from, period, kind, number, about)| {
            Step::Forge { to, from, period, kind, number, about }
        }),
    ]
}

fn apply_step(world: &mut World, history: &mut [Sent], step: Step) {
    match step {
        Step::Run(millis) => world.run(millis.into()),
        Step::Jump(millis) => {
            world.now = world.now.saturating_add(Duration::from_millis(millis.into()))
        }
        Step::Back(node, millis) => {
            let then = world.now.saturating_sub(Duration::from_millis(millis.into()));
            world.act(node, |twin, _| twin.handle_timeout(then));
        }
        Step::Timeout(node) => world.act(node, |twin, now| twin.handle_timeout(now)),
        Step::Unreachable(node, address) => world.unreachable(node, address),
        Step::Replay(node, index) => {
            if !history.is_empty() {
                let sent = history[index.index(history.len())].clone();
                let _ = world.inject_bytes(node, sent.from, &sent.bytes);
            }
        }
        Step::Lose => drop(world.intercept()),
        Step::Pause(node, millis) => world.pause(node, millis.into()),
        Step::Restart(node) => {
            world.start(node);
            world.join(node, if node == A { B } else { A });
        }
        Step::Forge { to, from, period, kind, number, about } => {
            let message = match kind {
                0 => ping(number, to),
                1 => ack(number),
                2 => nack(number),
                3 => port_unreachable(number),
                4 => request(number, from, number),
                _ => None,
            };
            let updates: Vec<_> = about
                .iter()
                .map(|&(kind, member, incarnation)| match kind {
                    0 => alive(member, incarnation),
                    1 => suspect(member, incarnation, from),
                    2 => accused(member, incarnation, &[A, B, C, from]),
                    3 => dead(member, incarnation),
                    4 => reported_dead(member, incarnation, &[B, C, from]),
                    _ => left(member, incarnation),
                })
                .collect();
            let header = Header { period, ..world.header(from) };
            let _ = world.inject_bytes(to, from, &forge(&header, message, &updates));
        }
    }
}

/// The maximum number of packets that one node may send per second and per step, including probes,
/// gossip, last-chance pings and responses.
const MAX_PACKETS_PER_SECOND: usize = 120;

proptest! {
    #![proptest_config(random_cases(50, FAILURES))]

    #[test]
    fn random_inputs_keep_the_invariants_of_several_nodes(
        steps in prop::collection::vec(any_step(), 1..80),
    ) {
        let members = first(NODES);
        let mut world = cluster(exact(), &members);
        let (mut history, start) = (Vec::new(), world.now);
        let step_count = steps.len();
        for step in steps {
            apply_step(&mut world, &mut history, step);
            history.extend(world.sent());
            for &member in &members {
                let twin = world.node(member);
                prop_assert!(twin.health_score() <= 8);
                prop_assert!(twin.members().len() <= 16);
                prop_assert_eq!(twin.local().status, Status::Alive);
            }
        }
        // `run` asserts that no deadline is overdue after the timers have been handled.
        world.run(0);
        for &member in &members {
            let due = world.node(member).poll_timeout();
            prop_assert!(due.is_some_and(|due| due > world.now), "{:?} at {:?}", due, world.now);
        }
        history.extend(world.sent());
        let elapsed = world.now.saturating_duration_since(start);
        let seconds = elapsed.as_secs() as usize + 1 + step_count;
        let bound = seconds * usize::from(NODES) * MAX_PACKETS_PER_SECOND;
        prop_assert!(history.len() <= bound, "{} packets in {} s", history.len(), seconds);
    }
}
