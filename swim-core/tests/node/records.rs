//! Records: how updates are merged, and how IDs, epochs and incarnations order them.

use std::time::Duration;

use swim_protocol::error::PacketError;
use swim_protocol::storage::Growable;
use swim_protocol::wire::{Message, Ping};
use swim_protocol::{Config, Event, Identity, Incarnation, Instant, Lifecycle, NodeId, Status};

use crate::harness::*;

// How updates change the member table, and which of them are gossiped.

/// memberlist: AliveNode_NewNode.
#[test]
fn a_new_live_member_is_reported_and_gossiped() {
    let mut world = world(passive());
    world.start(A);
    world.run(70);
    world.gossip(A, &[alive(B, 0)]);
    assert_eq!(world.events(A), [Event::MemberJoined(id(B))]);
    assert_eq!(world.node(A).member(B).unwrap().since, world.now);
    assert_eq!(world.poll_gossip(A).updates(), [alive(B, 0)]);
}

/// memberlist: AliveNode_Idempotent.
#[test]
fn the_same_alive_twice_is_one_event_and_one_broadcast() {
    let mut world = world(passive());
    world.start(A);
    world.gossip(A, &[alive(B, 3)]);
    // Use up the transmissions of the first broadcast. A second broadcast would reset the count.
    for _ in 0..10 {
        assert_eq!(world.poll_gossip(A).updates(), [alive(B, 3)]);
    }
    world.gossip(A, &[alive(B, 3)]);
    assert_eq!(world.poll_gossip(A).updates(), []);
    assert_eq!(world.events(A), [Event::MemberJoined(id(B))]);
    assert_eq!(world.stats(A).updates_applied, 1);
}

/// memberlist: AliveNode_ChangeMeta.
#[test]
fn new_metadata_is_visible_when_the_update_is_reported() {
    let mut world = alone_with(passive(), &[B]);
    world.gossip(A, &[alive_with(B, 2, b"new")]);
    assert_eq!(world.events(A), [Event::MemberUpdated(id(B))]);
    assert_eq!(world.node(A).member(B).unwrap().metadata, b"new");
    assert_eq!(world.poll_gossip(A).updates(), [alive_with(B, 2, b"new")]);
}

/// memberlist: AliveNode_Refute.
#[test]
fn a_node_refutes_forged_updates_about_itself() {
    let mut world = world(passive());
    world.start(A);
    world.act(A, |twin, now| twin.set_metadata(b"mine", now)).unwrap();
    let forged = alive_with(A, 2, b"forged");
    world.gossip(A, &[forged]);
    assert_eq!((world.node(A).local().metadata, world.node(A).incarnation()), (&b"mine"[..], 3));
    let told = world.poll_gossip(A);
    let mine = told.about(A).unwrap();
    assert_eq!((mine.state.incarnation, mine.info.unwrap().metadata), (at(3), &b"mine"[..]));
    assert_eq!(told.updates().len(), 1);
    assert_eq!(world.events(A), []);
}

/// An echo of the node's own update is not a suspicion.
#[test]
fn an_echo_of_its_own_update_is_not_refuted() {
    let mut world = world(passive());
    world.start(A);
    world.act(A, |twin, now| twin.set_metadata(b"mine", now)).unwrap();
    let echo = world.poll_gossip(A);
    world.gossip(A, &[echo.about(A).unwrap()]);
    assert_eq!((world.node(A).incarnation(), world.stats(A).refutations), (1, 0));
}

/// memberlist: DeadNodeLeft. The member needs a higher incarnation, because updates are merged as a
/// lattice.
#[test]
fn a_member_that_left_returns_at_another_address_without_delay() {
    let mut world = alone_with(passive(), &[B]);
    world.gossip(A, &[left(B, 5)]);
    assert_eq!(world.events(A), [Event::MemberLeft(id(B))]);
    let mut elsewhere = alive(B, 1);
    elsewhere.info.as_mut().unwrap().address = 77;
    world.gossip(A, &[elsewhere]);
    assert_eq!(world.known(A, B), Some((Status::Left, 5)), "not at a lower incarnation");
    let mut elsewhere = alive(B, 6);
    elsewhere.info.as_mut().unwrap().address = 77;
    world.gossip(A, &[elsewhere]);
    assert_eq!(world.known(A, B), Some((Status::Alive, 6)));
    assert_eq!(world.node(A).member(B).unwrap().address, Some(77));
    assert_eq!(world.events(A), [Event::MemberJoined(id(B))]);
}

