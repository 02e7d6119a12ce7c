//! Limits on the effects of forged and unsolicited packets.

use std::time::Duration;

use swim_protocol::error::{AddSeedError, PacketError};
use swim_protocol::wire::{
    Busy, Cookie, Digest, IdQuery, JoinConfirm, JoinReject, JoinRequired, KnownTargetState,
    Message, Ping, Pull, Sync, SyncReply, TableCoverage, Update, Welcome,
};
use swim_protocol::{Config, Event, Identity, Incarnation, NodeInfo, RejectReason, Status};

use crate::harness::*;

/// Returns `true` if all nodes list each other as alive with their current records.
fn tables_agree(world: &World, members: &[u16]) -> bool {
    members.iter().all(|&node| {
        members.iter().all(|&member| {
            let listed = world.node(node).member(member).unwrap();
            (listed.status, listed.incarnation, listed.address)
                == (Status::Alive, world.node(member).local().incarnation, Some(member))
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
        let deaths = deaths.filter(|event| matches!(event, Event::MemberDead { .. }));
        assert_eq!(deaths.count(), 0);
    }
}

#[test]
fn a_wrong_record_is_superseded_at_any_distance() {
    let far = [(0, 0, 1), (0, 0, u16::MAX), (0, 9, 0), (u32::MAX - 9, u16::MAX, u16::MAX)];
    for wrong in far.map(|(epoch, generation, number)| Incarnation::new(epoch, generation, number))
    {
        for address in [A, VICTIM] {
            let mut world = cluster(Config::lan(), &[A, B, C]);
            world.gossip(B, &[Update::alive(id(A), NodeInfo::new(wrong, address))]);
            assert_recovers_within(&mut world, &[A, B, C], 5);
            assert!(world.node(A).local().incarnation > wrong, "{wrong} at {address}");
        }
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
        join(seq),
        Some(Message::JoinRequired(JoinRequired)),
        Some(Message::JoinConfirm(JoinConfirm { seq })),
        Some(Message::IdQuery(IdQuery { seq })),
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

/// Returns update lists that cause corrections, challenges, refutations and rival checks.
fn every_record(sender: u16) -> [Vec<Update<'static, u16>>; 6] {
    [
        vec![],
        vec![alive(sender, 0)],
        vec![successor(sender, 88)],
        vec![suspect(sender, 0, B), alive(C, 3)],
        vec![accused(A, 0, &[B, C, D, sender])],
        vec![successor(A, 88)],
    ]
}

#[test]
fn the_replies_to_a_packet_from_an_unlisted_address_total_at_most_three_times_its_length() {
    for sender in [100, B] {
        for updates in every_record(sender) {
            for message in every_message(7, C) {
                let mut world = World::<16, 200>::empty(passive());
                world.start_as(A, Identity::new(id(A), A).with_metadata(&[7; 40]));
                world.gossip(A, &KNOWN.map(|member| alive_with(member, 1, &[7; 40])));
                world.sent();
                let bytes = forge(&world.header(sender), message, &updates);
                let _ = world.inject_bytes(A, VICTIM, &bytes);
                // A relayed ping goes to the address in the request, and has a limit of its own.
                let is_reply = |sent: &Sent| sent.to == VICTIM && sent.ping().is_none();
                let replies = world.sent().into_iter().filter(is_reply);
                let len: usize = replies.map(|sent| sent.bytes.len()).sum();
                assert!(len <= 3 * bytes.len(), "{len} bytes for {message:?} {updates:?}");
            }
        }
    }
}

#[test]
fn only_a_reply_to_the_listed_address_carries_gossip() {
    for (from, update_count) in [(B, 1), (VICTIM, 0)] {
        let mut world = alone_with(passive(), &[B]);
        world.gossip(A, &[alive(C, 0)]);
        world.inject_bytes(A, from, &forge_padded(&world.header(B), ping(7, A))).unwrap();
        let ack = world.sent().pop().unwrap();
        assert_eq!((ack.to, ack.about(C).iter().count()), (from, update_count));
    }
}

#[test]
fn a_repeated_ping_request_gets_one_nack() {
    let mut world = alone_with(passive(), &[B, C]);
    (0..2).for_each(|_| world.inject(A, UNKNOWN_NODE, request(7, C, 300), &[]).unwrap());
    world.run(2_000);
    let nacks = world.sent().iter().filter(|sent| sent.to == UNKNOWN_NODE).count();
    assert_eq!((nacks, world.stats(A).relays_duplicate), (1, 1));
}

#[test]
fn a_suspect_is_notified_in_reply_to_its_ping() {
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

#[test]
fn two_nodes_that_suspect_each_other_exchange_refutations() {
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
    assert_eq!(world.act(A, |twin, now| twin.add_seed(700, now)), Err(AddSeedError::Forbidden));
    assert!(!world.act(A, |twin, now| twin.add_saved_peer(700, now)));
    world.run(60_000);
    assert!(world.sent().iter().all(|sent| sent.to < 100));
    let stats = world.stats(A);
    assert_eq!((stats.rejected_forbidden, stats.ignored_forbidden), (1, 5));
}
