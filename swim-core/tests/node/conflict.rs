//! ID conflicts: the check of a rival, and the wait of a node that has lost its ID.

use std::time::Duration;

use swim_protocol::storage::Growable;
use swim_protocol::unstable::NodeExt;
use swim_protocol::wire::{
    Header, IdQuery, IdStatus, KnownTargetState, Message, Page, TableCoverage, Welcome,
};
use swim_protocol::{Config, Event, Identity, Instant, Layered, Lifecycle, Monitor, Phi, Status};

use crate::harness::*;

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
        events
            .into_iter()
            .filter(|event| {
                matches!(
                    event,
                    Event::IdLost { .. } | Event::IdDefended { .. } | Event::IdRegained { .. }
                )
            })
            .collect()
    };
    let of_winner = conflicts(world.events(winner));
    let of_loser = conflicts(world.events(loser));
    assert_eq!(of_winner, [Event::IdDefended { other_address: loser }]);
    assert_eq!(of_loser, [Event::IdLost { other_address: winner }]);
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
    let gone = world.until_dead(C, A);
    world.until(loser, Event::IdRegained { other_address: winner });
    assert!(
        world.now.saturating_duration_since(gone) <= Duration::from_secs(1),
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
    world.pause(winner, 60_000);
    assert_eq!(world.node(loser).lifecycle(), Lifecycle::Alive);
    world.run(30_000);
    let (winner, _) = winner_and_loser(&world);
    assert_eq!(world.node(C).member(A).unwrap().address, Some(winner));
}

#[test]
fn one_of_two_nodes_that_join_at_once_gets_the_id_of_a_crashed_member() {
    let mut world = cluster(Config::lan(), &[A, C]);
    world.kill(A);
    for address in [50, 51] {
        world.start_as(address, Identity::new(id(A), address));
        world.join(address, C);
    }
    world.run(10_000);
    let (winner, _) = winner_and_loser(&world);
    assert_eq!(world.node(C).member(A).unwrap().address, Some(winner));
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
        assert!(
            !events.iter().any(|event| matches!(
                event,
                Event::IdLost { .. } | Event::IdDefended { .. } | Event::IdRegained { .. }
            )),
            "{events:?}"
        );
    }
}

/// The address of the process that takes the ID of `A` in [`lose_id`].
const WINNER: u16 = 51;

/// Returns a response to an ID query, which lists the process at [`WINNER`] with `status`.
fn id_status(seq: u32, status: Option<Status>) -> Option<Message<u16>> {
    let incarnation = successor(A, WINNER).state.incarnation;
    let state = status.map(|status| KnownTargetState { incarnation, status });
    Some(Message::IdStatus(IdStatus { seq, state }))
}

/// Runs until the next ID query to `address`, and returns its sequence number.
fn next_query(world: &mut World, address: u16) -> u32 {
    world.next(|sent| sent.to == address && sent.id_query().is_some()).id_query().unwrap()
}

/// Makes `node` lose its ID to a later process at [`WINNER`].
pub fn lose_id(world: &mut World, node: u16) {
    world.gossip_from(B, node, &[successor(A, WINNER)]);
    let seq = next_query(world, WINNER);
    let response = forge(&world.header(A), id_status(seq, Some(Status::Alive)), &[]);
    world.inject_bytes(node, WINNER, &response).unwrap();
    assert_eq!(world.node(node).lifecycle(), Lifecycle::IdLost);
    world.sent();
}

#[test]
fn the_relay_decides_a_check_if_the_rival_is_out_of_reach() {
    type Response = fn(u32) -> Option<Message<u16>>;
    let cases: [(Response, _, _); 3] =
        [(ack, Lifecycle::IdLost, 0), (nack, Lifecycle::Alive, 2), (|_| None, Lifecycle::Alive, 0)];
    for (response, lifecycle, epoch) in cases {
        let mut world = alone_with(passive(), &[B]);
        world.gossip_from(B, A, &[successor(A, WINNER)]);
        let request = world.sent().iter().find_map(Sent::request).unwrap();
        assert_eq!((request.target, request.address), (id(A), WINNER));
        world.inject(A, B, response(request.seq), &[]).unwrap();
        world.run(10_000);
        let node = world.node(A);
        assert_eq!((node.lifecycle(), node.local().incarnation.epoch()), (lifecycle, epoch));
    }
}

