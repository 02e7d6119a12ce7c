//! Suspicions: their timeout, direct notification, last-chance pings and death reports.

use std::time::Duration;

use swim_protocol::AnnouncementOutcome::Unacknowledged;
use swim_protocol::wire::{KnownTargetState, Message, Nack, NackReason};
use swim_protocol::{Accuser, DeathCause, Event, Status};

use crate::harness::probes::*;
use crate::harness::*;

/// The minimum suspicion timeout with the test configuration. All times are in milliseconds.
const MIN_TIMEOUT: u128 = 2_500;
/// The extra time that non-accusers wait in a cluster of six: three gossip ticks.
const ACCUSER_LEAD: u128 = 600;
/// The time from the first last-chance ping to the death: nine intervals plus the probe timeout.
const LAST_CHANCE: u128 = 9 * PING_INTERVAL + 200;
/// The interval between two last-chance pings.
const PING_INTERVAL: u128 = 105;
/// The suspicion timeout for a process whose host still responds.
const PAUSED_TIMEOUT: u128 = 10_000;

#[test]
fn a_node_that_is_not_an_accuser_waits_longer() {
    for accusers in [&[C][..], &[C, D], &[C, D, E, F]] {
        let mut judge = accusers.to_vec();
        judge[0] = A;
        let (first, later) = (
            suspicion_duration(&mut six_members(), &judge),
            suspicion_duration(&mut six_members(), accusers),
        );
        assert_eq!(later, first + ACCUSER_LEAD);
    }
}

/// The extra time allows for gossip, so it grows with the logarithm of the cluster size.
#[test]
fn the_lead_of_the_accusers_grows_with_the_cluster() {
    for (members, lead) in [(5, 600), (7, 600), (8, 800), (15, 800), (16, 1_000)] {
        let mut world = alone_with(idle(), &others(members - 1));
        assert_eq!(suspicion_duration(&mut world, &[C, D, E, F]), MIN_TIMEOUT + lead, "{members}");
    }
}

/// The member gets its last-chance pings, even if the shortened timeout has already expired.
#[test]
fn late_accusers_do_not_replace_the_last_chance() {
    let mut world = six_members();
    world.gossip(A, &[suspect(B, 0, C)]);
    world.run(5_000);
    let told = world.now;
    world.sent();
    world.gossip(A, &[accused(B, 0, &[D, E, F])]);
    let died = world.until_dead(A, B);
    assert_eq!(millis(told, died), LAST_CHANCE);
    assert_eq!(world.stats(A).last_chance_pings, 10);
}

#[test]
fn new_accusers_do_not_disturb_a_last_chance_in_progress() {
    let mut world = six_members();
    let start = world.now;
    world.gossip(A, &[accused(B, 0, &[A, C])]);
    world.until(A, Event::MemberSuspected(id(B)));
    world.sent();
    next_last_chance(&mut world, B);
    world.gossip(A, &[suspect(B, 0, D)]);
    world.run(500);
    world.gossip(A, &[suspect(B, 0, E)]);
    let died = world.until_dead(A, B);
    assert_eq!(millis(start, died), MIN_TIMEOUT * 40 / 16);
    assert_eq!(world.stats(A).last_chance_pings, 10);
}

/// Only the four smallest accusers are stored, so the local node may not be among them.
#[test]
fn an_accuser_that_is_not_stored_still_waits_the_shorter_time() {
    let least = first(13).into_iter().map(|member| Accuser::from(id(member))).min().unwrap();
    let is_smaller = |&member: &u16| Accuser::from(id(member)) < least;
    let smaller: Vec<u16> = (100..).filter(is_smaller).take(4).collect();
    let mut world = alone_with(idle(), &others(12));
    let target = next_probe(&mut world).to;
    let requests = next_stage(&mut world);
    nack_all(&mut world, &requests[..1]);
    let suspected = world.until(A, Event::MemberSuspected(id(target)));
    world.gossip(A, &[accused(target, 0, &smaller)]);
    let kept = world.poll_gossip(A).about(target).expect("the accusation").state.accusers;
    assert_eq!(kept, accusers_of(&smaller));
    world.sent();
    let died = world.until_dead(A, target);
    assert_eq!(millis(suspected, died), MIN_TIMEOUT);

    let mut world = alone_with(idle(), &others(12));
    assert_eq!(suspicion_duration(&mut world, &smaller), MIN_TIMEOUT + 800, "not an accuser");
}

