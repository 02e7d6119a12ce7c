//! Probes: the rotation, ack timeouts, stages, the witness rule and exit detection.

use std::time::Duration;

use swim_protocol::wire::{Ack, Digest, DigestComparison, Introduction, Message, Nack, NackReason};
use swim_protocol::{DeathCause, Event, Identity, Status};

use crate::harness::*;
use crate::probe_fixtures::*;

/// Targets must vary, or the same few members would always probe each other.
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

/// Live members are still probed while only some nodes know of a crash.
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

/// A node probes at random only until its table has space again and is complete.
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

/// An ack to the second ping is not matched with the first ping.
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

/// The prober waits for a single silent relay.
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

/// The first and second pings share a sequence number, so an ack to either counts.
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

/// Without relays, there can be no nacks.
#[test]
fn without_relays_the_prober_alone_can_suspect() {
    let mut world = alone_with(exact(), &[B]);
    let ping = next_probe(&mut world);
    let suspected = world.until(A, Event::MemberSuspected(id(B)));
    assert_eq!(millis(ping.at, suspected), 800, "four pings");
    assert_eq!((world.node(A).health_score(), world.stats(A).suspicions_withheld), (0, 0));
}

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

/// With real relays, each stage takes 200 ms: two stages with relays and one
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
    let died = world.until_dead(prober, F);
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

/// Relays whose processes have also exited cannot confirm the death.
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

/// A firewall may reject only the packets of this node.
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

#[test]
fn a_member_whose_port_is_unreachable_for_three_nodes_is_dead_at_once() {
    let mut world = alone_with(exact(), &others(12));
    let (target, requests) = unreachable_probe(&mut world);
    nack_port_unreachable(&mut world, &requests[0]);
    nack_port_unreachable(&mut world, &requests[1]);
    assert_eq!(world.status(A, target), Some(Status::Alive), "the second ping is on its way");
    world.unreachable(A, target);
    assert_eq!(world.events(A), [death(target, DeathCause::Exit)]);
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

/// The port of a restarting process is briefly unreachable, so one message at the prober is not
/// enough, whatever the relays report.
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

/// Reports from the prober alone, or from the prober and one relay, are not enough.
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

/// Reports from relays alone are not enough.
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

/// The death is declared without delay after the first probe, and the other members accept it.
#[test]
fn a_dead_process_on_a_live_host_is_detected_at_once() {
    for count in [2, 3, 4, 8] {
        let mut world = cluster(exact(), &first(count));
        world.run(10_000);
        first(count).into_iter().for_each(|member| drop(world.events(member)));
        world.kill(B);
        world.close_port(B);
        let ping = world.next(|sent| sent.to == B && sent.ping().is_some());
        let died = world.until_dead(ping.from, B);
        assert_eq!(millis(ping.at, died), 0, "{count} members");
        world.run(1_000);
        for member in first(count).into_iter().filter(|&member| member != B) {
            assert_eq!(
                world.events(member),
                [death(B, DeathCause::Exit)],
                "to {member} of {count}"
            );
        }
    }
}

/// A process that restarts before the next probe stays alive.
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
        assert_eq!(world.status(member, B), Some(Status::Alive));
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

/// The requester may be the target's successor, which would give up its ID for an ack.
#[test]
fn a_relay_forwards_the_leave_of_its_target_instead_of_the_ack() {
    let mut world = alone_with(passive(), &[B, C]);
    world.inject(A, B, request(77, C, 200), &[]).unwrap();
    let ping = world.sent().iter().find_map(Sent::ping).unwrap();
    world.inject(A, C, ack(ping.seq), &[left(C, 0)]).unwrap();
    let sent = world.sent();
    assert!(sent.iter().all(|sent| sent.ack().is_none()));
    assert!(sent.iter().any(|sent| sent.to == B && sent.updates() == [left(C, 0)]));
}
