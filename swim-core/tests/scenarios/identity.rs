//! Incarnations, restarts, and ID conflicts between two nodes.

use std::time::Duration;

use swim_protocol::error::PacketError;
use swim_protocol::internals::MAX_INCARNATION_SKEW;
use swim_protocol::wire::{
    Join, JoinReject, Message, Page, Pull, RejectReason, TableCoverage, Update, Welcome,
};
use swim_protocol::{Config, Event, Identity, Label, Lifecycle, NodeInfo, Status};

use crate::harness::*;

#[test]
fn a_restart_at_incarnation_0_refutes_its_former_state_in_one_round_trip() {
    let mut world = cluster(quiet(), &[A, B]);
    world.act(A, |twin, now| twin.set_metadata(b"before", now)).unwrap();
    (0..6).for_each(|_| world.act(A, |twin, now| twin.set_metadata(b"later", now)).unwrap());
    world.run(400);
    assert_eq!(world.known(B, A), Some((Status::Alive, 7)));
    world.events(B);
    world.start(A);
    assert_eq!(world.node(A).incarnation(), 0);
    let start = world.now;
    world.join(A, B);
    world.run(0);
    assert_eq!(world.now, start);
    assert_eq!(world.node(A).incarnation(), 8);
    assert_eq!(world.known(B, A), Some((Status::Alive, 8)));
    assert_eq!(world.events(B), [Event::MemberRestarted(id(A))]);
    assert!(world.events(A).contains(&Event::Joined { seed: B, by: id(B) }));
    assert_eq!(world.node(B).member(A).unwrap().metadata, b"");
}

#[test]
fn a_restart_after_its_death_was_declared_is_a_join() {
    let mut world = cluster(quiet(), &[A, B]);
    world.kill(A);
    world.until(B, Event::MemberDead(id(A)));
    world.events(B);
    world.start(A);
    world.join(A, B);
    world.run(0);
    assert_eq!(world.known(B, A), Some((Status::Alive, 1)));
    assert_eq!(world.events(B), [Event::MemberJoined(id(A))]);
}

#[test]
fn a_restart_at_another_address_is_no_conflict() {
    let mut world = cluster(quiet(), &[A, B]);
    world.kill(A);
    world.start_as(50, Identity::new(id(A), 50));
    world.join(50, B);
    world.run(5_000);
    let known = world.node(B).member(A).unwrap();
    assert_eq!((known.address, known.status), (Some(50), Status::Alive));
    assert_eq!(world.node(50).lifecycle(), Lifecycle::Alive);
    assert!(!world.events(50).iter().any(|event| matches!(event, Event::Conflict { .. })));
}

/// Creates member `C` and two nodes with the ID of `A`, at addresses 50 and 51, and runs until
/// their conflict is resolved.
fn resolved_conflict() -> World {
    let mut world = world(Config::lan());
    for address in [50, 51] {
        world.start_as(address, Identity::new(id(A), address));
    }
    world.start(C);
    world.join(50, C);
    world.run(1_000);
    world.join(51, C);
    world.run(120_000);
    world
}

/// Returns the addresses of the winner and the loser.
fn winner_and_loser(world: &World) -> (u16, u16) {
    match [50, 51].map(|address| world.node(address).lifecycle()) {
        [Lifecycle::Alive, Lifecycle::IdLost] => (50, 51),
        [Lifecycle::IdLost, Lifecycle::Alive] => (51, 50),
        scores => panic!("{scores:?}"),
    }
}

#[test]
fn an_id_conflict_is_reported_on_both_sides() {
    let mut world = resolved_conflict();
    let (winner, loser) = winner_and_loser(&world);
    let conflicts = |events: Vec<Event<u16>>| -> Vec<_> {
        events.into_iter().filter(|event| matches!(event, Event::Conflict { .. })).collect()
    };
    let of_winner = conflicts(world.events(winner));
    let of_loser = conflicts(world.events(loser));
    assert_eq!(of_winner, [Event::Conflict { other_address: loser, won: true }]);
    assert_eq!(of_loser, [Event::Conflict { other_address: winner, won: false }]);
    assert!(world.node(winner).incarnation() <= 8, "{}", world.node(winner).incarnation());
    assert_eq!(world.node(C).member(A).unwrap().address, Some(winner));
    assert_eq!(world.status(C, A), Some(Status::Alive));
}

