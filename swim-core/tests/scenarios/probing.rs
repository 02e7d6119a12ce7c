//! Probes: their targets (R1), timeouts (R2), stages (R3) and results (R4, R5, R11).

use std::collections::BTreeMap;
use std::time::Duration;

use swim_protocol::wire::{Ack, Digest, DigestComparison, Introduction, Message, Nack, NackReason};
use swim_protocol::{Event, Identity, Status};

use crate::harness::*;
use crate::probe_fixtures::*;

/// Returns the probe targets by period, taken from the first ping of each probe in `sent`.
fn periods(sent: &[Sent]) -> BTreeMap<u16, Vec<u16>> {
    let mut periods: BTreeMap<u16, Vec<u16>> = BTreeMap::new();
    for sent in sent.iter().filter(|sent| sent.ping().is_some_and(|ping| ping.seq & 3 == 0)) {
        periods.entry(sent.packet().header.period).or_default().push(sent.to);
    }
    periods.values_mut().for_each(|targets| targets.sort_unstable());
    periods
}

/// Asserts that each member is probed once per period. Skips the first two and last two periods,
/// which can be incomplete.
fn assert_each_probed_once(sent: &[Sent], members: &[u16], min_periods: usize) {
    let periods = periods(sent);
    assert!(periods.len() >= min_periods + 4, "{} periods", periods.len());
    let inner = periods.iter().skip(2).take(periods.len() - 4);
    inner.for_each(|(period, targets)| assert_eq!(targets, members, "period {period}"));
}

/// R1
#[test]
fn every_member_is_probed_once_in_every_period() {
    for count in [2, 3, 7, 16] {
        let members = first(count);
        let mut world = cluster(exact(), &members);
        world.run(60_000);
        let sent = world.sent();
        assert_each_probed_once(&sent, &members, 50);
        for &member in &members {
            let pings = sent.iter().filter(|sent| sent.to == member && sent.ping().is_some());
            let times: Vec<_> = pings.map(|ping| ping.at).collect();
            let longest = times
                .windows(2)
                .map(|pair| pair[1].saturating_duration_since(pair[0]))
                .max()
                .unwrap();
            assert!(longest < Duration::from_secs(2), "{member} waited {longest:?}");
        }
    }
}

/// R1: targets must vary, or the same few members would always probe each other.
#[test]
fn no_node_always_probes_the_same_member() {
    let members = first(8);
    let mut world = cluster(exact(), &members);
    world.run(60_000);
    let sent = world.sent();
    for &member in &members {
        let mut targets: Vec<_> =
            sent.iter().filter(|s| s.from == member && s.ping().is_some()).map(|s| s.to).collect();
        targets.sort_unstable();
        targets.dedup();
        assert_eq!(targets.len(), 7, "{member} probed {targets:?} only");
    }
}

/// R1: the probe order quickly adapts to joins, leaves and crashes.
#[test]
fn the_rotation_survives_joins_leaves_and_crashes() {
    let mut members = first(9);
    let mut world = cluster(exact(), &members);
    world.run(10_000);
    world.start(10);
    world.join(10, A);
    members.push(10);
    world.run(3_000);
    world.sent();
    world.run(20_000);
    assert_each_probed_once(&world.sent(), &members, 15);

    world.act(B, |twin, now| twin.leave(now));
    members.retain(|&member| member != B);
    world.run(6_000);
    world.kill(B);
    world.sent();
    world.run(20_000);
    assert_each_probed_once(&world.sent(), &members, 15);

    world.kill(C);
    members.retain(|&member| member != C);
    // The gossip may show a node that its period is behind. It then probes randomly for 32 periods.
    world.run(40_000);
    assert_eq!(world.status(A, C), Some(Status::Dead));
    world.sent();
    world.run(20_000);
    assert_each_probed_once(&world.sent(), &members, 15);
}