#[test]
fn a_suspicion_at_a_later_incarnation_starts_anew() {
    let mut world = six_members();
    world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
    world.run(2_000);
    let start = world.now;
    world.gossip(A, &[accused(B, 1, &[A, C, D, E])]);
    assert_eq!(millis(start, world.until_dead(A, B)), MIN_TIMEOUT);
}

/// A high RTT raises the minimum by three times the amount by which the probe timeout exceeds its
/// own minimum.
#[test]
fn a_high_rtt_lengthens_every_suspicion() {
    let config = idle().with_probe_timeout(Duration::from_millis(500));
    let mut world = alone_with(config, &others(5));
    assert_eq!(suspicion_duration(&mut world, &[A, C, D, E]), MIN_TIMEOUT + 3 * 300);
}

/// The last-chance pings are scheduled with the ack timeout of an unmeasured network, and take
/// less time once the first ack has lowered it.
#[test]
fn a_falling_ack_timeout_does_not_shorten_the_tolerance() {
    let config = idle()
        .with_probe_timeout(Duration::from_millis(500))
        .with_pause_tolerance(Duration::from_secs(15));
    let first_probe = next_probe(&mut alone_with(config, &others(7)));
    let suspect = if first_probe.to == B { F } else { B };

    let mut world = alone_with(config, &others(7));
    world.run((first_probe.at - world.now).as_millis() as u64 - 1_000);
    let start = world.now;
    world.gossip(A, &[accused(suspect, 0, &[A, C, D, E])]);
    world.until(A, Event::MemberSuspected(id(suspect)));
    world.sent();
    let probe = next_probe(&mut world);
    world.inject(A, probe.to, ack(probe.ping().unwrap().seq), &[]).unwrap();
    let waited = world.until_dead(A, suspect) - start;
    assert!(waited >= config.pause_tolerance, "dead after {waited:?}");
}

#[test]
fn a_suspected_member_is_notified_directly() {
    let mut world = alone_with(exact(), &others(12));
    let ping = next_probe(&mut world);
    let requests = next_stage(&mut world);
    nack_all(&mut world, &requests[..1]);
    world.sent();
    let suspected = world.until(A, Event::MemberSuspected(id(ping.to)));
    let told = world.sent();
    let told = told.iter().find(|sent| sent.to == ping.to && sent.is_gossip());
    let told = told.expect("a packet to the accused");
    let accusation = told.about(ping.to).expect("the accusation");
    assert_eq!((told.at, accusation.state.status), (suspected, Status::Suspect));
    assert_eq!(accusation.state.accusers, accusers_of(&[A, requests[0].to]));
}

#[test]
fn a_ping_to_a_suspect_carries_the_suspicion() {
    let mut world = six_members();
    world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
    let ping = next_last_chance(&mut world, B).ping().unwrap();
    assert_eq!(
        ping.known_state,
        Some(KnownTargetState { incarnation: at(0), status: Status::Suspect })
    );
}

