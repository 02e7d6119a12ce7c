//! Limits on the effects of forged and unsolicited packets.

use std::time::Duration;

use swim_protocol::error::{JoinError, PacketError};
use swim_protocol::wire::{
    Busy, Cookie, Digest, Header, Join, JoinReject, KnownTargetState, Message, Ping, Pull, Sync,
    SyncReply, TableCoverage, Update, Welcome,
};
use swim_protocol::{Config, Event, RejectReason, Status};

use crate::harness::*;

const MAX_SKEW: u32 = 1 << 20;
const LEAP: u32 = 1 << 30;

/// Returns `true` if all nodes list each other as alive at their current incarnations.
fn tables_agree(world: &World, members: &[u16]) -> bool {
    members.iter().all(|&node| {
        members.iter().all(|&member| {
            let incarnation = world.node(member).incarnation();
            world.known(node, member) == Some((Status::Alive, incarnation))
        })
    })
}

/// Runs until all tables agree, and asserts that no member was declared dead in the meantime.
fn assert_recovers_within(world: &mut World, members: &[u16], seconds: u64) {
    let end = world.now.saturating_add(Duration::from_secs(seconds));
    while !tables_agree(world, members) {
        assert!(world.now < end, "they do not agree after {seconds} s");
        world.run(100);
    }
    for &node in members {
        let deaths = world.events(node).into_iter();
        let deaths = deaths.filter(|event| matches!(event, Event::MemberDead(_)));
        assert_eq!(deaths.count(), 0);
    }
}

/// Forged suspicions raise the incarnation of `A` as far as allowed, while one member misses all
/// refutations. That member must accept the current incarnation at its next contact with `A`.
#[test]
fn repeated_accusations_at_rising_incarnations_lock_out_no_member() {
    for steps in [1, 2, 40, 3_000] {
        let mut world = cluster(Config::lan(), &[A, B, C]);
        let mut incarnation = 0u32;
        for step in 0..steps {
            world.gossip(B, &[suspect(A, incarnation.wrapping_add(MAX_SKEW), D)]);
            world.gossip(A, &[suspect(A, incarnation.wrapping_add(MAX_SKEW), D)]);
            incarnation = world.node(A).incarnation();
            assert_eq!(incarnation, (step + 1) * (MAX_SKEW + 1), "{step} of {steps}");
            world.intercept();
            // Only `B` receives the next packets from `A`.
            world.gossip(B, &[current_record(&world, A)]);
            world.now = world.now.saturating_add(Duration::from_millis(51));
        }
        assert_recovers_within(&mut world, &[A, B, C], 5);
    }
}

/// Returns a node's current alive record, including its generation.
fn current_record(world: &World, member: u16) -> Update<'static, u16> {
    let local = world.node(member).local();
    let mut update = alive(member, local.incarnation.number());
    update.info.as_mut().expect("a card").generation = local.generation;
    update
}

/// A forged packet moves a member to another address and an arbitrary incarnation, including one
/// half the range away. The member refutes the update.
#[test]
fn a_member_refutes_forged_updates_about_itself_in_every_table() {
    for far in [MAX_SKEW, LEAP, LEAP + 1, (1 << 31) - 1, 1 << 31, (1 << 31) + 1, u32::MAX] {
        let mut world = cluster(Config::lan(), &[A, B, C]);
        let header = Header { incarnation: at(far), ..world.header(A) };
        let mut forged = alive(A, far);
        forged.info.as_mut().expect("a card").address = 77;
        world.inject_bytes(B, A, &forge(&header, None, &[forged])).unwrap();
        assert_recovers_within(&mut world, &[A, B, C], 10);
        assert_eq!(world.node(B).member(A).unwrap().address, Some(A), "{far}");
    }
}

/// Forges such updates repeatedly, until the incarnation has wrapped around.
#[test]
fn a_member_survives_a_wrap_around_of_its_incarnation() {
    let mut world = cluster(Config::lan(), &[A, B, C]);
    for round in 0..40u32 {
        let far = world.node(A).incarnation().wrapping_add((1 << 31) - 1);
        let victim = [B, C][round as usize % 2];
        let header = Header { incarnation: at(far), ..world.header(A) };
        world.inject_bytes(victim, A, &forge(&header, None, &[alive(A, far)])).unwrap();
        world.run(1_700);
    }
    assert!(world.stats(A).incarnation_jumps > 20, "{:?}", world.stats(A).incarnation_jumps);
    assert_recovers_within(&mut world, &[A, B, C], 10);
}