#[test]
fn a_resolved_id_conflict_stays_resolved() {
    let mut world = resolved_conflict();
    let (winner, _) = winner_and_loser(&world);
    let incarnation = world.node(winner).incarnation();
    world.events(winner);
    world.run(300_000);
    assert_eq!(world.node(winner).incarnation(), incarnation);
    assert_eq!(world.events(winner), []);
    assert_eq!(world.node(C).member(A).unwrap().address, Some(winner));
}

#[test]
fn the_loser_of_an_id_conflict_only_refers_peers_to_the_winner() {
    let mut world = resolved_conflict();
    let (winner, loser) = winner_and_loser(&world);
    world.sent();
    world.run(60_000);
    let seq = world.stats(loser).packets_received as u32;
    for message in [ping(1, A), ack(1), nack(1), request(1, A, 5), request(1, C, 5), last_page(1)] {
        world.inject(loser, C, message, &[suspect(A, 9, C)]).unwrap();
    }
    let join = Message::Join(Join { seq });
    world.inject(loser, D, Some(join), &[alive(D, 0)]).unwrap();
    let pull = Message::Pull(Pull { seq, cookie: 0, from: 0, last: u64::MAX, max_len: 127 });
    world.inject(loser, C, Some(pull), &[]).unwrap();
    let mut header = world.header(D);
    header.label = Label::new("other");
    assert!(world.inject_bytes(loser, D, &forge(&header, Some(join), &[])).is_err());
    assert!(world.inject(loser, 60, Some(join), &[alive(A, 0)]).is_ok());
    let header = world.header(A);
    assert!(world.inject_bytes(loser, 60, &forge(&header, Some(join), &[alive(A, 0)])).is_err());
    world.run(60_000);
    // The loser periodically checks whether the winner is still there.
    let spoken = world.sent().into_iter().filter(|sent| sent.from == loser);
    let (checks, referrals): (Vec<_>, Vec<_>) = spoken.partition(|sent| sent.to == winner);
    assert!((10..=13).contains(&checks.len()), "{}", checks.len());
    assert!(checks.iter().all(|sent| sent.conflict_ping().is_some()));
    // The loser's responses to pings and joins only refer to the winner.
    assert!((1..=4).contains(&referrals.len()), "{}", referrals.len());
    for sent in referrals {
        let info = sent.about(A).and_then(|update| update.info);
        // A third node with the same ID is rejected too.
        let reason = RejectReason::IdInUse;
        let refuse = (sent.to == 60).then_some(Message::JoinReject(JoinReject { seq, reason }));
        assert!(sent.message().is_none() || sent.message() == refuse, "{:?}", sent.message());
        assert_eq!((info.map(|info| info.address), sent.updates().len()), (Some(winner), 1));
    }
    assert_eq!(world.node(loser).lifecycle(), Lifecycle::IdLost);
}

/// This holds regardless of which node has the greater generation.
#[test]
fn a_new_node_does_not_take_the_id_of_a_member() {
    for seed in 0..8 {
        let mut world = world(Config::lan());
        (0..seed).for_each(|_| world.start(C));
        world.start(C);
        world.start_as(50, Identity::new(id(A), 50));
        world.join(50, C);
        world.run(20_000);
        world.start_as(51, Identity::new(id(A), 51));
        world.join(51, C);
        world.run(30_000);
        assert_eq!(winner_and_loser(&world), (50, 51), "{seed}");
        assert_eq!(world.node(C).member(A).unwrap().address, Some(50));
    }
}

