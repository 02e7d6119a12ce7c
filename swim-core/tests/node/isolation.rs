//! Sweeps and isolation: what a node does when most or all of its probes fail.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use swim_protocol::{Config, DeathCause, Event, Status};

use crate::harness::probes::*;
use crate::harness::*;

/// The maximum suspicion timeout with the test configuration, which is four times the minimum.
const MAX_SUSPICION_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a configuration in which an isolated node reports deaths immediately.
fn without_withholding() -> Config {
    exact().with_isolation_timeout(Duration::ZERO)
}

/// All members are declared dead, but no update is sent to any node.
#[test]
fn deaths_declared_in_isolation_are_not_gossiped() {
    let mut world = alone_with(without_withholding(), &others(12));
    world.run(900_000);
    let events = world.events(A);
    for member in others(12) {
        let news = [death(member, DeathCause::Isolation)];
        let told: Vec<_> =
            events.iter().filter(|event| event.member() == Some(id(member))).copied().collect();
        assert_eq!(told, news);
    }
    let stats = world.stats(A);
    assert_eq!((world.node(A).live_count(), stats.updates_sent), (1, 0));
    let sent = world.sent();
    assert!(sent.iter().all(|sent| !sent.is_gossip() && sent.updates().is_empty()));
}

#[test]
fn only_a_response_ends_an_isolation() {
    let mut world = alone_with(quiet(), &others(12));
    let start = world.now;
    for _ in 0..10 {
        world.run(1_000);
        world.gossip_from(B, A, &[]);
    }
    let silence = world.until(A, Event::Isolated).saturating_duration_since(start);
    assert!((MAX_SUSPICION_TIMEOUT..2 * MAX_SUSPICION_TIMEOUT).contains(&silence), "{silence:?}");
    world.gossip_from(B, A, &[alive(B, 1)]);
    world.inject(A, B, ack(4_711), &[]).unwrap();
    assert!(world.node(A).is_isolated());
    world.add_stub(B);
    world.run(2_000);
    assert!(!world.node(A).is_isolated());
    assert!(world.sent().iter().flat_map(Sent::updates).all(|it| it.state.status == Status::Alive));
}

#[test]
fn an_unsolicited_record_does_not_undo_a_presumed_death() {
    let mut world = alone_with(without_withholding(), &others(3));
    world.until(A, Event::Isolated);
    world.gossip_from(B, A, &[alive(B, 0)]);
    world.inject(A, B, last_page(9), &[alive(C, 0)]).unwrap();
    assert_eq!(world.node(A).live_count(), 1);
}

/// The stub acks pings but relays nothing, so no probe has a witness.
#[test]
fn a_sweep_finds_the_only_other_survivor() {
    let mut world = alone_with(without_withholding(), &others(12));
    world.add_stub(B);
    world.run(30_000);
    let events = world.events(A);
    assert!(events.iter().all(|it| it.member() != Some(id(B)) && *it != Event::Isolated));
    assert_eq!(world.node(A).live_count(), 2);
    assert!(world.stats(A).sweeps > 0);
}

/// The stubs ack pings but relay nothing, and most probes are acked, so there is no sweep.
#[test]
fn five_repeats_of_a_probe_replace_a_witness() {
    let mut world = alone_with(exact(), &others(12));
    others(12).into_iter().filter(|&member| member != B).for_each(|member| world.add_stub(member));
    world.until(A, Event::MemberSuspected(id(B)));
    let stats = world.stats(A);
    assert_eq!((stats.nacks_received, stats.sweeps, stats.suspicions_raised), (0, 0, 1));
    assert!(stats.probes_unwitnessed >= 5);
}

/// A stalled node has received nothing for a long time, but knows why.
#[test]
fn a_stall_does_not_count_as_isolation() {
    let mut world = alone_with(exact(), &others(12));
    next_probe(&mut world);
    world.now = world.now.saturating_add(MAX_SUSPICION_TIMEOUT * 10);
    world.act(A, |twin, now| twin.handle_timeout(now));
    world.run(MAX_SUSPICION_TIMEOUT.as_millis() as u64);
    let stats = world.stats(A);
    assert_eq!((stats.stalls, stats.suspicions_raised), (1, 0));
    assert!(stats.probes_unwitnessed > 0);
}

/// If all other members crash at once, no member responds.
#[test]
fn the_last_live_node_detects_all_crashes() {
    for count in [2, 3, 4, 8, 16] {
        let mut world = cluster(without_withholding(), &first(count));
        world.run(10_000);
        world.events(A);
        others(count - 1).into_iter().for_each(|member| world.kill(member));
        world.run(900_000);
        let cause = if count == 2 { DeathCause::Silence } else { DeathCause::Isolation };
        for member in others(count - 1) {
            assert_eq!(world.death_cause(A, member), Some(cause), "{member} of {count}");
        }
        assert_eq!(world.node(A).live_count(), 1);
    }
}