/// To a node that missed more than half of the incarnation range, the current incarnation looks
/// older.
#[test]
fn a_node_that_missed_half_of_all_incarnations_catches_up() {
    let mut world = cluster(Config::lan(), &[A, B, C]);
    for member in [B, C] {
        let far = if member == B { (1 << 31) - 5 } else { (1 << 31) + (1 << 30) };
        let header = Header { incarnation: at(far), ..world.header(A) };
        world.inject_bytes(member, A, &forge(&header, None, &[alive(A, far)])).unwrap();
    }
    assert_recovers_within(&mut world, &[A, B, C], 15);
}

#[test]
fn a_wrong_incarnation_is_refuted_at_any_distance() {
    for far in [1, MAX_SKEW + 1, LEAP, (1 << 31) - 1, 1 << 31] {
        let mut world = cluster(Config::lan(), &[A, B, C]);
        let incarnation = at(far);
        let known_state = Some(KnownTargetState { incarnation, status: Status::Alive });
        let ping = Message::Ping(Ping { seq: 1, target: id(A), known_state, digest: None });
        world.inject(A, B, Some(ping), &[]).unwrap();
        world.run(4_000);
        let mine = world.node(A).incarnation();
        assert!((1..=2).contains(&mine.wrapping_sub(far)), "{far}: {mine}");
        assert!(tables_agree(&world, &[A, B, C]));
    }
}

#[test]
fn refutations_are_rate_limited() {
    let mut world = alone_with(passive(), &[B]);
    let max = swim_protocol::internals::MAX_REFUTATIONS_PER_SECOND.into();
    for _ in 0..1_000 {
        let incarnation = world.node(A).incarnation();
        world.gossip(A, &[suspect(A, incarnation, C)]);
    }
    let stats = world.stats(A);
    assert_eq!((stats.refutations, stats.refutations_deferred), (max, 1_000 - max));
    assert_eq!(u64::from(world.node(A).incarnation()), max);
    world.run(1_000);
    let incarnation = world.node(A).incarnation();
    world.gossip(A, &[suspect(A, incarnation, C)]);
    assert_eq!(world.stats(A).refutations, max + 1);
}

/// An address outside the cluster. Packets from this address are spoofed.
const VICTIM: u16 = 77;
/// The established members in the attacked node's table.
const KNOWN: [u16; 3] = [B, C, D];

fn every_message(seq: u32, target: u16) -> Vec<Option<Message<u16>>> {
    let known_state = Some(KnownTargetState { incarnation: at(0), status: Status::Dead });
    let digest = Some(Digest { members: 9, fingerprint: seq });
    let (cookie, max_len) = (seq, 1_400);
    let whole = Pull { seq, cookie, from: 0, last: u64::MAX, max_len };
    let mut elsewhere = request(seq, target, 300);
    if let Some(Message::PingRequest(request)) = &mut elsewhere {
        request.address = VICTIM;
    }
    let (step, members) = (2, 9);
    vec![
        None,
        ping(seq, A),
        Some(Message::Ping(Ping { seq, target: id(A), known_state, digest })),
        ack(seq),
        request(seq, target, 300),
        request(seq, VICTIM, 300),
        request(seq, A, 300),
        elsewhere,
        nack(seq),
        Some(Message::Join(Join { seq })),
        Some(Message::Welcome(Welcome { seq, members, cookie, table: TableCoverage::Complete })),
        Some(Message::JoinReject(JoinReject { seq, reason: RejectReason::Leaving })),
        Some(Message::Pull(whole)),
        Some(Message::Pull(Pull { cookie: 0, ..whole })),
        last_page(seq),
        Some(Message::Sync(Sync { seq, cookie: 0, step: 0, max_len })),
        Some(Message::Sync(Sync { seq, cookie, step, max_len })),
        Some(Message::SyncReply(SyncReply { seq, step, members, max_len })),
        Some(Message::Cookie(Cookie { seq, cookie })),
        Some(Message::Busy(Busy { seq })),
    ]
}

