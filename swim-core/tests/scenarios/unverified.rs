//! Unverified addresses, which a cleartext packet assigns to members but which have not responded
//! yet.

use std::time::Duration;

use swim_protocol::storage::MAX_VALIDATIONS;
use swim_protocol::wire::{Ack, Join, Message, Update};
use swim_protocol::{Config, Event, NodeInfo, Status};

use crate::harness::*;

/// An address at which no process runs anymore.
const EARLIER_ADDRESS: u16 = 50;

/// Delivers gossip that any machine could forge.
fn forge_gossip(world: &mut World, from: u16, updates: &[Update<'_, u16>]) {
    let bytes = forge(&world.header(from), None, updates);
    world.inject_bytes(A, from, &bytes).expect("gossip");
}

/// Delivers the alive record of `sender` from its own address. Returns the length of the packet.
fn forge_introduction(world: &mut World, sender: u16, message: Option<Message<u16>>) -> usize {
    let bytes = forge(&world.header(sender), message, &[alive(sender, 0)]);
    world.inject_bytes(A, sender, &bytes).expect("an introduction");
    bytes.len()
}

#[test]
fn only_one_of_many_unresponsive_senders_is_admitted() {
    let ack = Ack::new(1);
    for message in [Some(Message::Ack(ack)), Some(Message::Join(Join { seq: 1 }))] {
        let mut world = cluster(passive(), &[A, B]);
        forge_introduction(&mut world, C, message);
        assert_eq!(world.known(A, C), Some((Status::Alive, 0)));
        for sender in 100..140 {
            let forged_len = forge_introduction(&mut world, sender, message);
            world.run(1_000);
            assert_eq!(world.known(A, sender), None);
            let sent = world.sent();
            let replies = sent.iter().filter(|sent| sent.to == sender);
            let replied_len: usize = replies.map(|sent| sent.bytes.len()).sum();
            assert!(replied_len <= 4 * forged_len, "{replied_len} for {forged_len}");
        }
    }
}

#[test]
fn a_node_joins_with_its_first_request_while_joins_are_forged() {
    let mut world = cluster(passive(), &[A, B]);
    forge_introduction(&mut world, D, Some(Message::Join(Join { seq: 1 })));
    world.start(C);
    world.join(C, A);
    world.run(0);
    assert_eq!(world.known(A, C), Some((Status::Alive, 0)));
    assert_eq!(world.known(C, B), Some((Status::Alive, 0)));
    assert_eq!((world.stats(C).joins_sent, world.stats(A).unverified_address_pings), (1, 1));
}

#[test]
fn a_member_reported_by_an_unknown_node_is_admitted_once_it_acks() {
    let mut world = cluster(passive(), &[A, B]);
    world.start(C);
    forge_gossip(&mut world, UNKNOWN_NODE, &[alive(C, 0), alive(D, 0)]);
    world.run(0);
    assert_eq!(world.known(A, C), Some((Status::Alive, 0)));
    assert_eq!(world.known(A, D), None);
    assert_eq!((world.stats(A).unverified_address_pings, world.stats(A).acks_unexpected), (2, 0));
}

#[test]
fn one_new_member_reported_by_a_member_is_admitted_at_once() {
    let mut world = cluster(passive(), &[A, B]);
    forge_gossip(&mut world, B, &[alive(C, 0), alive(D, 0)]);
    world.run(0);
    assert_eq!(world.known(A, C), Some((Status::Alive, 0)));
    assert_eq!(world.known(A, D), None);
}

#[test]
fn a_live_member_is_not_moved_to_an_unresponsive_address() {
    let mut world = cluster(passive(), &[A, B, C]);
    let info = NodeInfo { address: D, ..alive(C, 1).info.expect("a description") };
    forge_gossip(&mut world, B, &[Update::alive(id(C), info)]);
    world.run(10_000);
    assert_eq!(world.node(A).member(C).and_then(|member| member.address), Some(C));
}

#[test]
fn an_unverified_member_does_not_become_a_lost_peer() {
    let mut world =
        cluster(Config::lan().with_tuning(|tuning| tuning.anti_entropy = false), &[A, B]);
    forge_gossip(&mut world, B, &[alive(C, 0)]);
    world.run(60_000);
    assert_eq!(world.known(A, C), Some((Status::Dead, 0)));
    world.run(300_000);
    assert_eq!(world.stats(A).reconnects, 0);
}

#[test]
fn a_live_member_is_not_replaced_while_all_validation_slots_are_in_use() {
    let mut world = cluster(passive(), &[A, B, C]);
    occupy_validation_slots(&mut world);
    assert_eq!(world.stats(A).validations_full, 0);
    let replacement = [record_of_other_process(&world, C, D)];
    forge_gossip(&mut world, B, &replacement);
    // Even an authentic record may describe an earlier process, which had a higher incarnation.
    world.gossip_from(B, A, &replacement);
    assert_eq!(world.stats(A).validations_full, 2);
    world.run(5_000);
    assert_eq!(world.known(A, C), Some((Status::Alive, 1)));
    assert!(!world.events(A).contains(&Event::MemberSuspected(id(C))));
    assert_eq!(world.node(A).member(C).and_then(|member| member.address), Some(C));
}

#[test]
fn a_crashed_member_is_replaced_while_all_validation_slots_are_in_use() {
    let mut world = cluster(passive(), &[A, B, C]);
    let replacement = [record_of_other_process(&world, C, D)];
    world.kill(C);
    for expected in [C, D] {
        occupy_validation_slots(&mut world);
        world.gossip_from(B, A, &replacement);
        assert_eq!(world.node(A).member(C).and_then(|member| member.address), Some(expected));
        world.run(600);
    }
}

#[test]
fn a_live_member_that_is_replaced_after_a_lost_ping_gets_its_address_back() {
    let mut world = cluster(quiet(), &[A, B, C, D]);
    world.run(12_000);
    let stale = [record_of_other_process(&world, C, EARLIER_ADDRESS)];
    let lost_until = world.now.saturating_add(Duration::from_millis(200));
    world.lose(move |sent| (sent.from, sent.to) == (A, C) && sent.at < lost_until);
    for (relay, expected) in [(B, C), (D, EARLIER_ADDRESS)] {
        occupy_validation_slots(&mut world);
        world.gossip_from(relay, A, &stale);
        assert_eq!(world.node(A).member(C).and_then(|member| member.address), Some(expected));
        world.run(200);
    }
    assert_address_is_restored(&mut world, C, 6_000);
}

#[test]
fn a_live_member_that_is_replaced_while_suspect_gets_its_address_back() {
    let mut world = cluster(quiet(), &[A, B, C, D]);
    world.run(12_000);
    let stale = [record_of_other_process(&world, C, EARLIER_ADDRESS)];
    let lost_until = world.now.saturating_add(Duration::from_millis(600));
    world.lose(move |sent| sent.to == C && sent.at < lost_until);
    world.gossip_from(B, A, &[suspect(C, 0, B)]);
    world.run(600);
    assert!(world.events(A).contains(&Event::MemberSuspected(id(C))));
    world.gossip_from(D, A, &stale);
    assert_eq!(world.node(A).member(C).and_then(|member| member.address), Some(EARLIER_ADDRESS));
    assert_address_is_restored(&mut world, C, 6_000);
}

/// Returns the record of a process at `address`, with the ID of `member` and a higher incarnation.
fn record_of_other_process(world: &World, member: u16, address: u16) -> Update<'static, u16> {
    let generation = world.node(member).local().generation.wrapping_add(1);
    Update::alive(id(member), NodeInfo::new(at(5), generation, address))
}