/// Packets from a non-member are no evidence that any member is alive.
#[test]
fn packets_of_other_nodes_do_not_delay_the_last_live_node() {
    let mut deaths = Vec::new();
    for sender in [None, Some(UNKNOWN_NODE), Some(E)] {
        let mut world = alone_with(without_withholding(), &others(3));
        world.gossip(A, &[dead(E, 0)]);
        let start = world.now;
        while world.node(A).live_count() > 1 && millis(start, world.now) < 300_000 {
            if let Some(sender) = sender {
                world.gossip_from(sender, A, &[]);
            }
            world.run(1_000);
        }
        assert_eq!(world.node(A).live_count(), 1, "with packets of {sender:?}");
        deaths.push(millis(start, world.now));
    }
    assert_eq!(deaths, [deaths[0]; 3]);
}

#[test]
fn a_node_that_was_alone_for_long_is_not_isolated_when_it_meets_a_member() {
    let mut world = alone_with(exact(), &[]);
    world.run(600_000);
    world.introduce(A, &[B]);
    assert_eq!((world.node(A).live_count(), world.node(A).is_isolated()), (2, false));
}

/// A node that receives no packets is declared dead long before it suspects the others. Its own
/// results have no effect, and are discarded when it receives packets again.
#[test]
#[ignore = "slow"]
fn a_node_without_inbound_packets_causes_no_false_death_and_returns() {
    let members = first(8);
    let mut world = cluster(exact().with_reconnect_interval(Duration::from_secs(10)), &members);
    world.run(10_000);
    let deaf = Rc::new(Cell::new(true));
    let is_deaf = Rc::clone(&deaf);
    world.lose(move |sent| is_deaf.get() && sent.to == A);
    world.run(400_000);
    assert!(world.node(A).members().iter().skip(1).all(|member| member.status == Status::Dead));
    for member in others(7) {
        assert_eq!(world.status(member, A), Some(Status::Dead));
        let stats = world.stats(member);
        assert_eq!((stats.suspected, stats.died), (1, 1), "only the deaf one, at {member}");
    }
    deaf.set(false);
    world.run(60_000);
    for &member in &members {
        assert_eq!(world.node(member).live_count(), 8, "at {member}");
        // The node's pings carry its view of their target, so each target refutes once.
        assert!(world.node(member).incarnation() <= 1, "at {member}");
    }
}

/// Neither report is good news, and the node has not verified the death while it had contact.
#[test]
fn a_later_suspicion_or_death_of_a_withheld_member_makes_it_a_suspect() {
    for (report, downgraded) in [(suspect(B, 1, C), 0), (dead(B, 1), 1)] {
        let mut world = alone_with(exact(), &others(3));
        world.until(A, Event::Isolated);
        assert!(world.node(A).member(B).unwrap().withheld);
        world.events(A);
        world.gossip_from(C, A, &[report]);
        let member = world.node(A).member(B).unwrap();
        assert_eq!((member.status, member.withheld), (Status::Suspect, false));
        assert_eq!(world.known(A, B), Some((Status::Suspect, 1)));
        assert_eq!(world.stats(A).deaths_downgraded, downgraded);
        assert!(!world.events(A).contains(&Event::MemberRecovered(id(B))));
    }
}

#[test]
fn a_reported_exit_does_not_reveal_a_withheld_death() {
    for incarnation in [0, 1] {
        let mut world = alone_with(exact(), &others(4));
        world.until(A, Event::Isolated);
        // The node can receive again, but not send. The accusers refute, so they are believed.
        world.gossip_from(C, A, &[alive(C, 1), alive(D, 1)]);
        world.gossip_from(C, A, &[reported_dead(B, incarnation, &[C, D])]);
        assert!(world.node(A).is_isolated());
        assert!(world.node(A).member(B).unwrap().withheld, "at incarnation {incarnation}");
        world.until(A, death(B, DeathCause::Isolation));
    }
}

#[test]
fn an_isolation_ends_when_all_lost_members_have_left() {
    for has_refuted in [false, true] {
        let mut world = alone_with(exact(), &[B, C]);
        world.until(A, Event::Isolated);
        if has_refuted {
            world.gossip_from(C, A, &[alive(C, 1)]);
        }
        world.gossip_from(B, A, &[left(B, 0)]);
        assert!(world.node(A).is_isolated());
        world.gossip_from(C, A, &[left(C, 1)]);
        assert!(world.events(A).contains(&Event::IsolationEnded));
    }
}