/// memberlist: SuspectNode_NoNode.
#[test]
fn a_suspicion_of_an_unknown_node_is_ignored() {
    let mut world = world(passive());
    world.start(A);
    world.gossip(A, &[suspect(B, 4, C)]);
    assert_eq!((world.node(A).members().len(), world.stats(A).ignored_unknown_members), (1, 1));
    assert_eq!((world.events(A), world.poll_gossip(A).updates()), (vec![], vec![]));
}

/// memberlist: DeadNode_NoNode. The death is not reported, but is stored so that a late Alive
/// update cannot revive the node.
#[test]
fn the_death_of_an_unknown_node_is_stored_and_not_reported() {
    for end in [dead(B, 4), left(B, 4)] {
        let mut world = world(passive());
        world.start(A);
        world.gossip(A, &[end]);
        assert_eq!(world.known(A, B), Some((end.state.status, 4)));
        assert_eq!(
            (world.node(A).member(B).unwrap().address, world.node(A).live_count()),
            (None, 1)
        );
        world.gossip(A, &[suspect(B, 9, C), alive(B, 4)]);
        assert_eq!(world.known(A, B), Some((end.state.status, 4)));
        assert_eq!(world.events(A), []);
        world.gossip(A, &[alive(B, 5)]);
        assert_eq!(world.events(A), [Event::MemberJoined(id(B))]);
    }
}

/// memberlist: DeadNode_Double. Unlike memberlist, the node stores the higher incarnation.
/// Otherwise an Alive update between the two incarnations would revive the member.
#[test]
fn a_repeated_death_is_reported_once_and_keeps_the_highest_incarnation() {
    let mut world = alone_with(passive(), &[B, C]);
    world.report_dead(A, &[B]);
    world.events(A);
    for _ in 0..10 {
        world.poll_gossip(A);
    }
    world.gossip(A, &[dead(B, 0)]);
    assert_eq!(world.poll_gossip(A).updates(), []);
    let since = world.node(A).member(B).unwrap().since;
    world.run(10);
    world.gossip(A, &[dead(B, 10)]);
    world.gossip(A, &[alive(B, 2)]);
    assert_eq!(world.known(A, B), Some((Status::Dead, 10)));
    assert_eq!(world.node(A).member(B).unwrap().since, since);
    assert_eq!((world.events(A), world.stats(A).died), (vec![], 1));
}

/// memberlist: DeadNode_AliveReplay.
#[test]
fn an_alive_update_at_the_same_incarnation_revives_no_dead_member() {
    let mut world = alone_with(passive(), &[B]);
    world.report_dead(A, &[B]);
    world.events(A);
    world.gossip(A, &[alive(B, 0)]);
    assert_eq!(world.known(A, B), Some((Status::Dead, 0)));
    assert_eq!(world.events(A), []);
}

/// On a congested link, the ack of a further ping could come after the suspicion has expired.
#[test]
fn a_suspect_refutes_in_its_own_probe_without_a_further_round_trip() {
    for (number, expected) in [(1, (Status::Alive, 1)), (2, (Status::Suspect, 0))] {
        let mut world = alone_with(passive(), &[B, C]);
        world.gossip(A, &[suspect(B, 0, C)]);
        let ping = Ping { seq: 7, target: id(A), known_state: None, digest: None };
        world.inject(A, B, Some(Message::Ping(ping)), &[alive(B, number)]).unwrap();
        assert_eq!(world.known(A, B), Some(expected));
    }
}

/// On a congested link, most members are suspects, so their probes carry most of the gossip.
#[test]
fn a_suspects_probe_also_delivers_the_refutations_of_others() {
    let mut world = alone_with(passive(), &[B, C, D]);
    world.gossip(A, &[suspect(B, 0, D), suspect(C, 0, D)]);
    let ping = Ping { seq: 7, target: id(A), known_state: None, digest: None };
    world.inject(A, B, Some(Message::Ping(ping)), &[alive(C, 1)]).unwrap();
    assert_eq!(world.known(A, C), Some((Status::Alive, 1)));
}