#[test]
fn a_member_responds_to_an_id_query_with_its_row_of_the_sender() {
    let mut world = alone_with(passive(), &[B, C]);
    world.gossip(A, &[left(C, 3)]);
    let listed = |steps, status| Some(KnownTargetState { incarnation: at(steps), status });
    for (sender, state) in [(B, listed(0, Status::Alive)), (C, listed(3, Status::Left)), (D, None)]
    {
        let query = Some(Message::IdQuery(IdQuery { seq: 7 }));
        world.inject_bytes(A, 50, &forge(&world.header(sender), query, &[alive(E, 0)])).unwrap();
        let reply = world.sent().pop().unwrap();
        assert_eq!(reply.message(), Some(Message::IdStatus(IdStatus { seq: 7, state })));
        assert_eq!(world.status(A, E), None, "nothing is merged");
    }
}

#[test]
fn the_loser_forgets_its_members_and_is_not_synchronized() {
    let mut world = alone_with(quiet(), &[B, C]);
    lose_id(&mut world, A);
    let events = world.events(A);
    assert!([B, C].iter().all(|&member| events.contains(&Event::MemberForgotten(id(member)))));
    let node = world.node(A);
    assert_eq!((node.members().len(), node.local().status), (1, Status::Left));
    assert_eq!(node.id_holder().map(|holder| holder.address), Some(WINNER));
    assert!(!node.is_synchronized());
}

#[test]
fn only_a_death_or_leave_in_the_current_round_returns_the_id() {
    for end in [Status::Dead, Status::Left] {
        let mut world = alone_with(quiet(), &[B]);
        lose_id(&mut world, A);
        let old = next_query(&mut world, B);
        // Silence does not return the ID either.
        world.run(1_000_000);
        let seq = next_query(&mut world, B);
        let ignored = [
            (old, Some(end)),
            (seq, Some(Status::Suspect)),
            (seq, Some(Status::Alive)),
            (seq, None),
        ];
        for (seq, status) in ignored {
            world.inject(A, B, id_status(seq, status), &[]).unwrap();
            assert_eq!(world.node(A).lifecycle(), Lifecycle::IdLost, "{status:?}");
        }
        world.inject(A, B, id_status(seq, Some(end)), &[]).unwrap();
        assert_eq!(world.node(A).lifecycle(), Lifecycle::Alive);
    }
}

/// If two losers responded to each other, both would regain the ID, and could lose it again.
#[test]
fn a_loser_responds_only_to_a_later_process_with_its_id() {
    let mut world = world(passive());
    world.start_with_secret(A, Identity::new(id(A), A), 1_000);
    world.introduce(A, &[B]);
    lose_id(&mut world, A);
    let (earlier, later) = (at(0), successor(A, WINNER).state.incarnation);
    assert!(earlier < world.node(A).local().incarnation);
    for (incarnation, is_answered) in [(earlier, false), (later, true)] {
        let header = Header { incarnation, ..world.header(A) };
        let query = forge(&header, Some(Message::IdQuery(IdQuery { seq: 7 })), &[]);
        world.inject_bytes(A, WINNER, &query).unwrap();
        let is_status = |sent: &Sent| matches!(sent.message(), Some(Message::IdStatus(_)));
        assert_eq!(world.sent().iter().any(is_status), is_answered);
    }
}

#[test]
fn the_id_returns_after_a_minute_if_members_do_not_know_its_holder() {
    let incarnation = swim_protocol::Incarnation::default();
    let predecessor = KnownTargetState { incarnation, status: Status::Dead };
    for state in [None, Some(predecessor)] {
        let mut world = alone_with(quiet(), &[B]);
        lose_id(&mut world, A);
        for (millis, lifecycle) in [(55_000, Lifecycle::IdLost), (6_000, Lifecycle::Alive)] {
            world.run(millis);
            let seq = next_query(&mut world, B);
            world.inject(A, B, Some(Message::IdStatus(IdStatus { seq, state })), &[]).unwrap();
            assert_eq!(world.node(A).lifecycle(), lifecycle, "{state:?}");
        }
    }
}

#[test]
fn the_holder_is_unreachable_after_a_silence_that_scales_with_the_preset() {
    for (config, millis) in [(Config::lan(), 120_000), (Config::radio(), 1_200_000)] {
        let mut world = alone_with(config, &[B]);
        lose_id(&mut world, A);
        // A node that does not run has not asked.
        world.pause(A, 2 * millis);
        world.run(millis - 1);
        assert!(!world.node(A).id_holder().unwrap().is_unreachable);
        world.run(1);
        assert!(world.node(A).id_holder().unwrap().is_unreachable);
        let seq = next_query(&mut world, B);
        world.inject(A, B, id_status(seq, Some(Status::Alive)), &[]).unwrap();
        assert!(!world.node(A).id_holder().unwrap().is_unreachable);
    }
}