/// The ack refutes the suspicion carried by the ping, and each accuser receives its own packet.
#[test]
fn the_refutation_goes_to_the_prober_and_to_the_accusers() {
    let mut world = six_members();
    world.inject(A, B, ping(9, A), &[accused(A, 0, &[C, D, 77])]).unwrap();
    let sent = world.sent();
    let ack = sent.iter().find(|sent| sent.ack().is_some()).expect("an ack");
    for to in [B, C, D] {
        let refutation = sent.iter().find(|sent| sent.to == to).expect("a refutation");
        let words = refutation.about(A).expect("words of its own");
        assert_eq!((words.state.status, words.state.incarnation), (Status::Alive, at(1)));
    }
    assert_eq!((ack.to, sent.len()), (B, 3), "an accuser without a row has no address");
    assert_eq!((world.node(A).health_score(), world.stats(A).refutations), (0, 1));
    world.run(200);
    assert!(world.sent().iter().any(|sent| sent.is_gossip() && sent.about(A).is_some()));
}

/// The suspect does not notify itself.
#[test]
fn a_node_sends_no_refutation_to_itself() {
    let mut world = six_members();
    world.gossip(A, &[accused(A, 0, &[A])]);
    assert_eq!(world.sent().len(), 0);
    assert_eq!(world.node(A).incarnation(), 1);
}

#[test]
fn ten_pings_precede_a_death_and_the_last_one_can_be_acked() {
    let mut world = six_members();
    let start = world.now;
    world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
    world.until(A, Event::MemberSuspected(id(B)));
    world.sent();
    world.until_dead(A, B);
    let sent = world.sent();
    let pings: Vec<_> = sent.iter().filter(|s| s.to == B && s.ping().is_some()).collect();
    let times: Vec<_> = pings.iter().map(|sent| millis(start, sent.at)).collect();
    let expected: Vec<_> = (0..10).map(|n| MIN_TIMEOUT - LAST_CHANCE + n * PING_INTERVAL).collect();
    assert_eq!(times, expected);
    let stats = world.stats(A);
    assert_eq!(
        (stats.last_chance_pings, stats.deaths_declared, stats.suspicions_extended),
        (10, 1, 0)
    );
}

#[test]
fn a_suspicion_lasts_for_the_greater_of_both_tolerances() {
    for (observer, suspect, expected) in [(1, 7, 7_000), (7, 1, 7_000)] {
        let [observer, suspect] = [observer, suspect].map(Duration::from_secs);
        let mut world = alone_with(idle().with_pause_tolerance(observer), &others(5));
        world.gossip(A, &[alive_tolerating(B, 1, suspect)]);
        assert_eq!(world.node(A).member(B).unwrap().pause_tolerance, Some(suspect));
        let start = world.now;
        world.gossip(A, &[accused(B, 1, &[A, C, D, E])]);
        assert_eq!(millis(start, world.until_dead(A, B)), expected);
    }
}

/// With a short tolerance, the pings are closer together.
#[test]
fn ten_pings_fit_into_a_short_suspicion() {
    let config = idle().with_pause_tolerance(Duration::from_millis(700));
    let mut world = alone_with(config, &others(5));
    let start = world.now;
    world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
    world.until(A, Event::MemberSuspected(id(B)));
    world.sent();
    let died = world.until_dead(A, B);
    assert_eq!(millis(start, died), 700);
    let sent = world.sent();
    let pings = sent.iter().filter(|s| s.to == B && s.ping().is_some());
    let times: Vec<_> = pings.map(|sent| millis(start, sent.at)).collect();
    assert_eq!(times, (0..10).map(|n| 320 + n * 20).collect::<Vec<_>>());
}

/// An ack without a refutation restarts the suspicion. It then lasts four times the minimum, as for
/// a single accuser, plus the extra time of non-accusers.
#[test]
fn an_ack_to_a_last_chance_ping_extends_the_suspicion() {
    for acked in [0, 4, 9] {
        let mut world = six_members();
        world.gossip(A, &[accused(B, 0, &[C, D])]);
        world.until(A, Event::MemberSuspected(id(B)));
        let ping = next_last_chance(&mut world, B);
        world.run(acked * PING_INTERVAL as u64 + 50);
        world.inject(A, B, ack(ping.ping().unwrap().seq), &[]).unwrap();
        let extended = world.now;
        assert_eq!((world.stats(A).suspicions_extended, world.stats(A).acks_unexpected), (1, 0));
        // Neither the earlier accusers nor later ones count any more.
        world.gossip(A, &[suspect(B, 0, E)]);
        let died = world.until_dead(A, B);
        assert_eq!(millis(extended, died), 4 * MIN_TIMEOUT + ACCUSER_LEAD);
    }
}