/// Returns update lists for a forged packet. They include an empty list, one that makes the victim
/// a member, one that makes the receiver respond to its accusers, and one that starts an ID
/// conflict check.
fn every_record(sender: u16, number: u32) -> Vec<Vec<Update<'static, u16>>> {
    let there = |member, incarnation| {
        let mut update = alive(member, incarnation);
        update.info.as_mut().expect("a card").address = VICTIM;
        update
    };
    vec![
        vec![],
        vec![there(sender, 0)],
        vec![there(sender, number), suspect(sender, number, B)],
        vec![there(sender, 0), alive(sender, 0), there(sender, 0), alive(sender, 0)],
        vec![accused(A, number, &[B, C, D, sender])],
        vec![there(A, number)],
        vec![there(VICTIM, 0), dead(B, 0), suspect(C, 0, sender)],
    ]
}

/// Returns a forged packet, padded to `len` bytes where possible.
fn forge_of_len(
    header: &Header,
    message: Option<Message<u16>>,
    updates: &[Update<'_, u16>],
    len: usize,
) -> Vec<u8> {
    let mut bytes = forge(header, message, updates);
    if let Some(zeros) = len.checked_sub(bytes.len() + 3).filter(|&zeros| zeros > 127) {
        bytes.extend([zeros as u8 | 128, (zeros >> 7) as u8, 16]);
        bytes.resize(bytes.len() + zeros, 0);
    }
    bytes
}

#[test]
fn forged_requests_are_not_amplified() {
    for many in [false, true] {
        for len in [0, 300, 1_400] {
            assert_no_amplification(many, len);
        }
    }
}

fn assert_no_amplification(many: bool, len: usize) {
    let mut world = World::<64, 32>::empty(Config::lan());
    world.start(A);
    world.introduce(A, &KNOWN);
    KNOWN.iter().for_each(|&member| world.add_stub(member));
    world.run(10_000);
    world.sent();
    let (mut from_victim, mut to_victim, mut number) = (0, 0, 0);
    while number < 1_700 {
        let sender = if many { 100 + number as u16 } else { 100 };
        let records = every_record(sender, number);
        let messages = every_message(number, KNOWN[number as usize % 3]);
        for (message, updates) in messages
            .into_iter()
            .flat_map(|message| records.iter().map(move |updates| (message, updates)))
            .skip(number as usize % 7)
            .step_by(7)
        {
            let bytes = forge_of_len(&world.header(sender), message, updates, len);
            world.run(5);
            to_victim += bytes_to_victim(&mut world);
            // An unsolicited rejection counts like any other packet.
            let _ = world.inject_bytes(A, VICTIM, &bytes);
            (to_victim, from_victim) =
                (to_victim + bytes_to_victim(&mut world), from_victim + bytes.len());
            assert!(
                to_victim <= from_victim,
                "{to_victim} for {from_victim}: {message:?} {updates:?}"
            );
            number += 1;
        }
    }
    world.run(60_000);
    to_victim += bytes_to_victim(&mut world);
    assert!(to_victim <= from_victim, "{to_victim} for {from_victim}, {many} {len}");
}

/// A failed address validation is reported to the source of the advertisement. Each kind of packet
/// gets a new node here, so that packets without a response cannot hide one with two responses.
#[test]
fn forged_advertisements_are_not_amplified() {
    const NOWHERE: u16 = 88;
    let messages = every_message(1, C);
    let follow_ups = [None, ping(1, A), Some(Message::Join(Join { seq: 1 }))];
    // The sender is unknown, a live member, or a member that has stopped responding.
    for sender in [100, B, E] {
        let header = world(passive()).header(sender);
        for generation in [0, 999] {
            let mut record = alive(sender, 1);
            let info = record.info.as_mut().unwrap();
            (info.address, info.generation) = (NOWHERE, generation);
            for &message in &messages {
                let first = forge(&header, message, &[record]);
                assert_repeats_are_not_amplified(&[&first]);
                for follow_up in follow_ups {
                    let second = forge(&header, follow_up, &[]);
                    assert_repeats_are_not_amplified(&[&first, &second]);
                }
            }
        }
    }
}

/// The member acks at its real address, so the report is the only packet that the record can cause.
#[test]
fn a_forged_record_that_moves_a_member_to_the_source_address_is_not_amplified() {
    let mut record = alive(B, 1);
    let info = record.info.as_mut().unwrap();
    (info.address, info.generation) = (VICTIM, 999);
    for message in every_message(1, C) {
        let packet = forge(&world(passive()).header(100), message, &[record]);
        assert_repeats_are_not_amplified(&[&packet]);
    }
}

/// Sends `packets` in turn from the victim's address, for longer than a validation takes.
fn assert_repeats_are_not_amplified(packets: &[&[u8]]) {
    for interval in [700, 3_000] {
        let mut world = alone_with(passive(), &[B, C, D, E]);
        KNOWN.iter().for_each(|&member| world.add_stub(member));
        world.sent();
        let (mut from_victim, mut to_victim) = (0, 0);
        for (round, packet) in packets.iter().cycle().take(6).enumerate() {
            // Give the node something to gossip, so that its replies are as long as allowed.
            world.act(A, |twin, now| twin.set_metadata(&[round as u8], now)).unwrap();
            let _ = world.inject_bytes(A, VICTIM, packet);
            world.run(interval);
            from_victim += packet.len();
            to_victim += bytes_to_victim(&mut world);
            assert!(to_victim <= from_victim, "{to_victim} for {from_victim}: {packets:?}");
        }
    }
}

fn bytes_to_victim<const MEMBERS: usize, const METADATA: usize>(
    world: &mut World<MEMBERS, METADATA>,
) -> usize {
    let sent = world.sent();
    sent.iter().filter(|sent| sent.to == VICTIM).map(|sent| sent.bytes.len()).sum()
}

/// A forged ping request gets one response, and causes no packets to any other address.
#[test]
fn a_relay_pings_only_known_addresses_for_unknown_requesters() {
    let mut world = alone_with(passive(), &[B, C]);
    for (target, address, relayed) in [(C, C, true), (C, VICTIM, false), (VICTIM, VICTIM, false)] {
        let mut message = request(u32::from(target), target, 300);
        if let Some(Message::PingRequest(request)) = &mut message {
            request.address = address;
        }
        let bytes = forge(&world.header(UNKNOWN_NODE), message, &[]);
        world.inject_bytes(A, UNKNOWN_NODE, &bytes).unwrap();
        let sent = world.sent();
        assert_eq!(sent.len(), usize::from(relayed), "{target} at {address}");
        assert!(sent.iter().all(|sent| sent.to == C && sent.bytes.len() <= bytes.len()));
    }
    assert_eq!(world.stats(A).relays_rejected, 2);
    // A second copy of the same packet is a replay.
    world.inject(A, UNKNOWN_NODE, request(C.into(), C, 300), &[]).unwrap();
    assert_eq!((world.sent().len(), world.stats(A).relays_duplicate), (0, 1));
    world.run(2_000);
    let nacks = world.sent();
    assert_eq!(nacks.iter().filter(|sent| sent.to == UNKNOWN_NODE).count(), 1);
}

/// A suspect is notified even though it receives no more bytes than it sends.
#[test]
fn a_suspect_is_notified_within_the_length_of_its_ping() {
    for anti_entropy in [false, true] {
        let config = Config::lan()
            .with_gossip_interval(Duration::ZERO)
            .with_tuning(|tuning| tuning.anti_entropy = anti_entropy);
        let mut world = cluster(config, &[A, B]);
        world.run(3_000);
        world.gossip(B, &[accused(A, 0, &[C, D, E])]);
        world.next(|sent| sent.from == A && sent.ping().is_some());
        world.run(0);
        assert_eq!(world.node(A).incarnation(), 1, "{anti_entropy}");
    }
}

/// Two nodes that suspect each other receive no more bytes than they send, so their pings must
/// leave space for the refutation.
#[test]
fn a_ping_to_a_suspect_is_long_enough_for_its_refutation() {
    let mut world = world(Config::lan().with_gossip_interval(Duration::ZERO));
    [A, B].iter().for_each(|&member| world.start(member));
    world.act(B, |twin, now| twin.set_metadata(&[7; 30], now)).unwrap();
    world.fill_tables(&[A, B]);
    world.run(3_000);
    let incarnation = world.node(B).incarnation();
    world.gossip(B, &[accused(A, 0, &[C, D, E])]);
    world.gossip(A, &[accused(B, incarnation, &[C, D, E])]);
    world.intercept();
    world.next(|sent| sent.from == A && sent.to == B && sent.ping().is_some());
    world.run(0);
    assert_eq!(world.known(A, B), Some((Status::Alive, incarnation + 1)));
}

/// Delivers a packet that lists `count` unknown members.
fn announce_members(
    world: &mut World<512, 0>,
    from: u16,
    message: Option<Message<u16>>,
    count: u16,
) {
    let updates: Vec<_> = (100..100 + count).map(|member| alive(member, 0)).collect();
    let bytes = forge(&world.header(from), message, &updates);
    world.inject_trusted(A, from, &bytes).expect("a packet");
}

#[test]
fn new_members_reported_by_unverified_nodes_are_limited() {
    let config = passive().with_tuning(|tuning| tuning.max_new_members_per_second = 100);
    let mut world = World::<512, 0>::empty(config);
    world.start(A);
    for (taken, ignored) in [(64, 136), (100, 300), (100, 500)] {
        announce_members(&mut world, UNKNOWN_NODE, None, 200);
        let stats = world.stats(A);
        let known = world.node(A).live_count() - 1;
        // Members that are already known do not count as new.
        assert_eq!(known, taken);
        assert!(stats.ignored_new_members <= ignored && stats.ignored_new_members > 0);
    }
    // An unsolicited response does not verify a node.
    world.now = world.now.saturating_add(Duration::from_secs(1));
    announce_members(&mut world, UNKNOWN_NODE, last_page(7), 300);
    assert_eq!(world.node(A).live_count() - 1, 164);
}

#[test]
fn new_members_reported_by_established_members_are_not_limited() {
    let config = passive().with_tuning(|tuning| tuning.max_new_members_per_second = 1);
    let mut world = World::<512, 0>::empty(config);
    world.start(A);
    world.introduce(A, &[B]);
    announce_members(&mut world, B, None, 300);
    assert_eq!((world.node(A).live_count(), world.stats(A).ignored_new_members), (302, 0));
    // Merely claiming to be that member is not enough.
    let updates: Vec<_> = (600..700).map(|member| alive(member, 0)).collect();
    let bytes = forge(&world.header(B), None, &updates);
    world.inject_trusted(A, VICTIM, &bytes).expect("a packet");
    assert_eq!(world.node(A).live_count(), 302);
}

#[test]
fn replies_to_fake_accusers_are_rate_limited_and_short() {
    let mut world = alone_with(Config::lan().with_gossip_interval(Duration::ZERO), &[B, C, D, E]);
    world.sent();
    for _ in 0..20 {
        let incarnation = world.node(A).incarnation();
        world.gossip(A, &[accused(A, incarnation, &[B, C, D, E]), alive(F, incarnation)]);
    }
    let max = u64::from(swim_protocol::internals::MAX_ACCUSERS_PER_SECOND);
    let replies = world.sent();
    assert_eq!((replies.len() as u64, world.stats(A).direct_refutations_skipped), (max, 80 - max));
    for reply in replies {
        let told = reply.updates();
        assert!(told.len() == 1 && told[0].id == id(A), "{told:?}");
    }
}

#[test]
fn nodes_at_addresses_that_are_not_allowed_are_not_admitted() {
    let mut world = alone_with(Config::lan(), &[B, C]);
    world.act(A, |twin, _| twin.allow(|&address| address < 100));
    world.sent();
    let there = |member, incarnation| {
        let mut update = alive(member, incarnation);
        update.info.as_mut().expect("a card").address = 700;
        update
    };
    // A packet from a forbidden address.
    assert_eq!(world.inject(A, 700, ping(1, A), &[]), Err(PacketError::Forbidden));
    // Updates with a forbidden address, about a new node, a known member and the local node.
    world.gossip_from(B, A, &[there(D, 0), there(B, 9)]);
    assert_eq!((world.known(A, D), world.known(A, B)), (None, Some((Status::Alive, 0))));
    world.gossip_from(B, A, &[there(A, 9)]);
    // A forbidden address in a ping request, as a seed, and as a saved peer.
    let mut elsewhere = request(7, D, 300);
    if let Some(Message::PingRequest(request)) = &mut elsewhere {
        request.address = 700;
    }
    world.inject(A, B, elsewhere, &[]).unwrap();
    assert_eq!(world.act(A, |twin, now| twin.join(700, now)), Err(JoinError::Forbidden));
    assert!(!world.act(A, |twin, now| twin.add_lost_peer(700, now)));
    world.run(60_000);
    assert!(world.sent().iter().all(|sent| sent.to < 100));
    let stats = world.stats(A);
    assert_eq!((stats.rejected_forbidden, stats.ignored_forbidden), (1, 5));
}
