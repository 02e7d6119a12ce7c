//! Direct and indirect probes, and the ICMP errors that shorten them.

use std::collections::BTreeSet;
use std::iter::from_fn;
use std::net::{Ipv6Addr, SocketAddr, SocketAddrV6};
use std::time::Duration;

use swim_protocol::internals::MAX_RELAYS;
use swim_protocol::storage::Fixed;
use swim_protocol::wire::{
    Ack, Digest, DigestComparison, Introduction, KnownTargetState, Message, Nack, NackReason, Ping,
};
use swim_protocol::{Capabilities, Config, DeathCause, Event, Identity, Instant, Node, Status};

use crate::harness::probes::*;
use crate::harness::*;

// Probes: the rotation, ack timeouts, stages, the witness rule and closed ports.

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
    assert_eq!((world.node(A).health_score(), world.stats(A).probes_unwitnessed), (0, 0));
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

/// Relays whose processes have also exited cannot confirm the closed port.
#[test]
fn members_that_exit_together_are_suspected_at_once() {
    let mut world = alone_with(exact(), &[B, C, D]);
    [B, C, D].into_iter().for_each(|member| world.close_port(member));
    let ping = world.next(|sent| sent.ping().is_some());
    world.run(0);
    assert_eq!(world.status(A, ping.to), Some(Status::Suspect));
    world.run(2_000);
    assert_eq!([B, C, D].map(|it| world.status(A, it)), [Some(Status::Suspect); 3]);
    for member in [B, C, D] {
        world.until(A, death(member, DeathCause::Exit));
    }
    assert!(!world.events(A).contains(&Event::Isolated));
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
fn a_port_that_three_nodes_find_closed_makes_a_suspect_at_once() {
    let mut world = alone_with(exact(), &others(12));
    let (target, requests) = unreachable_probe(&mut world);
    nack_port_unreachable(&mut world, &requests[0]);
    world.run(0);
    assert_eq!(world.status(A, target), Some(Status::Alive), "two witnesses");
    nack_port_unreachable(&mut world, &requests[1]);
    world.run(0);
    assert_eq!(world.events(A), [Event::MemberSuspected(id(target))]);
    let told = world.poll_gossip(A);
    let accusers = with_closed_port(&[A, requests[0].to, requests[1].to]);
    assert_eq!(told.about(target).expect("the suspicion").state.accusers, accusers);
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

/// A firewall sends the same error as the host of a process that has exited.
#[test]
fn a_member_whose_port_is_closed_for_its_tolerance_is_not_declared_dead() {
    for count in [2, 3, 8] {
        let mut world = cluster(exact(), &first(count));
        world.run(10_000);
        // The worst case: the rejection starts with a probe.
        world.close_port(B);
        world.next(|sent| sent.to == B && sent.ping().is_some());
        world.pause(B, TOLERANCE.as_millis() as u64);
        assert_eq!(world.status(A, B), Some(Status::Suspect), "{count} members");
        world.run(20_000);
        for member in first(count) {
            assert_eq!(
                (world.status(member, B), world.stats(member).died),
                (Some(Status::Alive), 0)
            );
        }
    }
}

/// Receivers would believe a marked suspicion without waiting for their own pings.
#[test]
fn a_port_that_only_two_nodes_find_closed_is_not_marked() {
    for agreeing in [0, 1] {
        let mut world = alone_with(exact(), &others(12));
        let (target, requests) = unreachable_probe(&mut world);
        (0..5).for_each(|_| world.unreachable(A, target));
        requests[..agreeing].iter().for_each(|request| nack_port_unreachable(&mut world, request));
        nack_all(&mut world, &requests[agreeing..]);
        world.until(A, Event::MemberSuspected(id(target)));
        let accusers = world.poll_gossip(A).about(target).expect("the suspicion").state.accusers;
        assert_ne!(accusers.union(&with_closed_port(&[])), accusers, "{agreeing} agree");
    }
}

/// The prober's driver may not read ICMP errors, or their rate limit may be used up.
#[test]
fn three_relays_that_find_the_port_closed_suffice() {
    let mut world = alone_with(exact(), &others(12));
    let ping = next_probe(&mut world);
    next_stage(&mut world).iter().for_each(|request| nack_port_unreachable(&mut world, request));
    world.run(0);
    assert_eq!(world.status(A, ping.to), Some(Status::Suspect));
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

#[test]
fn a_killed_process_is_suspected_at_once_and_dead_after_its_tolerance() {
    for count in [2, 3, 4, 8] {
        let mut world = cluster(exact(), &first(count));
        world.run(10_000);
        first(count).into_iter().for_each(|member| drop(world.events(member)));
        world.kill(B);
        world.close_port(B);
        let ping = world.next(|sent| sent.to == B && sent.ping().is_some());
        let survivors = || first(count).into_iter().filter(|&member| member != B);
        world.run(0);
        for member in survivors() {
            assert_eq!(
                world.events(member),
                [Event::MemberSuspected(id(B))],
                "{member} of {count}"
            );
        }
        let died = world.until_dead(ping.from, B);
        assert_eq!(millis(ping.at, died), TOLERANCE.as_millis() + 2 * 200, "{count} members");
        world.run(1_000);
        for member in survivors() {
            assert_eq!(world.events(member), [death(B, DeathCause::Exit)], "{member} of {count}");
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

// Pings, acks and indirect probes (ping-req): what they carry, and which acks count.

/// memberlist: HandlePing_WrongNode.
#[test]
fn a_ping_for_another_target_is_not_acked() {
    let mut world = alone_with(passive(), &[B]);
    world.inject(A, B, ping(7, C), &[]).unwrap();
    world.run(2_000);
    assert!(world.sent().iter().all(|sent| sent.ack().is_none() && sent.nack().is_none()));
    assert_eq!(world.stats(A).pings_misdirected, 1);
}

/// memberlist: HandleIndirectPing.
#[test]
fn a_relay_asked_about_itself_acks_with_the_request_seq() {
    let mut world = alone_with(passive(), &[B]);
    world.inject(A, B, request(77, A, 400), &[]).unwrap();
    let sent = world.sent();
    assert_eq!(sent.len(), 1);
    assert_eq!((sent[0].to, sent[0].ack().unwrap().seq), (B, 77));
    world.run(2_000);
    assert!(world.sent().is_empty(), "and with no nack");
}

/// A node notifies a suspect in an ack, even without a ping to it.
#[test]
fn an_ack_notifies_a_suspected_prober() {
    let mut world = cluster(quiet().with_gossip_interval(Duration::ZERO), &[A, B]);
    world.gossip(B, &[suspect(A, 0, C)]);
    while !world.poll_gossip(B).updates().is_empty() {}
    let ping = forge_padded(&world.header(A), ping(9, B));
    world.inject_bytes(B, A, &ping).unwrap();
    world.run(0);
    assert_eq!(world.node(A).incarnation(), 1);
}

/// Fills all relay slots with requests for `C`. They come from three members, because each
/// requester has a limit.
fn fill_relay_slots(world: &mut World) {
    for number in 0..MAX_RELAYS as u32 {
        let from = [B, D, E][number as usize % 3];
        world.inject(A, from, request(number, C, 400), &[]).unwrap();
    }
}

/// A nack counts against the target, so a relay must not send one without having pinged it.
#[test]
fn an_overloaded_relay_does_not_respond() {
    let mut world = alone_with(passive(), &[B, C, D, E, F]);
    fill_relay_slots(&mut world);
    assert!(world.sent().iter().all(|sent| sent.to == C && sent.ping().is_some()));
    world.inject(A, F, request(99, C, 400), &[]).unwrap();
    assert!(world.sent().is_empty());
    assert_eq!(world.stats(A).relays_rejected, 1);
    world.run(400);
    let nacks: Vec<_> = world.sent().iter().filter_map(Sent::nack).collect();
    assert_eq!(nacks.len(), MAX_RELAYS);
    assert!(nacks.iter().all(|nack| nack.seq != 99));
}

#[test]
fn relay_slots_expire() {
    let config = passive().with_probe_interval(Duration::from_secs(1));
    let mut world = alone_with(config, &[B, C, D, E]);
    fill_relay_slots(&mut world);
    world.run(1_000);
    world.inject(A, B, request(99, C, 400), &[]).unwrap();
    assert_eq!(world.stats(A).relays_rejected, 0);
}

#[test]
fn a_probe_ends_without_a_result_when_its_target_left() {
    let mut world = alone_with(quiet(), &[B]);
    world.next(|sent| sent.ping().is_some());
    world.gossip(A, &[left(B, 0)]);
    world.run(5_000);
    assert_eq!((world.stats(A).probes_failed, world.node(A).health_score()), (0, 0));
    assert_eq!(world.status(A, B), Some(Status::Left));
}

#[test]
fn a_prober_unknown_to_its_target_introduces_itself() {
    let mut world = world(quiet());
    world.start(A);
    world.start(B);
    let words = world.node(B).local();
    let info = swim_protocol::NodeInfo::new(words.incarnation, B);
    world
        .inject(A, UNKNOWN_NODE, last_page(0), &[swim_protocol::wire::Update::alive(id(B), info)])
        .unwrap();
    world.next(|sent| sent.from == A && sent.ping().is_some());
    let reply = world.next(|sent| sent.from == B);
    assert_eq!(reply.ack().unwrap().introduction, Introduction::UnknownSender);
    world.run(0);
    assert_eq!(world.status(B, A), Some(Status::Alive));
}

#[test]
fn a_ping_with_a_higher_incarnation_makes_its_target_catch_up() {
    let mut world = alone_with(passive(), &[B]);
    let known_state = Some(KnownTargetState { incarnation: at(41), status: Status::Alive });
    let ping = Message::Ping(Ping { seq: 1, target: id(A), known_state, digest: None });
    // Without encryption, the ack is no larger than the ping.
    world.inject(A, B, Some(ping), &[alive(C, 0), alive(D, 0)]).unwrap();
    assert_eq!(world.node(A).incarnation(), 42);
    assert_eq!(world.sent()[0].about(A).unwrap().state.incarnation, at(42));
}

// Closed ports in clusters where only some members can read ICMP port unreachable messages.

/// Creates members that know each other. Only `readers` announce the ICMP capability.
fn mixed(config: Config, readers: &[u16], others: &[u16]) -> World {
    let mut world = world(config);
    for &member in readers {
        let identity = Identity::new(id(member), member);
        world.start_as(member, identity.with_capabilities(Capabilities::ICMP));
    }
    for &member in others {
        world.start(member);
    }
    world.fill_tables(&[readers, others].concat());
    world
}

/// Kills `victim`. Its host responds with port unreachable to packets from `readers`.
fn kill(world: &mut World, victim: u16, readers: &'static [u16]) {
    world.kill(victim);
    world.close_port(victim);
    world.lose(move |sent| sent.to == victim && !readers.contains(&sent.from));
}

/// Whichever member probes first, the kill is noticed within one probe timeout of its ping.
#[test]
#[ignore = "slow"]
fn two_members_that_read_errors_suffice_among_others_that_do_not() {
    for others in [&[D][..], &[D, E, F, 7, 8, 9, 10, 11]] {
        for start in (10_000..20_000).step_by(500) {
            let mut world = mixed(quiet(), &[A, B, C], others);
            world.run(start);
            kill(&mut world, C, &[A, B]);
            // In the larger cluster, a member that cannot read ICMP errors may pick no relay that
            // can.
            let ping = world.next(|sent| {
                let counts = others.len() == 1 || [A, B].contains(&sent.from);
                counts && sent.to == C && sent.ping().is_some()
            });
            world.run(world.config.probe_timeout.as_millis() as u64);
            let is_known =
                [A, B].iter().any(|&node| world.status(node, C) == Some(Status::Suspect));
            assert!(is_known, "{start} ms, {} others, probed by {}", others.len(), ping.from);
            for node in [A, B, D] {
                let known_at = world.until(node, Event::MemberSuspected(id(C)));
                assert!(
                    known_at.saturating_duration_since(ping.at).as_millis() < 2_000,
                    "{start} ms, at {node}"
                );
            }
        }
    }
}

#[test]
fn a_node_that_distrusts_errors_does_not_announce_that_it_reads_them() {
    let world = mixed(quiet().with_distrust_icmp(true), &[A], &[]);
    assert!(!world.node(A).local().capabilities.contains(Capabilities::ICMP));
}

#[test]
fn only_a_node_that_reads_errors_pings_the_host_of_a_silent_member() {
    let address = |host| SocketAddr::from(([10, 0, 0, host], 7_946));
    for (capabilities, is_expected) in [(Capabilities::NONE, false), (Capabilities::ICMP, true)] {
        let start = |host: u8| {
            let identity = Identity::new(id(host.into()), address(host));
            let (identity, table) =
                (identity.with_capabilities(capabilities), Fixed::<4, 0>::new());
            Node::new(identity, Config::lan(), table, host.into(), Instant::ZERO).unwrap()
        };
        let (mut node, mut peer, mut buffer) = (start(1), start(2), [0; 1_400]);
        peer.add_seed(address(1), Instant::ZERO).unwrap();
        peer.handle_timeout(Instant::ZERO);
        let join = peer.poll_transmit(Instant::ZERO, &mut buffer).unwrap();
        node.handle_datagram(address(2), &mut buffer[..join.len], Instant::ZERO).unwrap();

        let mut ports = BTreeSet::new();
        for now in (0..100).map(|step| Instant::from_millis(step * 100)) {
            node.handle_timeout(now);
            ports.extend(from_fn(|| node.poll_transmit(now, &mut buffer)).map(|it| it.to.port()));
        }
        assert_eq!((ports.contains(&7_946), ports.contains(&9)), (true, is_expected));
    }
}

/// The operating system reports a link-local address with its scope ID, which no record has.
#[test]
fn an_error_for_a_link_local_address_counts_with_any_scope_id() {
    let address = |host, port, scope_id| {
        let ip = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, host);
        SocketAddr::from(SocketAddrV6::new(ip, port, 0, scope_id))
    };
    for (closed_port, is_paused) in [(7_946, false), (9, true)] {
        let start = |host: u16| {
            let identity = Identity::new(id(host), address(host, 7_946, 3));
            let identity = identity.with_capabilities(Capabilities::ICMP);
            Node::new(identity, Config::lan(), Fixed::<4, 0>::new(), host.into(), Instant::ZERO)
                .unwrap()
        };
        let (mut node, mut peer, mut buffer) = (start(A), start(B), [0; 1_400]);
        peer.add_seed(address(A, 7_946, 3), Instant::ZERO).unwrap();
        peer.handle_timeout(Instant::ZERO);
        let join = peer.poll_transmit(Instant::ZERO, &mut buffer).unwrap();
        node.handle_datagram(address(B, 7_946, 3), &mut buffer[..join.len], Instant::ZERO).unwrap();

        let mut events = Vec::new();
        for now in (0..90).map(|step| Instant::from_millis(step * 100)) {
            node.handle_timeout(now);
            while let Some(sent) = node.poll_transmit(now, &mut buffer) {
                if sent.to.port() == closed_port {
                    let quote = Some(&buffer[..sent.len]);
                    let _ = node.handle_port_unreachable(address(B, closed_port, 3), quote, now);
                }
            }
            events.extend(from_fn(|| node.poll_event()));
        }
        assert_eq!(node.member(id(B)).unwrap().paused, is_paused);
        let exit = Event::MemberDead { id: id(B), cause: DeathCause::Exit };
        assert_eq!(events.contains(&exit), !is_paused);
    }
}