/// R1: live members are still probed while only some nodes know of a crash.
#[test]
fn no_member_is_left_out_for_long_while_member_tables_differ() {
    let members = first(12);
    let mut world = cluster(exact(), &members);
    world.run(10_000);
    world.kill(F);
    world.sent();
    world.run(15_000);
    let sent = world.sent();
    for member in members.into_iter().filter(|&member| member != F) {
        let pings = sent.iter().filter(|sent| sent.to == member && sent.ping().is_some());
        assert!(pings.count() >= 10, "{member}");
        assert_eq!(world.status(member, F), Some(Status::Dead));
    }
}

/// R1
#[test]
fn a_restarted_node_adopts_the_period_of_the_others() {
    let members = first(6);
    let mut world = cluster(exact(), &members);
    world.run(30_000);
    let before = periods(&world.sent()).into_keys().max().unwrap();
    world.kill(B);
    let again = Identity::new(id(B), B);
    world.start_as(B, again);
    world.join(B, A);
    let ping = world.next(|sent| sent.from == B && sent.ping().is_some());
    let period = ping.packet().header.period;
    assert!((before..=before + 1).contains(&period), "{period} after {before}");
    world.run(6_000);
    world.sent();
    world.run(20_000);
    assert_each_probed_once(&world.sent(), &members, 15);
}

/// Creates `A` with a random seed selected by `seed`, and seven other members that ack pings.
fn world_with_seed<const TABLE: usize>(seed: u16) -> World<TABLE, 32> {
    let mut world = World::empty(exact());
    // Starting another process first changes the random seed of the next one.
    (0..seed).for_each(|_| world.start(100));
    world.kill(100);
    world.start(A);
    others(7).into_iter().for_each(|member| world.add_stub(member));
    world
}

/// Returns the first `count` ping targets of `A`, whose table holds seven other members plus
/// `more`.
fn targets_of<const TABLE: usize>(seed: u16, more: &[u16], count: usize) -> Vec<u16> {
    let mut world = world_with_seed::<TABLE>(seed);
    world.introduce(A, &others(7));
    world.introduce(A, more);
    let mut targets = Vec::new();
    while targets.len() < count {
        targets.push(world.next(|sent| sent.ping().is_some()).to);
    }
    targets
}

/// R1: a partial view holds different members than other tables, so the node cannot follow the
/// shared probe order.
#[test]
fn a_node_with_a_partial_view_probes_at_random() {
    let whole = [1, 2].map(|seed| targets_of::<8>(seed, &[], 70));
    assert_eq!(whole[0], whole[1], "by the period alone");
    let parts = [1, 2].map(|seed| targets_of::<8>(seed, &[20], 70));
    assert_ne!(parts[0], parts[1], "by chance");
    for targets in parts {
        for period in targets.chunks(7) {
            let mut period = period.to_vec();
            period.sort_unstable();
            assert_eq!(period, others(7), "each member once in seven probes");
        }
    }
}

/// Runs both worlds for `seconds`. Returns the number of periods that they have in common, and the
/// number of those in which `A` probed the same member in both.
fn count_matching_periods<const TABLE: usize>(
    worlds: &mut [World<TABLE, 32>; 2],
    seconds: u64,
) -> (usize, usize) {
    let [one, other] = worlds.each_mut().map(|world| {
        world.sent();
        world.run(seconds * 1_000);
        periods(&world.sent())
    });
    let common = || one.iter().filter_map(|(period, targets)| Some((targets, other.get(period)?)));
    (common().count(), common().filter(|(targets, others)| targets == others).count())
}

/// R1: a node probes at random only until its table has space again and is complete.
#[test]
fn a_node_follows_the_probe_order_once_its_table_is_complete() {
    let mut worlds = [1, 2].map(|seed| {
        let mut world = world_with_seed::<8>(seed);
        world.introduce(A, &others(8));
        assert_eq!(world.stats(A).table_full, 1);
        world
    });
    let (common, alike) = count_matching_periods(&mut worlds, 60);
    assert!(common > 55 && alike < 30, "by chance while it is full: {alike} of {common}");
    for world in &mut worlds {
        world.gossip(A, &[left(B, 0), left(C, 0), left(D, 0)]);
        world.run(605_000);
        assert_eq!(world.status(A, B), None, "its tombstone is gone");
    }
    let (common, alike) = count_matching_periods(&mut worlds, 60);
    assert!(common > 55 && alike == common, "by the period alone: {alike} of {common}");
}