#[test]
fn a_reported_death_of_a_member_that_just_acked_is_a_suspicion() {
    for (after, status) in [(0, Status::Suspect), (3_000, Status::Dead)] {
        let mut world = six_members();
        world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
        world.until(A, Event::MemberSuspected(id(B)));
        world.sent();
        let ping = next_last_chance(&mut world, B);
        world.inject(A, B, ack(ping.ping().unwrap().seq), &[]).unwrap();
        world.run(after);
        world.gossip(A, &[dead(B, 0)]);
        assert_eq!(world.status(A, B), Some(status), "{after} ms later");
        assert_eq!(world.stats(A).deaths_downgraded, u64::from(status == Status::Suspect));
    }
}

/// The report may be about a firewall that has stopped rejecting packets.
#[test]
fn a_reported_exit_is_not_believed_if_the_suspect_has_just_acked() {
    let mut world = six_members();
    world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
    let ping = next_last_chance(&mut world, B);
    world.inject(A, B, ack(ping.ping().unwrap().seq), &[]).unwrap();
    world.gossip(A, &[reported_dead(B, 0, &[C, D, E])]);
    assert_eq!(world.status(A, B), Some(Status::Suspect));
}

/// A live member refutes if it receives just one of the ten pings.
#[test]
fn one_acked_ping_of_ten_prevents_a_death() {
    for arriving in [1, 5, 10] {
        let mut world = cluster(idle(), &first(6));
        let mut pings = 0;
        world.lose(move |sent| {
            pings += u32::from(sent.to == B && sent.ping().is_some());
            sent.to == B && pings != arriving
        });
        world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
        world.run(20_000);
        assert_eq!(world.known(A, B), Some((Status::Alive, 1)), "number {arriving}");
        assert_eq!(world.stats(A).deaths_declared, 0);
    }
}

#[test]
fn a_reported_death_of_a_live_member_is_a_suspicion() {
    let mut world = six_members();
    let start = world.now;
    world.gossip(A, &[dead(B, 0)]);
    assert_eq!(world.status(A, B), Some(Status::Suspect));
    assert_eq!(world.stats(A).deaths_downgraded, 1);
    let told = world.poll_gossip(A);
    let accusation = told.about(B).expect("what is passed on");
    assert_eq!(accusation.state.status, Status::Suspect);
    assert_eq!(
        accusation.state.accusers,
        accusers_of(&[UNKNOWN_NODE]),
        "the sender of the update is the accuser"
    );
    let died = world.until_dead(A, B);
    assert_eq!(
        died.saturating_duration_since(start).as_millis(),
        MIN_TIMEOUT / 3 + LAST_CHANCE,
        "the other has verified it"
    );
}

#[test]
fn a_further_accuser_does_not_delay_a_death_that_another_node_has_verified() {
    let mut world = six_members();
    let start = world.now;
    world.gossip(A, &[dead(B, 0)]);
    world.run(300);
    world.gossip(A, &[suspect(B, 0, C)]);
    let died = world.until_dead(A, B);
    assert_eq!(died.saturating_duration_since(start).as_millis(), MIN_TIMEOUT / 3 + LAST_CHANCE);
    assert_eq!(world.stats(A).last_chance_pings, 10);
}

#[test]
fn a_host_response_delays_a_death_that_another_node_has_verified() {
    let mut world = six_members();
    let start = world.now;
    world.gossip(A, &[dead(B, 0)]);
    world.run(300);
    let mut paused = suspect(B, 0, C);
    paused.state.accusers.record_host_response();
    world.gossip(A, &[paused]);
    let died = world.until_dead(A, B);
    assert_eq!(millis(start, died), PAUSED_TIMEOUT + ACCUSER_LEAD);
}