/// memberlist: MergeState.
#[test]
fn dead_members_of_a_received_table_become_suspects() {
    let mut world = alone_with(passive(), &[B, C, D]);
    world.gossip(A, &[suspect(B, 1, C)]);
    world.events(A);
    let rows = [alive(B, 2), suspect(C, 0, E), dead(D, 0), alive(E, 1), dead(F, 3)];
    world.inject(A, UNKNOWN_NODE, last_page(9), &rows).unwrap();
    assert_eq!(world.known(A, B), Some((Status::Alive, 2)));
    assert_eq!(world.known(A, C), Some((Status::Suspect, 0)));
    assert_eq!(world.known(A, D), Some((Status::Suspect, 0)), "it can refute");
    assert_eq!(world.known(A, E), Some((Status::Alive, 1)));
    assert_eq!(world.known(A, F), None, "the death of an unknown node");
    let events = world.events(A);
    let joins = events.iter().filter(|event| matches!(event, Event::MemberJoined(_))).count();
    assert_eq!((joins, events.len()), (1, 1), "suspicions wait for a ping: {events:?}");
    assert!(events.contains(&Event::MemberJoined(id(E))));
}

/// A member that has left is listed as left, regardless of the source.
#[test]
fn a_received_table_is_merged_with_members_that_left() {
    let mut world = alone_with(passive(), &[B]);
    world.inject(A, UNKNOWN_NODE, last_page(9), &[left(B, 0)]).unwrap();
    assert_eq!(world.events(A), [Event::MemberLeft(id(B))]);
}

#[test]
fn different_records_at_one_incarnation_converge() {
    let contents = [alive_with(B, 3, b"one"), alive_with(B, 3, b"two")];
    for order in [[0, 1], [1, 0]] {
        let mut world = alone_with(passive(), &[B]);
        order.iter().for_each(|&n| world.gossip(A, &[contents[n]]));
        assert_eq!(world.node(A).member(B).unwrap().metadata, b"two");
    }
}

#[test]
fn left_outranks_dead_and_nothing_outranks_left() {
    for order in [[dead(B, 1), left(B, 1)], [left(B, 1), dead(B, 1)]] {
        // The death of an unknown node is accepted immediately.
        let mut world = alone_with(passive(), &[C]);
        for update in order {
            world.gossip(A, &[update]);
        }
        world.gossip(A, &[alive(B, 1), suspect(B, 1, C)]);
        assert_eq!(world.known(A, B), Some((Status::Left, 1)));
    }
}

#[test]
fn metadata_too_long_for_the_table_is_reported_and_forwarded_as_a_referral() {
    let mut world: World<16, 4> = World::empty(passive());
    world.start(A);
    world.gossip(A, &[alive_with(B, 1, b"too long")]);
    let warning = Event::Warning(swim_protocol::Warning::MetadataTruncated(id(B)));
    assert_eq!(world.events(A), [Event::MemberJoined(id(B)), warning]);
    assert_eq!(world.node(A).member(B).unwrap().metadata, b"");
    assert_eq!(world.poll_gossip(A).updates(), [alive(B, 1).into_referral()]);
    world.gossip(A, &[alive_with(B, 1, b"too long")]);
    assert_eq!(world.stats(A).metadata_too_long, 1, "not compared");
    world.gossip(A, &[alive_with(B, 2, b"fits")]);
    assert_eq!(world.node(A).member(B).unwrap().metadata, b"fits");
    assert_eq!(world.poll_gossip(A).updates(), [alive_with(B, 2, b"fits")]);
}

#[test]
fn truncated_metadata_is_an_update_only_if_it_changes_the_row() {
    let mut world: World<16, 4> = World::empty(passive());
    world.start(A);
    world.gossip(A, &[alive_with(B, 1, b"fits")]);
    world.events(A);
    world.gossip(A, &[alive_with(B, 2, b"too long")]);
    let warning = Event::Warning(swim_protocol::Warning::MetadataTruncated(id(B)));
    assert_eq!(world.events(A), [Event::MemberUpdated(id(B)), warning]);
    world.gossip(A, &[alive_with(B, 3, b"too long")]);
    assert_eq!(world.events(A), []);
}

#[test]
fn tombstones_expire() {
    let mut world = alone_with(quiet(), &[B, C]);
    world.add_stub(B);
    world.gossip(A, &[left(C, 0)]);
    world.run(599_999);
    assert_eq!(world.known(A, C), Some((Status::Left, 0)));
    world.run(1);
    assert_eq!((world.known(A, C), world.stats(A).reaped), (None, 1));
}

// Incarnations, epochs and restarts.