/// Returns the probe timeout of `A` after four acks with an RTT of `rtt` milliseconds.
fn timeout_after(rtt: u64) -> u128 {
    let config = exact()
        .with_probe_interval(Duration::from_secs(60))
        .with_probe_timeout(Duration::from_millis(500));
    let mut world = alone_with(config, &[B, C, D]);
    for _ in 0..4 {
        let ping = next_probe(&mut world);
        world.gossip(A, &[]);
        world.run(rtt);
        world.inject(A, ping.to, ack(ping.ping().unwrap().seq), &[]).unwrap();
    }
    let ping = next_probe(&mut world);
    let request = world.next(|sent| sent.request().is_some());
    millis(ping.at, request.at)
}

/// R2
#[test]
fn the_timeout_slightly_exceeds_the_rtt_within_its_limits() {
    for (rtt, timeout) in [(0, 200), (80, 200), (160, 280), (800, 1_000), (8_000, 3_000)] {
        assert_eq!(timeout_after(rtt), timeout, "{rtt}");
    }
}

/// R2: an ack to the second ping is not matched with the first ping.
#[test]
fn the_rtt_is_measured_for_each_ping() {
    let mut world = alone_with(exact(), &[B, C, D]);
    let first = next_probe(&mut world);
    world.next(|sent| sent.to == first.to && sent.ping().is_some());
    world.run(160);
    let second = first.ping().unwrap().seq | 1;
    world.inject(A, first.to, ack(second), &[]).unwrap();
    let of = |member| world.node(A).rtt(id(member));
    assert_eq!(of(first.to), Some(Duration::from_millis(160)));
    assert_eq!([B, C, D].map(of), [of(first.to); 3], "all are in one subnet");
    assert_eq!(of(UNKNOWN_NODE), None);
}

/// R3
#[test]
fn each_of_three_probe_stages_uses_three_new_relays() {
    let mut world = alone_with(exact(), &others(12));
    let first = next_probe(&mut world);
    world.run(1_400);
    let number = first.ping().unwrap().seq;
    let sent = world.sent();
    let pings = sent.iter().filter(|s| s.ping().is_some_and(|ping| ping.seq & !3 == number));
    let pings: Vec<_> = pings.map(|s| (millis(first.at, s.at), s.to)).collect();
    assert_eq!(pings, [0, 200, 600, 1_000].map(|at| (at, first.to)));
    let requests: Vec<_> = sent
        .iter()
        .filter(|s| s.request().is_some_and(|request| request.seq & !3 == number))
        .collect();
    let times: Vec<_> = requests.iter().map(|s| millis(first.at, s.at)).collect();
    assert_eq!(times, [200, 200, 200, 600, 600, 600, 1_000, 1_000, 1_000]);
    let mut relays: Vec<_> = requests.iter().map(|s| s.to).collect();
    relays.sort_unstable();
    relays.dedup();
    assert_eq!(relays.len(), 9);
    assert!(!relays.contains(&first.to) && !relays.contains(&A));
    assert_eq!(world.stats(A).probes_failed, 1);
}

/// R3
#[test]
fn the_next_stage_starts_when_all_relays_have_sent_a_nack() {
    let mut world = alone_with(exact(), &others(12));
    let ping = next_probe(&mut world);
    for _ in 0..3 {
        let requests = next_stage(&mut world);
        assert_eq!(requests.len(), 3);
        assert_eq!(millis(ping.at, requests[0].at), 200);
        nack_all(&mut world, &requests);
    }
    world.run(0);
    assert_eq!(world.status(A, ping.to), Some(Status::Suspect));
    assert_eq!(millis(ping.at, world.now), 200, "a suspicion without a wait");
}

