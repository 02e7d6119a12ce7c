//! The cause of a death, and how a member learns that it was declared dead.

use std::time::Duration;

use swim_protocol::wire::KnownTargetState;
use swim_protocol::{DeathCause, Event, Status};

use crate::harness::probes::*;
use crate::harness::*;

/// Takes the events of `node`, and returns how many of them say that it was declared dead.
fn own_deaths(world: &mut World, node: u16) -> usize {
    let events = world.events(node);
    events.iter().filter(|event| matches!(event, Event::DeclaredDead { .. })).count()
}

/// Returns `true` if the packet is a ping that tells its target that it is listed as dead.
fn is_death_notice(sent: &Sent) -> bool {
    let known_state = sent.ping().and_then(|ping| ping.known_state);
    known_state.is_some_and(|state| state.status == Status::Dead)
}

/// An early report only shortens the suspicion, so the node still decides for itself.
#[test]
fn the_cause_is_silence_if_the_node_has_verified_the_death_itself() {
    for accusation in [suspect(B, 0, C), dead(B, 0)] {
        let mut world = six_members();
        world.gossip(A, &[accusation]);
        world.until_dead(A, B);
        assert_eq!(world.events(A), [Event::MemberSuspected(id(B)), death(B, DeathCause::Silence)]);
    }
}

#[test]
fn the_cause_is_a_report_if_another_member_has_verified_the_death_first() {
    let mut world = six_members();
    world.gossip(A, &[suspect(B, 0, C)]);
    world.run(1_000);
    world.gossip_from(C, A, &[dead(B, 0)]);
    assert_eq!(world.death_cause(A, B), Some(DeathCause::Report));
}

#[test]
fn a_reported_exit_is_checked_like_any_other_death() {
    // Alive, then waiting for the cross-check ping, suspect, and getting last-chance pings.
    let exit = Some(DeathCause::Exit);
    for (suspected_for, cause) in
        [(None, None), (Some(0), None), (Some(300), None), (Some(2_400), exit)]
    {
        let mut world = six_members();
        if let Some(millis) = suspected_for {
            world.gossip(A, &[accused(B, 0, &[C, D, E, F])]);
            world.run(millis);
        }
        world.gossip_from(C, A, &[reported_dead(B, 0, &[C, D])]);
        assert_eq!(world.death_cause(A, B), cause, "{suspected_for:?}");
    }
}

#[test]
fn the_cause_is_isolation_if_no_member_responds_until_the_isolation_timeout() {
    let mut world = alone_with(exact(), &others(3));
    let isolated = world.until(A, Event::Isolated);
    let died = world.until_dead(A, B);
    assert_eq!(died.saturating_duration_since(isolated), world.config.isolation_timeout);
    assert_eq!([B, C, D].map(|it| world.death_cause(A, it)), [Some(DeathCause::Isolation); 3]);
}

#[test]
fn a_node_reports_its_own_death_once_for_each_incarnation() {
    let mut world = six_members();
    for incarnation in 0..3 {
        world.gossip_from(B, A, &[dead(A, incarnation)]);
        assert_eq!(world.events(A), [Event::DeclaredDead { by: id(B) }]);
        assert_eq!(world.known(A, A), Some((Status::Alive, incarnation + 1)));
        for replayed in 0..=incarnation {
            world.gossip_from(C, A, &[dead(A, replayed)]);
            world.gossip_from(C, A, &[left(A, replayed)]);
        }
        assert_eq!(world.events(A), []);
        world.run(1_000);
    }
}

#[test]
fn a_node_reports_its_own_death_although_it_has_refuted_the_suspicion() {
    let mut world = six_members();
    world.gossip_from(B, A, &[suspect(A, 0, B)]);
    assert_eq!((world.node(A).incarnation(), world.events(A)), (1, vec![]));
    world.gossip_from(C, A, &[dead(A, 0)]);
    assert_eq!(world.events(A), [Event::DeclaredDead { by: id(C) }]);
    assert_eq!(world.node(A).incarnation(), 1, "the refutation also overrides the death");
}