#[test]
fn a_restart_in_any_epoch_supersedes_its_predecessor_in_one_round_trip() {
    const BEFORE: u32 = 3_000_000_000;
    for epoch in [0, BEFORE - 1, BEFORE, BEFORE + 1] {
        let mut world = alone_with(quiet(), &[]);
        let identity = Identity::new(id(B), B);
        world.start_with_secret(B, identity.with_epoch(BEFORE).with_metadata(b"before"), 7);
        world.fill_tables(&[A, B]);
        world.start_with_secret(B, identity.with_epoch(epoch), first_secret(0));
        world.join(B, A);
        world.run(0);
        let (listed, own) = (world.node(A).member(B).unwrap(), world.node(B).local());
        assert_eq!((listed.incarnation, listed.metadata), (own.incarnation, &b""[..]), "{epoch}");
        assert_eq!(own.incarnation.epoch(), BEFORE + 1);
        assert_eq!(world.events(A), [Event::MemberRestarted(id(B))]);
        assert!(world.events(B).contains(&Event::JoinAccepted { seed: A, by: id(A) }));
    }
}

#[test]
fn the_first_epoch_is_capped_so_that_a_successor_can_supersede_it() {
    const CAP: u32 = u32::MAX - (1 << 24);
    let mut world = alone_with(quiet(), &[]);
    for (secret, epoch) in [(7, CAP), (first_secret(0), CAP + 1)] {
        world.start_with_secret(B, Identity::new(id(B), B).with_epoch(u32::MAX), secret);
        world.join(B, A);
        world.run(0);
        assert_eq!(world.node(A).member(B).unwrap().incarnation.epoch(), epoch);
    }
}

#[test]
fn a_restart_after_its_death_was_declared_is_a_join() {
    let mut world = cluster(quiet(), &[A, B]);
    world.kill(A);
    world.until_dead(B, A);
    world.events(B);
    world.start(A);
    world.join(A, B);
    world.run(0);
    assert_eq!(world.status(B, A), Some(Status::Alive));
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
    assert!(!world.events(50).iter().any(|event| matches!(
        event,
        Event::IdLost { .. } | Event::IdDefended { .. } | Event::IdRegained { .. }
    )));
}

#[test]
fn a_refutation_of_the_last_number_takes_the_next_epoch() {
    let mut world = cluster(quiet(), &[A, B]);
    world.gossip(B, &[suspect(A, u16::MAX.into(), C)]);
    world.run(10_000);
    let listed = world.node(B).member(A).unwrap();
    assert_eq!((listed.status, listed.incarnation), (Status::Alive, Incarnation::new(1, 0, 0)));
    assert!(!world.events(B).contains(&Event::MemberRestarted(id(A))));
}

#[test]
fn a_record_from_a_distant_epoch_does_not_lock_out_a_new_node() {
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

// Members whose IDs have different lengths on the wire.

/// An ack to an unverified address is no larger than the ping, and the leaving member has the
/// longer ID.
#[test]
fn a_prober_with_a_short_id_learns_of_a_leave_from_the_ack() {
    let mut now = Instant::ZERO;
    let [mut prober, mut leaver] = [(1, 1), (u64::MAX, 2)].map(|(id, address)| {
        let identity = Identity::new(NodeId::new(id), address);
        TestNode::new(identity, Config::lan(), Growable::new(4, 0), id.into(), now).unwrap()
    });
    prober.add_seed(2, now).unwrap();
    let mut buffer = [0; 1_400];
    for step in 0..300 {
        now = now.saturating_add(Duration::from_millis(100));
        if step == 200 {
            leaver.leave(now);
        }
        leaver.handle_timeout(now);
        while let Some(packet) = leaver.poll_transmit(now, &mut buffer) {
            // The gossip about the leave is lost.
            if step < 200 {
                let _ = prober.handle_datagram(2, &mut buffer[..packet.len], now);
            }
        }
        prober.handle_timeout(now);
        while let Some(request) = prober.poll_transmit(now, &mut buffer) {
            let _ = leaver.handle_datagram(1, &mut buffer[..request.len], now);
            while let Some(reply) = leaver.poll_transmit(now, &mut buffer) {
                let _ = prober.handle_datagram(2, &mut buffer[..reply.len], now);
            }
        }
        while prober.poll_event().or_else(|| leaver.poll_event()).is_some() {}
    }
    assert_eq!(prober.member(leaver.id()).map(|member| member.status), Some(Status::Left));
}