/// R3: the prober waits for a single silent relay.
#[test]
fn the_prober_waits_twice_the_timeout_for_one_silent_relay() {
    let mut world = alone_with(exact(), &others(12));
    let ping = next_probe(&mut world);
    let requests = next_stage(&mut world);
    nack_all(&mut world, &requests[..2]);
    let requests = next_stage(&mut world);
    assert_eq!(millis(ping.at, requests[0].at), 600);
    nack_all(&mut world, &requests);
    let requests = next_stage(&mut world);
    assert_eq!(millis(ping.at, requests[0].at), 1_000, "it is still silent");
}

/// R3
#[test]
fn an_ack_in_any_stage_completes_the_probe() {
    for stage in 0..=3 {
        let mut world = alone_with(exact(), &others(12));
        let ping = next_probe(&mut world);
        world.run([0, 300, 700, 1_300][stage]);
        let number = ping.ping().unwrap().seq | stage as u32;
        world.inject(A, ping.to, ack(number), &[]).unwrap();
        world.sent();
        world.run(600);
        let late = |sent: &Sent| sent.request().is_some_and(|r| r.seq & !3 == number & !3);
        assert!(!world.sent().iter().any(late), "stage {stage}");
        assert_eq!(world.stats(A).probes_acked, 1);
        assert_eq!((world.status(A, ping.to), world.events(A)), (Some(Status::Alive), vec![]));
    }
}

/// R3 from the relay's side. The relay's own timeout is 200 ms.
#[test]
fn a_relay_pings_twice_and_nacks_at_its_own_timeout_or_later() {
    for (wanted, nacks) in [(100, Some(200)), (200, Some(200)), (400, Some(400)), (0, None)] {
        let mut world = alone_with(idle(), &[B, C]);
        let start = world.now;
        world.inject(A, B, request(77, C, wanted), &[]).unwrap();
        world.run(2_000);
        let sent = world.sent();
        let pings = sent.iter().filter(|sent| sent.to == C && sent.ping().is_some());
        let times: Vec<_> = pings.map(|sent| millis(start, sent.at)).collect();
        assert_eq!(times, [0, 100]);
        let nack = sent.iter().find(|sent| sent.nack().is_some());
        assert_eq!(nack.map(|sent| millis(start, sent.at)), nacks);
        if let Some(sent) = nack {
            let nack = sent.nack().unwrap();
            assert_eq!((sent.to, nack.seq, nack.reason), (B, 77, NackReason::Timeout));
        }
    }
}

/// R3: the first and second pings share a sequence number, so an ack to either counts.
#[test]
fn a_relay_that_receives_an_ack_sends_no_second_ping() {
    let mut world = alone_with(idle(), &[B, C]);
    world.inject(A, B, request(77, C, 200), &[]).unwrap();
    let number = world.sent().pop().unwrap().ping().unwrap().seq;
    world.run(50);
    world.inject(A, C, ack(number), &[]).unwrap();
    assert_eq!(world.sent().pop().unwrap().ack().unwrap().seq, 77);
    world.run(2_000);
    assert_eq!(world.sent().len(), 0);
}

/// R4
#[test]
fn without_a_nack_no_member_is_suspected_and_local_health_gets_worse() {
    let mut world = alone_with(exact(), &others(12));
    next_probe(&mut world);
    world.run(1_400);
    let stats = world.stats(A);
    assert_eq!(
        (stats.probes_failed, stats.suspicions_withheld, stats.suspicions_raised),
        (1, 1, 0)
    );
    assert_eq!((world.node(A).health_score(), world.events(A)), (1, vec![]));
}

/// R4: until it is isolated, the node suspects no member, and its health score is capped at 8.
#[test]
fn a_node_that_receives_no_responses_suspects_no_member() {
    let config = exact().with_pause_tolerance(Duration::from_secs(200));
    let mut world = alone_with(config, &others(12));
    world.run(600_000);
    assert_eq!(world.events(A), [Event::AllProbesFailing; 2], "one every five minutes");
    assert_eq!((world.stats(A).suspected, world.node(A).health_score()), (0, 8));
}