#[test]
fn an_id_conflict_is_resolved_even_if_the_generations_are_equal() {
    let mut world = cluster(Config::lan(), &[B, C]);
    for (address, seed) in [(50, B), (51, C)] {
        world.start_with_secret(address, Identity::new(id(A), address), 1_000);
        world.join(address, seed);
        world.run(20_000);
    }
    assert_eq!(world.node(50).local().generation, world.node(51).local().generation);
    assert_eq!(winner_and_loser(&world), (50, 51));
    assert_eq!(world.node(C).member(A).unwrap().address, Some(50));
}

/// The ID does not stay unused when the winner crashes.
#[test]
fn the_loser_of_an_id_conflict_rejoins_when_the_winner_is_gone() {
    let mut world = resolved_conflict();
    let (winner, loser) = winner_and_loser(&world);
    world.kill(winner);
    world.events(loser);
    let gone = world.now;
    world.until(loser, Event::Conflict { other_address: winner, won: true });
    assert!(
        world.now.saturating_duration_since(gone) <= Duration::from_secs(41),
        "{:?}",
        world.now.saturating_duration_since(gone)
    );
    world.run(5_000);
    assert_eq!(world.node(loser).lifecycle(), Lifecycle::Alive);
    let known = world.node(C).member(A).unwrap();
    assert_eq!((known.address, known.status), (Some(loser), Status::Alive));
}

#[test]
fn a_conflict_is_resolved_again_after_the_loser_has_taken_the_id_of_a_paused_winner() {
    let mut world = resolved_conflict();
    let (winner, loser) = winner_and_loser(&world);
    // A delayed record of the loser makes the winner ping it. The loser replies that it has given
    // up the ID.
    let incarnation = at(world.node(winner).incarnation());
    let info = NodeInfo::new(incarnation, world.node(loser).local().generation, loser);
    let header = world.header(C);
    let updates = [Update::alive(id(A), NodeInfo { metadata: &[0; 32], ..info })];
    world.inject_bytes(winner, C, &forge(&header, None, &updates)).unwrap();
    world.run(1_000);
    world.pause(winner, 60_000);
    assert_eq!(world.node(loser).lifecycle(), Lifecycle::Alive);
    world.run(30_000);
    let (winner, _) = winner_and_loser(&world);
    assert_eq!(world.node(C).member(A).unwrap().address, Some(winner));
}

/// Each node's announcement replaces the other's.
#[test]
fn one_of_two_nodes_that_join_in_turn_gets_the_id_of_a_crashed_member() {
    let mut world = alone_with(passive(), &[B]);
    let join = Some(Message::Join(Join { seq: 7 }));
    for address in [50, 51] {
        world.start_as(address, Identity::new(id(B), address));
    }
    for address in [50, 51].repeat(10) {
        let info = NodeInfo::new(at(0), world.node(address).local().generation, address);
        let update = Update::alive(id(B), NodeInfo { metadata: &[0; 32], ..info });
        world.inject_bytes(A, address, &forge(&world.header(B), join, &[update])).unwrap();
        world.run(100);
    }
    assert!(matches!(world.node(A).member(B).unwrap().address, Some(50 | 51)));
}

/// The two nodes meet again after a temporary partition, and one of them goes silent again.
#[test]
fn an_id_does_not_alternate_when_the_winner_was_only_unreachable() {
    let mut world = resolved_conflict();
    let (winner, loser) = winner_and_loser(&world);
    let until = world.now.saturating_add(Duration::from_secs(45));
    world.lose(move |sent| {
        sent.at < until && [sent.from, sent.to].iter().all(|&at| at == winner || at == loser)
    });
    world.run(60_000);
    world.run(60_000);
    let (winner, _) = winner_and_loser(&world);
    [50, 51].iter().for_each(|&node| drop(world.events(node)));
    world.run(120_000);
    assert_eq!(winner_and_loser(&world).0, winner);
    for node in [50, 51] {
        let events = world.events(node);
        assert!(!events.iter().any(|event| matches!(event, Event::Conflict { .. })), "{events:?}");
    }
}