#[test]
fn a_reported_death_is_accepted_after_a_third_of_the_minimum_suspicion() {
    for (age, status) in [(0, Status::Suspect), (833, Status::Suspect), (834, Status::Dead)] {
        let mut world = six_members();
        world.gossip(A, &[suspect(B, 0, C)]);
        world.run(age);
        world.gossip(A, &[dead(B, 0)]);
        assert_eq!(world.status(A, B), Some(status), "{age} ms old");
    }
}

/// Some members do not know that the host has responded, and report the death too early.
#[test]
fn an_early_report_of_a_death_shortens_no_suspicion_of_a_paused_process() {
    for reports in [0, 1, 2] {
        let mut world = six_members();
        let start = world.now;
        let mut paused = accused(B, 0, &[C, D]);
        paused.state.accusers.record_host_response();
        world.gossip(A, &[paused]);
        for report in 0..reports {
            world.run(4_000 - 2_000 * report);
            world.gossip(A, &[dead(B, 0)]);
        }
        let died = world.until_dead(A, B).saturating_duration_since(start).as_secs();
        assert!((9..=12).contains(&died), "{reports} reports: dead after {died} s");
    }
}

#[test]
fn a_reported_death_at_another_incarnation_starts_another_suspicion() {
    let mut world = six_members();
    world.gossip(A, &[accused(B, 0, &[A, C, D, E])]);
    world.run(2_000);
    let start = world.now;
    world.gossip(A, &[dead(B, 3)]);
    assert_eq!(world.known(A, B), Some((Status::Suspect, 3)));
    let died = world.until_dead(A, B);
    assert_eq!(died.saturating_duration_since(start).as_millis(), MIN_TIMEOUT / 3 + LAST_CHANCE);
}

/// A reported death is accepted for a member that is dead, has left or is unknown.
#[test]
fn a_reported_death_of_a_member_that_is_not_live_is_accepted() {
    let mut world = six_members();
    world.gossip(A, &[left(C, 0)]);
    world.gossip(A, &[dead(C, 1), dead(50, 0)]);
    assert_eq!(world.status(A, C), Some(Status::Dead));
    assert_eq!(world.stats(A).deaths_downgraded, 0);
}

/// A leave originates from the member itself, so it needs no last-chance pings.
#[test]
fn a_leave_is_accepted_at_once() {
    let mut world = six_members();
    world.gossip(A, &[left(B, 0)]);
    assert_eq!(world.events(A), [Event::MemberLeft(id(B))]);
}

/// The suspect's host would not respond to the pings of all members.
#[test]
fn a_suspicion_with_a_closed_port_is_reported_without_waiting_for_the_cross_check() {
    for distrusts in [false, true] {
        let mut world = alone_with(idle().with_distrust_icmp(distrusts), &others(5));
        world.gossip(A, &[port_closed(B, 0, &[C, D, E])]);
        world.run(0);
        assert!(world.sent().iter().any(|sent| sent.to == B && sent.ping().is_some()));
        assert_eq!(world.events(A).contains(&Event::MemberSuspected(id(B))), !distrusts);
        world.until_dead(A, B);
        let cause = if distrusts { DeathCause::Silence } else { DeathCause::Exit };
        assert_eq!(world.death_cause(A, B), Some(cause));
    }
}

#[test]
fn a_closed_port_ends_a_cross_check_and_stands_for_all_accusers() {
    let mut world = six_members();
    world.gossip(A, &[suspect(B, 0, C)]);
    let ping = world.next(|sent| sent.to == B && sent.ping().is_some());
    world.unreachable(A, B);
    assert_eq!(world.events(A), [Event::MemberSuspected(id(B))]);
    let died = world.until(A, death(B, DeathCause::Exit));
    assert_eq!(millis(ping.at, died), MIN_TIMEOUT + 2 * 200 + ACCUSER_LEAD);
}