/// R4: without relays, there can be no nacks.
#[test]
fn without_relays_the_prober_alone_can_suspect() {
    let mut world = alone_with(exact(), &[B]);
    let ping = next_probe(&mut world);
    let suspected = world.until(A, Event::MemberSuspected(id(B)));
    assert_eq!(millis(ping.at, suspected), 800, "four pings");
    assert_eq!((world.node(A).health_score(), world.stats(A).suspicions_withheld), (0, 0));
}

/// R4: each failed probe without a nack worsens local health by one point, and each successful
/// probe improves it.
#[test]
fn nacks_keep_local_health_and_acks_improve_it() {
    let mut world = alone_with(exact(), &others(12));
    let first = next_probe(&mut world);
    let requests = next_stage(&mut world);
    nack_all(&mut world, &requests[..1]);
    world.until(A, Event::MemberSuspected(id(first.to)));
    assert_eq!((world.stats(A).probes_failed, world.node(A).health_score()), (1, 0));

    let mut world = alone_with(exact(), &others(12));
    next_probe(&mut world);
    world.run(1_400);
    assert_eq!(world.node(A).health_score(), 1);
    others(12).into_iter().for_each(|member| world.add_stub(member));
    next_probe(&mut world);
    world.run(0);
    assert_eq!(world.node(A).health_score(), 0);
}

/// R5
#[test]
fn the_first_three_nacks_count_as_accusers() {
    for nacks in 1..=9 {
        let mut world = alone_with(exact(), &others(12));
        let ping = next_probe(&mut world);
        let mut accusers = vec![A];
        for _ in 0..3 {
            let requests = next_stage(&mut world);
            let wanted = (nacks + 1 - accusers.len()).min(requests.len());
            nack_all(&mut world, &requests[..wanted]);
            accusers.extend(requests[..wanted].iter().map(|request| request.to));
        }
        world.until(A, Event::MemberSuspected(id(ping.to)));
        accusers.truncate(4);
        let told = world.poll_gossip(A);
        let accusation = told.about(ping.to).expect("the accusation");
        assert_eq!(accusation.state.status, Status::Suspect);
        assert_eq!(accusation.state.accusers, accusers_of(&accusers), "{nacks} nacks");
    }
}

/// R5 with R3 and R6. With real relays, each stage takes 200 ms: two stages with relays and one
/// without.
#[test]
fn a_crash_is_declared_one_minimum_suspicion_after_the_failed_probe() {
    let mut world = cluster(exact(), &first(6));
    world.run(10_000);
    world.kill(F);
    let ping = world.next(|sent| sent.to == F && sent.ping().is_some());
    let (prober, start) = (ping.from, ping.at);
    let suspected = world.until(prober, Event::MemberSuspected(id(F)));
    assert_eq!(millis(start, suspected), 200 + 200 + 200 + 200);
    let died = world.until(prober, Event::MemberDead(id(F)));
    assert_eq!(millis(suspected, died), 2_500);
    world.run(1_000);
    for member in first(5) {
        assert_eq!(world.status(member, F), Some(Status::Dead), "{member}");
    }
}

/// Starts a probe by `A` whose target's port is unreachable. Returns the target and the ping
/// requests that are immediately sent to relays.
fn unreachable_probe(world: &mut World) -> (u16, Vec<Sent>) {
    let ping = next_probe(world);
    world.unreachable(A, ping.to);
    let requests = next_stage(world);
    assert_eq!(requests[0].at, ping.at, "relays are asked at once");
    (ping.to, requests)
}