/// Checks that all members have `member` at its own address after `millis`, and that none of them
/// has declared it dead.
fn assert_address_is_restored(world: &mut World, member: u16, millis: u64) {
    world.run(millis);
    for observer in [A, B, D] {
        let record = world.node(observer).member(member).expect("a member");
        assert_eq!((record.status, record.address), (Status::Alive, Some(member)));
        assert!(!world.events(observer).contains(&Event::MemberDead(id(member))));
    }
}

/// Makes `A` validate unknown nodes whose addresses differ from the source of their packets.
fn occupy_validation_slots(world: &mut World) {
    let first = 100 + world.stats(A).packets_received as u16;
    for sender in (first..).take(MAX_VALIDATIONS) {
        let join = Some(Message::Join(Join { seq: 1 }));
        let bytes = forge(&world.header(sender), join, &[alive(sender, 0)]);
        world.inject_bytes(A, UNKNOWN_NODE, &bytes).expect("a join");
    }
}

#[test]
fn an_unknown_node_cannot_revive_a_dead_member_that_never_acked() {
    // `C` is added to the table as if by a sync, so it becomes a lost peer.
    let mut world = cluster(quiet(), &[A, B]);
    world.introduce(A, &[C]);
    world.run(60_000);
    for forged in [alive(C, 1), suspect(C, 1, B)] {
        forge_gossip(&mut world, UNKNOWN_NODE, &[forged]);
        assert_eq!(world.known(A, C), Some((Status::Dead, 0)), "{forged:?}");
    }
    world.run(world.config.tombstone_timeout.as_millis() as u64);
    forge_gossip(&mut world, UNKNOWN_NODE, &[alive(C, 1)]);
    assert_eq!(world.known(A, C), None);

    // Gossip from a member revives `C`, even though `D` has used up the quota.
    forge_gossip(&mut world, B, &[alive(D, 0), alive(C, 1)]);
    assert_eq!(world.known(A, C), Some((Status::Alive, 1)));
}

#[test]
fn an_unverified_member_admitted_while_catching_up_does_not_become_a_lost_peer() {
    let mut world = cluster(Config::lan().with_isolation_timeout(Duration::ZERO), &[A, B]);
    world.kill(B);
    forge_gossip(&mut world, UNKNOWN_NODE, &[alive(C, 0)]);
    assert_eq!(world.known(A, C), Some((Status::Alive, 0)));
    world.run(200_000);
    assert_eq!(world.known(A, C), Some((Status::Dead, 0)));
    world.sent();
    world.run(300_000);
    let sent = world.sent();
    assert!(sent.iter().any(|sent| sent.to == B));
    assert!(sent.iter().all(|sent| sent.to != C));
}

#[test]
fn pings_for_short_records_are_at_most_four_times_as_long_as_their_packet() {
    for count in [1, 2, 10, 40] {
        let mut world = cluster(passive(), &[A, B]);
        let records: Vec<_> = (10..).take(count).map(|member| alive(member, 0)).collect();
        let bytes = forge(&world.header(UNKNOWN_NODE), None, &records);
        world.inject_bytes(A, UNKNOWN_NODE, &bytes).expect("gossip");
        world.run(10_000);
        let pinged: usize = world.sent().iter().map(|sent| sent.bytes.len()).sum();
        assert!((1..=4 * bytes.len()).contains(&pinged), "{pinged} for {}", bytes.len());
    }
}