/// `B` refutes an old suspicion, and its refutation overrides the death before it hears of that.
#[test]
fn a_member_that_returns_unaware_of_its_death_gets_a_death_notice() {
    let mut world = cluster(passive(), &[A, B]);
    world.suspend(B);
    world.report_dead(A, &[B]);
    world.resume(B);
    world.sent();
    world.gossip(B, &[suspect(B, 0, A)]);
    world.run(1_000);
    assert_eq!(world.known(A, B), Some((Status::Alive, 1)));
    let notices: Vec<_> = world.sent().into_iter().filter(is_death_notice).collect();
    let [notice] = &notices[..] else { panic!("{notices:?}") };
    let known_state = KnownTargetState { incarnation: at(0), status: Status::Dead };
    assert_eq!((notice.to, notice.ping().unwrap().known_state), (B, Some(known_state)));
    assert_eq!(world.events(B), [Event::DeclaredDead { by: id(A) }]);
    assert_eq!(world.node(B).incarnation(), 1);
}

/// A member behind a rejecting firewall has missed its death like any other.
#[test]
fn the_node_that_has_declared_an_exit_sends_a_death_notice() {
    let mut world = six_members();
    world.gossip(A, &[port_closed(B, 0, &[C, D, E])]);
    world.until(A, death(B, DeathCause::Exit));
    world.sent();
    world.gossip_from(C, A, &[alive(B, 1)]);
    assert!(world.sent().iter().any(is_death_notice));
}

/// Its own record in that ping would make a member that lists it as dead ping back, and so on.
#[test]
fn the_ping_of_a_dead_member_revives_it_only_when_it_acks_one_itself() {
    let mut world = six_members();
    world.report_dead(A, &[B]);
    world.sent();
    world.inject(A, B, ping(7, A), &[alive(B, 1)]).unwrap();
    assert_eq!(world.status(A, B), Some(Status::Dead));
    let sent = world.sent();
    let check = sent.iter().find(|sent| sent.to == B && sent.ping().is_some()).expect("a ping");
    assert!(check.updates().is_empty());
    world.inject(A, B, ack(check.ping().unwrap().seq), &[alive(B, 1)]).unwrap();
    assert_eq!(world.status(A, B), Some(Status::Alive));
}

/// Otherwise every member would send a notice when the refutation reaches it.
#[test]
fn a_refutation_that_another_member_passes_on_causes_no_death_notice() {
    let mut world = six_members();
    world.report_dead(A, &[B]);
    world.sent();
    world.gossip_from(C, A, &[alive(B, 1)]);
    assert_eq!(world.status(A, B), Some(Status::Alive));
    assert!(!world.sent().iter().any(is_death_notice));
}

#[test]
#[ignore = "slow"]
fn a_paused_member_learns_whether_it_was_declared_dead() {
    for (count, pause, deaths) in [(2, 30_000, 1), (6, 30_000, 1), (6, 120_000, 1), (6, 2_000, 0)] {
        let mut world = cluster(quiet(), &first(count));
        world.run(10_000);
        world.pause(B, pause);
        world.run(30_000);
        assert_eq!(world.status(A, B), Some(Status::Alive));
        assert_eq!(own_deaths(&mut world, B), deaths, "{count} members, {pause} ms");
        assert_eq!(own_deaths(&mut world, A), 0);
    }
}

#[test]
fn a_member_that_was_removed_learns_that_it_was_declared_dead() {
    let mut world = cluster(quiet(), &[A, B, C]);
    world.suspend(C);
    world.until_dead(A, C);
    world.act(A, |twin, now| twin.force_leave(C, now)).unwrap();
    world.until(B, Event::MemberLeft(id(C)));
    world.run(60_000);
    world.resume(C);
    world.until(A, Event::MemberJoined(id(C)));
    world.run(10_000);
    assert_eq!(own_deaths(&mut world, C), 1);
}

#[test]
fn a_restarted_process_does_not_report_the_death_of_its_predecessor() {
    let mut world = cluster(quiet(), &[A, B, C]);
    world.kill(C);
    world.until_dead(A, C);
    world.start(C);
    world.join(C, A);
    world.run(10_000);
    world.gossip_from(A, C, &[dead(C, 0)]);
    assert_eq!(world.status(A, C), Some(Status::Alive));
    assert_eq!(own_deaths(&mut world, C), 0);
}