/// R11: relays whose processes have also exited cannot confirm the death.
#[test]
fn members_that_exit_together_are_dead_at_once() {
    let mut world = alone_with(exact(), &[B, C, D]);
    let (target, requests) = unreachable_probe(&mut world);
    world.unreachable(A, target);
    assert_eq!(world.status(A, target), Some(Status::Alive), "the relays may reach it");
    let relays: Vec<_> = requests.iter().map(|request| request.to).collect();
    assert_eq!(relays.len(), 2);
    relays.iter().for_each(|&relay| world.unreachable(A, relay));
    assert_eq!(world.status(A, target), Some(Status::Dead));
    for _ in 0..100 {
        world.run(10);
        world.sent().iter().for_each(|sent| world.unreachable(A, sent.to));
    }
    for relay in relays {
        assert_eq!(world.status(A, relay), Some(Status::Dead), "{relay}, after a second");
    }
}

/// R11: a firewall may reject only the packets of this node.
#[test]
fn several_errors_for_the_first_ping_do_not_replace_the_relays() {
    let mut world = alone_with(exact(), &[B, C, D]);
    let ping = next_probe(&mut world);
    world.unreachable(A, ping.to);
    world.unreachable(A, ping.to);
    world.run(10);
    assert_eq!(world.status(A, ping.to), Some(Status::Alive));
}

fn nack_port_unreachable(world: &mut World, request: &Sent) {
    world.inject(A, request.to, port_unreachable(request.request().unwrap().seq), &[]).unwrap();
}

/// R11
#[test]
fn a_member_whose_port_is_unreachable_for_three_nodes_is_dead_at_once() {
    let mut world = alone_with(exact(), &others(12));
    let (target, requests) = unreachable_probe(&mut world);
    nack_port_unreachable(&mut world, &requests[0]);
    nack_port_unreachable(&mut world, &requests[1]);
    assert_eq!(world.status(A, target), Some(Status::Alive), "the second ping is on its way");
    world.unreachable(A, target);
    assert_eq!(world.events(A), [Event::MemberDead(id(target))]);
    let told = world.poll_gossip(A);
    let verdict = told.about(target).expect("the verdict");
    let judges = accusers_of(&[A, requests[0].to, requests[1].to]);
    assert_eq!((verdict.state.status, verdict.state.accusers), (Status::Dead, judges));
    assert_eq!((world.stats(A).deaths_declared, world.stats(A).port_unreachable_received), (1, 2));
}

/// Such a nack is about a ping that the relay has received itself, not about the target's host.
#[test]
fn a_nack_for_a_wrong_target_does_not_count_as_port_unreachable() {
    let mut world = alone_with(exact(), &others(12));
    let (target, requests) = unreachable_probe(&mut world);
    for request in &requests {
        let nack = Nack { seq: request.request().unwrap().seq, reason: NackReason::WrongTarget };
        world.inject(A, request.to, Some(Message::Nack(nack)), &[]).unwrap();
    }
    world.unreachable(A, target);
    assert_eq!(world.status(A, target), Some(Status::Alive));
}

/// R11: the port of a restarting process is briefly unreachable, so one message at the prober is
/// not enough, whatever the relays report.
#[test]
fn one_port_unreachable_message_causes_no_death() {
    let mut world = alone_with(exact(), &others(12));
    let (target, requests) = unreachable_probe(&mut world);
    requests.iter().for_each(|request| nack_port_unreachable(&mut world, request));
    assert_eq!(world.status(A, target), Some(Status::Alive));
    let requests = next_stage(&mut world);
    let number = requests[0].request().unwrap().seq;
    world.inject(A, target, ack(number), &[]).unwrap();
    world.run(500);
    assert_eq!((world.status(A, target), world.stats(A).suspected), (Some(Status::Alive), 0));
}

/// R11: reports from the prober alone, or from the prober and one relay, are not enough.
#[test]
fn a_member_whose_port_is_unreachable_for_two_nodes_is_not_dead_at_once() {
    for agreeing in [0, 1] {
        let mut world = alone_with(exact(), &others(12));
        let (target, requests) = unreachable_probe(&mut world);
        (0..5).for_each(|_| world.unreachable(A, target));
        requests[..agreeing].iter().for_each(|request| nack_port_unreachable(&mut world, request));
        nack_all(&mut world, &requests[agreeing..]);
        world.run(900);
        assert_ne!(world.status(A, target), Some(Status::Dead), "{agreeing} agree");
        assert_eq!(world.stats(A).deaths_declared, 0);
    }
}