/// Makes `node` lose its ID: every member that it asks names another node with the ID of `A`, and
/// that node also acks.
fn lose_id(world: &mut World, node: u16) {
    let mut duplicate = alive(A, 3);
    let info = duplicate.info.as_mut().unwrap();
    (info.generation, info.address) = (u16::MAX, 51);
    world.sent();
    world.gossip(node, &[duplicate, alive(B, 0)]);
    for _ in 0..3 {
        for sent in world.sent() {
            let (sender, response) = match sent.message() {
                Some(Message::ConflictPing(claim)) => (A, conflict_ack(claim.seq, u16::MAX)),
                Some(Message::Ping(ping)) => (sent.to, ack(ping.seq)),
                _ => continue,
            };
            let bytes = forge(&world.header(sender), response, &[duplicate]);
            world.inject_bytes(node, sent.to, &bytes).unwrap();
        }
        world.run(0);
    }
    assert_eq!(world.node(node).lifecycle(), Lifecycle::IdLost);
    world.sent();
}

/// The node goes silent in the middle of probes, relayed pings and table transfers.
#[test]
fn the_loser_of_an_id_conflict_drops_its_pending_work() {
    let mut world = world(quiet());
    world.start_as(50, Identity::new(id(A), 50));
    world.introduce(50, &[B, C]);
    world.join(50, B);
    let joined = world.next(|sent| sent.to == B);
    world.intercept();
    let Some(Message::Join(join)) = joined.message() else { panic!("a join") };
    let welcome = Welcome { seq: join.seq, members: 9, cookie: 0, table: TableCoverage::Complete };
    world.inject(50, B, Some(Message::Welcome(welcome)), &[]).unwrap();
    let pull = world.intercept().pop().unwrap().pull().unwrap();
    world.inject(50, B, request(7, C, 400), &[]).unwrap();
    let relayed = world.intercept().pop().unwrap().ping().unwrap();
    lose_id(&mut world, 50);
    world.inject(50, C, ack(relayed.seq), &[]).unwrap();
    let page = Page { seq: pull.seq, next: u64::MAX / 2 };
    world.inject(50, B, Some(Message::Page(page)), &[alive(D, 0)]).unwrap();
    let spoken = world.sent();
    assert_eq!(spoken.len(), 0, "{:?}", spoken[0].message());
}

/// If both nodes yielded, neither would have the ID.
#[test]
fn a_node_that_left_no_longer_owns_its_id() {
    let mut world = alone_with(passive(), &[B]);
    let mut duplicate = alive(A, 3);
    duplicate.info.as_mut().unwrap().generation = u16::MAX;
    duplicate.info.as_mut().unwrap().address = 51;
    world.act(A, |twin, now| twin.leave(now));
    for lifecycle in [Lifecycle::Leaving, Lifecycle::Left] {
        assert_eq!(world.node(A).lifecycle(), lifecycle);
        world.sent();
        let header = world.header(A);
        world.inject_bytes(A, 51, &forge(&header, conflict_ping(7, 0), &[duplicate])).unwrap();
        let reply = world.sent().into_iter().find(|sent| sent.to == 51).unwrap();
        assert_eq!(reply.message(), conflict_ack(7, 1), "the minimum score when {lifecycle:?}");
        assert!(reply.about(A).is_some_and(|it| it.info.is_some()), "or the ack is rejected");
        world.run(10_000);
    }
}

#[test]
fn the_application_can_rejoin_the_loser_when_the_winner_is_gone() {
    let mut world = resolved_conflict();
    let (winner, loser) = winner_and_loser(&world);
    world.kill(winner);
    world.until(C, Event::MemberDead(id(A)));
    world.events(loser);
    world.act(loser, |twin, now| twin.rejoin(now));
    assert_eq!(world.node(loser).lifecycle(), Lifecycle::Alive);
    world.run(30_000);
    let known = world.node(C).member(A).unwrap();
    assert_eq!((known.address, known.status), (Some(loser), Status::Alive));
    assert_eq!(world.node(loser).lifecycle(), Lifecycle::Alive);
    let events = world.events(loser);
    assert!(!events.iter().any(|event| matches!(event, Event::Conflict { .. })), "{events:?}");
}