#[test]
fn the_last_member_hands_over_its_id_despite_a_short_outage() {
    let mut world = cluster(quiet(), &[A]);
    world.start_as(50, Identity::new(id(A), 50));
    world.join(50, A);
    world.run(5_500);
    assert_eq!(world.node(50).lifecycle(), Lifecycle::IdLost);
    let end = world.now.saturating_add(world.config.probe_interval);
    world.lose(move |sent| sent.at < end);
    world.act(A, |twin, now| twin.leave(now));
    world.until_announced(A);
    assert_eq!(world.node(50).lifecycle(), Lifecycle::Alive);
}

#[test]
fn the_loser_sends_only_four_queries_a_second_and_asks_all_its_contacts() {
    let mut world = alone_with(quiet(), &[B, C, D, E, F]);
    lose_id(&mut world, A);
    for message in [ping(1, A), ack(1), nack(1), request(1, C, 5), join(1), last_page(1)] {
        world.inject(A, C, message, &[suspect(A, 9, C)]).unwrap();
    }
    world.run(9_999);
    let sent = world.sent();
    assert!(sent.iter().all(|sent| sent.id_query().is_some() && sent.updates().is_empty()));
    assert_eq!(sent.len(), 41, "the join gets a query too");
    assert!([B, C, D, E, F, WINNER].iter().all(|&to| sent.iter().any(|sent| sent.to == to)));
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

#[test]
fn the_application_can_rejoin_the_loser_when_the_winner_is_gone() {
    let mut world = resolved_conflict();
    let (winner, loser) = winner_and_loser(&world);
    world.kill(winner);
    world.until_dead(C, A);
    world.events(loser);
    world.act(loser, |twin, now| twin.rejoin(now));
    assert_eq!(world.node(loser).lifecycle(), Lifecycle::Alive);
    world.run(30_000);
    let known = world.node(C).member(A).unwrap();
    assert_eq!((known.address, known.status), (Some(loser), Status::Alive));
    assert_eq!(world.node(loser).lifecycle(), Lifecycle::Alive);
    let events = world.events(loser);
    assert!(
        !events.iter().any(|event| matches!(
            event,
            Event::IdLost { .. } | Event::IdDefended { .. } | Event::IdRegained { .. }
        )),
        "{events:?}"
    );
}

#[test]
fn the_loser_that_returns_too_early_loses_again() {
    let mut world = resolved_conflict();
    let (winner, loser) = winner_and_loser(&world);
    world.act(loser, |twin, now| twin.rejoin(now));
    world.run(30_000);
    assert_eq!(winner_and_loser(&world), (winner, loser));
}

#[test]
fn a_rival_at_a_forbidden_address_is_not_checked() {
    let mut world = cluster(quiet(), &[A, B, C]);
    world.act(A, |twin, _| twin.allow(|&address| address < 100));
    world.gossip_from(B, A, &[successor(A, 200)]);
    world.run(10_000);
    assert!(world.sent().iter().all(|sent| sent.to != 200));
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

/// Returns a node that has lost its ID after `prepare`, and that monitors its former peer `B`.
fn layered_loser(prepare: fn(&mut TestNode)) -> Layered<TestNode, Monitor> {
    let now = Instant::ZERO;
    let storage = Growable::new(8, 0);
    let node = TestNode::new(Identity::new(id(A), A), passive(), storage, 1, now).unwrap();
    let mut node = Layered::new(node, Monitor::new(id(B), Duration::from_secs(1), now).unwrap());
    let header = |sender| world(passive()).header(sender);
    let mut gossip = forge(&header(B), None, &[alive(B, 0), successor(A, WINNER)]);
    node.handle_datagram(B, &mut gossip, now).unwrap();
    node.handle_timeout(now);
    let mut buffer = [0; 1_400];
    let mut query = None;
    while let Some(sent) = node.poll_transmit(now, &mut buffer) {
        let sent = Sent { at: now, from: A, to: sent.to, bytes: buffer[..sent.len].to_vec() };
        query = query.or(sent.id_query());
    }
    prepare(&mut node.node);
    let mut response = forge(&header(A), id_status(query.unwrap(), Some(Status::Alive)), &[]);
    node.handle_datagram(WINNER, &mut response, now).unwrap();
    while node.poll_event().is_some() {}
    assert!(node.is_alone());
    node
}

/// Otherwise, regaining the ID would cancel the leave.
#[test]
fn losing_the_id_completes_a_pending_leave() {
    let node = layered_loser(|node| node.leave(Instant::ZERO));
    assert_eq!((node.lifecycle(), node.is_leave_pending()), (Lifecycle::Left, false));
}

#[test]
fn a_member_that_the_loser_has_forgotten_has_the_highest_phi() {
    let mut node = layered_loser(|_| {});
    let now = node.layers.next_ping_at();
    node.handle_timeout(now);
    assert_eq!(node.layers.phi(now), Phi::MAX);
}