/// R11: reports from relays alone are not enough.
#[test]
fn port_unreachable_reports_from_relays_count_only_if_the_prober_got_one_too() {
    let mut world = alone_with(exact(), &others(12));
    let ping = next_probe(&mut world);
    for _ in 0..3 {
        let requests = next_stage(&mut world);
        requests.iter().for_each(|request| nack_port_unreachable(&mut world, request));
    }
    world.run(0);
    assert_eq!(world.status(A, ping.to), Some(Status::Suspect));
    assert_eq!(world.stats(A).deaths_declared, 0);
}

/// R11 from the relay's side.
#[test]
fn a_relay_forwards_port_unreachable_at_once() {
    let mut world = alone_with(idle(), &[B, C, D]);
    world.inject(A, B, request(77, C, 200), &[]).unwrap();
    world.inject(A, D, request(78, C, 200), &[]).unwrap();
    world.sent();
    world.unreachable(A, C);
    let nacks: Vec<_> = world.sent().iter().map(|s| (s.to, s.nack().unwrap())).collect();
    assert_eq!(nacks.len(), 2);
    for (asker, number) in [(B, 77), (D, 78)] {
        assert!(nacks.iter().any(|(to, nack)| {
            (*to, nack.seq, nack.reason) == (asker, number, NackReason::PortUnreachable)
        }));
    }
    world.run(2_000);
    assert_eq!(world.sent().len(), 0, "no second ping and no second nack");
    assert_eq!(
        (world.stats(A).port_unreachable_received, world.status(A, C)),
        (1, Some(Status::Alive))
    );
}

/// R11 in a cluster: the death is declared without delay after the first probe, and the other
/// members accept it.
#[test]
fn a_dead_process_on_a_live_host_is_detected_at_once() {
    for count in [2, 3, 4, 8] {
        let mut world = cluster(exact(), &first(count));
        world.run(10_000);
        first(count).into_iter().for_each(|member| drop(world.events(member)));
        world.kill(B);
        world.close_port(B);
        let ping = world.next(|sent| sent.to == B && sent.ping().is_some());
        let died = world.until(ping.from, Event::MemberDead(id(B)));
        assert_eq!(millis(ping.at, died), 0, "{count} members");
        world.run(1_000);
        for member in first(count).into_iter().filter(|&member| member != B) {
            assert_eq!(world.events(member), [Event::MemberDead(id(B))], "to {member} of {count}");
        }
    }
}

/// R11: a process that restarts before the next probe stays alive.
#[test]
fn a_process_that_restarts_between_two_probes_is_not_declared_dead() {
    let mut world = cluster(exact(), &first(4));
    world.run(10_000);
    world.kill(B);
    world.close_port(B);
    let again = Identity::new(id(B), B);
    let ping = world.next(|sent| sent.to == B && sent.ping().is_some());
    world.intercept();
    world.unreachable(ping.from, B);
    world.start_as(B, again);
    world.join(B, A);
    world.run(5_000);
    for member in [A, C, D] {
        assert_eq!(world.known(member, B), Some((Status::Alive, 1)));
        assert_eq!(world.stats(member).died, 0);
    }
}

#[test]
fn the_packets_that_an_ack_triggers_do_not_go_to_its_spoofed_source() {
    const VICTIM: u16 = 70;
    let mut world = alone_with(exact(), &[B]);
    let seq = world.next(|it| it.ping().is_some()).ping().unwrap().seq;
    let digest = Digest { members: 100, fingerprint: 1 };
    let digest_result = DigestComparison::Differs { digest, cookie: 1 };
    let ack = Ack { seq, introduction: Introduction::UnknownSender, digest_result };
    world.intercept();
    world.inject_bytes(A, VICTIM, &forge(&world.header(B), Some(Message::Ack(ack)), &[])).unwrap();
    let sent = world.intercept();
    assert!(!sent.is_empty() && sent.iter().all(|it| it.to == B), "{sent:?}");
}