#[test]
fn a_node_does_not_take_its_own_leave_for_a_death() {
    for away in [0, 6_000] {
        let mut world = cluster(quiet(), &[A, B, C]);
        world.act(A, |twin, now| twin.leave(now));
        world.run(away);
        world.gossip_from(B, A, &[left(A, 0)]);
        world.act(A, |twin, now| twin.rejoin(now));
        world.run(10_000);
        world.gossip_from(B, A, &[left(A, 0)]);
        assert_eq!(world.status(B, A), Some(Status::Alive));
        assert_eq!(own_deaths(&mut world, A), 0, "after {away} ms");
    }
}

#[test]
fn a_node_finds_its_own_death_in_a_copy_of_a_table() {
    let mut world = alone_with(passive(), &[B, C]);
    world.inject(A, B, last_page(1), &[dead(A, 0)]).unwrap();
    assert_eq!(own_deaths(&mut world, A), 1);
}

/// The isolated node has told no other member of that death.
#[test]
fn a_death_presumed_in_an_isolation_causes_no_death_notice() {
    for isolated_for in [0, 60_000] {
        let mut world = alone_with(exact(), &others(3));
        world.until(A, Event::Isolated);
        world.run(isolated_for);
        world.sent();
        world.gossip_from(B, A, &[alive(B, 1)]);
        assert_eq!(world.status(A, B), Some(Status::Alive));
        assert!(!world.sent().iter().any(is_death_notice), "after {isolated_for} ms");
    }
}

/// The members that an isolated node presumes dead have lost nothing, whatever its pings say.
#[test]
#[ignore = "slow"]
fn after_an_isolation_only_the_isolated_node_reports_its_own_death() {
    for seconds in [20, 120] {
        let mut world = cluster(quiet(), &first(6));
        world.run(10_000);
        let end = world.now.saturating_add(Duration::from_secs(seconds));
        world.lose(move |sent| (sent.from == A || sent.to == A) && sent.at < end);
        world.run_to(end);
        world.run(60_000);
        assert_eq!(world.node(A).live_count(), 6);
        let deaths = [A, B, C, D, E, F].map(|node| own_deaths(&mut world, node));
        assert_eq!(deaths, [1, 0, 0, 0, 0, 0], "after {seconds} s");
    }
}

#[test]
fn only_a_requested_page_causes_pings_to_the_removed_members_that_it_lists() {
    let gone = Vec::from_iter(100..160);
    let is_removed = |member: &u16| !member.is_multiple_of(3);
    let mut world = World::<64, 32>::empty(passive());
    for node in [A, B] {
        world.start(node);
        world.introduce(node, &gone);
    }
    world.report_dead(A, &gone);
    for member in &gone {
        let end = if is_removed(member) { removed(*member, 0, &[C]) } else { left(*member, 0) };
        world.gossip(A, &[end]);
    }
    let pinged = |world: &mut World<64, 32>| {
        let notices = world.sent().into_iter().filter(is_death_notice);
        let mut targets = Vec::from_iter(notices.map(|sent| sent.to));
        targets.sort_unstable();
        targets
    };
    pinged(&mut world);

    world.join(A, B);
    let page = world.next(|sent| sent.page().is_some());
    let is_listed = |member: &u16| page.updates().iter().any(|update| update.id == id(*member));
    let listed = Vec::from_iter(gone.iter().copied().filter(is_removed).filter(is_listed));
    assert!(listed.len() >= 10, "{listed:?}");
    world.inject_bytes(A, B, &page.bytes).unwrap();
    assert_eq!(pinged(&mut world), listed);

    world.run(10_000);
    pinged(&mut world);
    world.inject_bytes(A, B, &page.bytes).unwrap();
    world.gossip_from(B, A, &[alive(listed[0], 0)]);
    assert!(pinged(&mut world).is_empty(), "a replay or outdated gossip");
    assert!(listed.iter().all(|&member| world.status(A, member) == Some(Status::Left)));
}