#[test]
fn the_loser_that_returns_too_early_loses_again() {
    let mut world = resolved_conflict();
    let (winner, loser) = winner_and_loser(&world);
    world.act(loser, |twin, now| twin.rejoin(now));
    world.run(30_000);
    assert_eq!(winner_and_loser(&world), (winner, loser));
}

/// Incarnations use serial number arithmetic, so 0 follows the largest value.
#[test]
fn a_refutation_wraps_around_at_the_largest_incarnation() {
    let mut world = world(quiet());
    let incarnation = at(u32::MAX - 10);
    world.start_as(A, Identity::new(id(A), A).with_incarnation(incarnation));
    world.start(B);
    world.join(B, A);
    world.run(1_000);
    for accused in [u32::MAX - 5, u32::MAX - 1] {
        world.gossip(A, &[suspect(A, accused, C)]);
        world.run(10_000);
        assert_eq!(world.known(B, A), Some((Status::Alive, accused + 1)));
    }
    world.gossip(B, &[suspect(A, u32::MAX, C)]);
    assert_eq!(world.status(B, A), Some(Status::Suspect));
    world.run(10_000);
    assert_eq!(world.node(A).incarnation(), 0);
    assert_eq!(world.known(B, A), Some((Status::Alive, 0)));
}

/// memberlist issue 358: one forged record must not remove a member from the cluster.
#[test]
fn a_forged_death_at_the_largest_incarnation_has_no_lasting_effect() {
    let mut world = cluster(quiet(), &[A, B, C]);
    world.gossip(B, &[dead(B, u32::MAX)]);
    world.gossip(A, &[dead(B, u32::MAX)]);
    world.run(60_000);
    for node in [A, B, C] {
        assert_eq!(world.status(node, B), Some(Status::Alive));
        assert_eq!(world.node(node).live_count(), 3);
    }
}

/// A node that is not known yet must still be admitted after such a record.
#[test]
fn a_forged_record_of_an_unknown_node_does_not_lock_it_out() {
    let far = [1 << 24, 1 << 30, 1 << 31, (1 << 31) + 1, u32::MAX];
    let forgeries = far.map(|far| [alive(B, far), dead(B, far), left(B, far)]);
    for forged in forgeries.into_iter().flatten() {
        let mut world = cluster(quiet(), &[A, C]);
        world.gossip(A, &[forged]);
        world.run(2_000);
        world.start(B);
        world.join(B, A);
        world.run(5_000);
        for node in [A, C] {
            assert_eq!(world.status(node, B), Some(Status::Alive), "{forged:?}");
            assert_eq!(world.node(node).member(B).unwrap().address, Some(B));
        }
    }
}

#[test]
fn an_update_with_an_implausible_incarnation_is_rejected_and_counted() {
    let config = passive();
    let skew = MAX_INCARNATION_SKEW;
    let jump = 1 << 30;
    for rumour in
        [alive(B, jump + 1), suspect(B, skew + 1, C), dead(B, skew + 1), left(B, skew + 1)]
    {
        let mut world = alone_with(config, &[B]);
        world.gossip(A, &[rumour]);
        assert_eq!(
            (world.known(A, B), world.stats(A).rejected_skew),
            (Some((Status::Alive, 0)), 1)
        );
        assert_eq!((world.events(A), world.poll_gossip(A).updates()), (vec![], vec![]));
    }
    for rumour in [alive(B, jump), suspect(B, skew, C), dead(B, skew), left(B, skew)] {
        let mut world = alone_with(config, &[B]);
        world.gossip(A, &[rumour]);
        let known = world.node(A).member(B).map(|member| member.incarnation);
        assert_eq!(known, Some(rumour.state.incarnation));
        assert_eq!(world.stats(A).rejected_skew, 0);
    }
}