/// The ICMP errors may be old, and may have come from a firewall between two sides of a partition.
#[test]
fn a_death_in_a_received_table_is_verified_even_if_several_members_confirm_it() {
    let mut world = six_members();
    let rows = [reported_dead(B, 0, &[C, D]), reported_dead(E, 0, &[C]), dead(F, 0)];
    world.inject(A, C, last_page(9), &rows).unwrap();
    let statuses = [B, E, F].map(|member| world.status(A, member).unwrap());
    assert_eq!(statuses, [Status::Suspect; 3]);
    assert_eq!(world.poll_gossip(A).updates(), []);
    world.until_dead(A, B);
}

/// The relays trust ICMP errors, but this node does not.
#[test]
fn a_node_that_distrusts_icmp_waits_although_its_relays_report_port_unreachable() {
    let mut world = alone_with(idle().with_distrust_icmp(true), &others(5));
    let target = next_probe(&mut world).to;
    world.unreachable(A, target);
    let requests = next_stage(&mut world);
    world.unreachable(A, target);
    for request in requests {
        let nack =
            Nack { seq: request.request().unwrap().seq, reason: NackReason::PortUnreachable };
        world.inject(A, request.to, Some(Message::Nack(nack)), &[]).unwrap();
    }
    world.run(0);
    assert_eq!(world.status(A, target), Some(Status::Alive));
    world.until(A, death(target, DeathCause::Silence));
}

/// A cluster with fewer than four possible accusers does not wait for four.
#[test]
fn suspicions_in_small_clusters_are_no_longer_than_in_large_ones() {
    for others_count in 1..=4 {
        let mut world = alone_with(idle(), &others(others_count));
        let accusers = &[A, C, D, E][..usize::from(others_count).min(4)];
        let start = world.now;
        world.gossip(A, &[accused(B, 0, accusers)]);
        let died = world.until_dead(A, B);
        assert_eq!(millis(start, died), MIN_TIMEOUT, "{others_count} others");
    }
}

/// A node that has left only responds that it has left.
#[test]
fn a_node_that_left_sends_no_last_chance_pings() {
    let mut world = six_members();
    world.gossip(A, &[accused(B, 0, &[A, 77, 78, 79])]);
    world.act(A, |twin, now| twin.leave(now));
    world.until(A, Event::LeftCluster(Unacknowledged));
    let pings = world.stats(A).last_chance_pings;
    world.sent();
    world.run(60_000);
    assert_eq!(world.stats(A).last_chance_pings, pings);
    assert!(world.sent().is_empty());
}

#[test]
fn a_suspect_that_acks_without_refuting_is_never_reported() {
    let mut world = alone_with(exact(), &others(3));
    others(3).into_iter().for_each(|member| world.add_stub(member));
    for _ in 0..30 {
        world.gossip(A, &[suspect(B, 0, C), dead(B, 0)]);
        world.run(1_000);
    }
    assert_eq!(world.events(A), []);
}

/// Reports only count against the process that was unreachable, which may be a former one.
#[test]
fn reporters_of_the_death_of_a_former_process_do_not_count_for_the_current_one() {
    let mut world = six_members();
    world.gossip(A, &[successor(B, B)]);
    world.gossip(A, &[reported_dead(B, 4, &[C, D])]);
    assert_eq!(world.known(A, B), Some((Status::Alive, 0)));
}

#[test]
fn a_node_that_left_reports_no_suspicion_until_it_rejoins() {
    let mut world = six_members();
    world.gossip(A, &[suspect(B, 0, C)]);
    world.act(A, |twin, now| twin.leave(now));
    world.run(60_000);
    assert_eq!(world.events(A), [Event::LeftCluster(Unacknowledged)]);
    world.act(A, |twin, now| twin.rejoin(now));
    world.until(A, Event::MemberSuspected(id(B)));
}