#[test]
fn a_node_does_not_refute_an_implausible_incarnation() {
    let config = passive();
    let skew = MAX_INCARNATION_SKEW;
    let mut world = alone_with(config, &[B]);
    world.gossip(A, &[dead(A, skew + 1)]);
    assert_eq!((world.node(A).incarnation(), world.stats(A).rejected_skew), (0, 1));
    world.gossip(A, &[dead(A, skew)]);
    assert_eq!((world.node(A).incarnation(), world.stats(A).rejected_skew), (skew + 1, 1));
}

#[test]
fn an_echoed_packet_is_counted_without_effect() {
    let mut world = cluster(quiet(), &[A, B]);
    let ping = world.next(|sent| sent.from == A && sent.ping().is_some());
    let before = world.node(A).poll_timeout();
    assert!(world.inject_bytes(A, A, &ping.bytes).is_err());
    assert_eq!((world.stats(A).rejected_local_id, world.node(A).poll_timeout()), (1, before));
    assert_eq!(world.node(A).incarnation(), 0);
}

#[test]
fn a_join_with_the_local_id_is_an_echo_only_if_this_process_has_sent_it() {
    let mut world = world(quiet());
    let [own, of_rival] = [50, 51].map(|address| {
        world.start_as(address, Identity::new(id(A), address));
        world.join(address, B);
        world.next(|sent| sent.from == address).bytes
    });
    assert_eq!(world.inject_bytes(50, B, &own), Err(PacketError::SentBySelf));
    assert_eq!(world.inject_bytes(50, 51, &of_rival), Err(PacketError::LocalId));
    world.act(50, |twin, now| twin.set_address(52, now));
    assert_eq!(world.inject_bytes(50, B, &own), Err(PacketError::SentBySelf));
}

#[test]
fn a_ping_that_is_echoed_after_an_address_change_is_not_a_conflict() {
    let mut world = cluster(quiet(), &[A, B]);
    world.act(A, |twin, now| twin.set_metadata(b"new", now)).unwrap();
    let ping = world.next(|sent| {
        let has_record = sent.updates().iter().any(|update| update.id == id(A));
        sent.from == A && sent.ping().is_some() && has_record
    });
    world.act(A, |twin, now| twin.set_address(52, now));
    assert_eq!(world.inject_bytes(A, B, &ping.bytes), Err(PacketError::SentBySelf));
}

#[test]
fn an_address_change_cancels_the_ping_to_a_conflicting_node() {
    let mut world = alone_with(quiet(), &[B]);
    let mut duplicate = alive(A, 3);
    duplicate.info.as_mut().unwrap().address = 51;
    world.gossip(A, &[duplicate]);
    assert!(world.sent().iter().any(|sent| sent.to == 51));
    world.act(A, |twin, now| twin.set_address(52, now));
    world.run(3_000);
    assert!(!world.sent().iter().any(|sent| sent.to == 51));
}

#[test]
fn a_suspect_that_moves_is_pinged_at_its_new_address() {
    let mut world = alone_with(quiet().with_gossip_interval(Duration::ZERO), &[B]);
    world.gossip(A, &[suspect(B, 0, C)]);
    let mut moved = alive(B, 1);
    moved.info.as_mut().unwrap().address = 77;
    world.gossip(A, &[moved]);
    let ping = world.next(|sent| sent.ping().is_some());
    assert_eq!(ping.to, 77);
    assert_eq!(ping.ping().unwrap().known_state.unwrap().status, Status::Alive);
}

/// Otherwise the death of one process would count against the other. Digests cannot reveal the
/// difference for a node with a partial view, which sends none.
#[test]
fn a_process_restarted_at_its_former_incarnation_has_to_raise_it() {
    let life = |generation| Update::alive(id(B), NodeInfo::new(at(0), generation, B));
    for (former, later) in [(9, 3), (3, 9)] {
        let mut world = alone_with(passive(), &[B]);
        world.gossip(A, &[life(former)]);
        world.sent();
        world.inject(A, B, None, &[life(later)]).expect("a packet");
        let record = |sent: &Sent| sent.to == B && sent.updates().contains(&life(former));
        assert!(world.sent().iter().any(record), "{former} {later}");
        assert_eq!(world.node(A).member(B).unwrap().generation, former);
    }
}

/// A node that has lost its ID only sends packets to the winner.
#[test]
fn the_loser_of_an_id_conflict_pings_no_member() {
    let mut world = alone_with(passive(), &[B, C]);
    lose_id(&mut world, A);
    world.inject(A, C, last_page(1), &[suspect(B, 1 << 29, C)]).unwrap();
    let said = world.sent();
    assert!(said.is_empty(), "{:?} to {}", said[0].message(), said[0].to);
}

#[test]
fn a_node_that_left_pings_no_member() {
    let mut world = alone_with(passive(), &[B, C]);
    world.act(A, |twin, now| twin.leave(now));
    world.run(120_000);
    assert_eq!(world.node(A).lifecycle(), Lifecycle::Left);
    world.sent();
    world.inject(A, C, last_page(1), &[suspect(B, 1 << 29, C)]).unwrap();
    let said = world.sent();
    assert!(said.is_empty(), "{:?} to {}", said[0].message(), said[0].to);
}

#[test]
fn a_duplicate_that_advertises_a_forbidden_address_is_not_pinged() {
    // An unknown score starts a vote. The highest score makes the node ping the duplicate
    // immediately.
    for score in [0, u16::MAX] {
        let mut world = cluster(quiet(), &[A, B, C]);
        world.act(A, |twin, _| twin.allow(|&address| address < 100));
        let header = world.header(A);
        let generation = !world.node(A).local().generation;
        let duplicate = Update::alive(id(A), NodeInfo::new(at(0), generation, 200));
        world.inject_bytes(A, 50, &forge(&header, conflict_ping(7, score), &[duplicate])).unwrap();
        world.run(10_000);
        assert!(world.sent().iter().all(|sent| sent.to != 200), "score {score}");
    }
}

#[test]
fn a_third_node_with_the_same_id_is_pinged_when_a_duplicate_names_it() {
    let mut world = cluster(quiet(), &[A, B, C]);
    let header = world.header(A);
    let generation = world.node(A).local().generation;
    let [duplicate, third] = [50, 51].map(|address| {
        Update::alive(id(A), NodeInfo::new(at(0), generation.wrapping_add(address), address))
    });
    world.inject_bytes(A, 50, &forge(&header, conflict_ping(7, 1), &[duplicate, third])).unwrap();
    world.run(100);
    assert!(world.sent().iter().any(|sent| sent.to == 51));
}

/// A member that suspects the ID responds to the winner's record with another ping.
#[test]
fn the_loser_refers_to_the_winner_at_most_once_per_round_trip() {
    let mut world = resolved_conflict();
    let (_, loser) = winner_and_loser(&world);
    world.run(5_000);
    world.intercept();
    for seq in 0..10 {
        let bytes = forge_padded(&world.header(D), ping(seq, A));
        world.inject_bytes(loser, D, &bytes).unwrap();
    }
    assert_eq!(world.intercept().len(), 1);
}

#[test]
fn a_duplicate_is_resolved_even_if_the_metadata_of_the_holder_is_longer_than_a_join() {
    let mut world = World::<16, 1_024>::empty(Config::lan());
    world.start(C);
    world.start_as(50, Identity::new(id(A), 50).with_metadata(&[7; 400]));
    world.join(50, C);
    world.run(15_000);
    world.start_as(51, Identity::new(id(A), 51));
    world.join(51, C);
    world.run(30_000);
    assert_eq!(world.node(51).lifecycle(), Lifecycle::IdLost);
}
