//! Tests of fake members, which any host can announce at the address of another machine.

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::Instant;

use super::cluster::address;
use crate::serf::{
    Event, MAX_PACKET_LEN, Serf, Settings, encode_memberlist_message, encode_serf_message,
};
use crate::wire::memberlist::{Accusation, Message, Node, PROTOCOL_VERSIONS, Ping};
use crate::wire::msgpack::{ValueSeq, Writer};
use crate::wire::serf::{self, Query};

const START: Instant = Instant::from_secs(1);

fn alive(name: &str, address: SocketAddr) -> Vec<u8> {
    let (is_ipv4_mapped, incarnation, meta, versions) = (false, 1, &[][..], PROTOCOL_VERSIONS);
    encode_memberlist_message(&Message::Alive(Node {
        name,
        address,
        is_ipv4_mapped,
        incarnation,
        meta,
        versions,
    }))
}

fn query(number: u32, source: &str, address: SocketAddr) -> Vec<u8> {
    encode_serf_message(&serf::Message::Query(Query {
        time: 1,
        id: number,
        name: "load",
        payload: b"",
        source,
        address,
        filters: Default::default(),
        wants_ack: true,
        is_broadcast: true,
        relay_factor: 5,
        timeout: Duration::from_secs(3),
    }))
}

fn receive(serf: &mut Serf, packet: &[u8], now: Instant) {
    serf.handle_datagram(address(1), &mut packet.to_vec(), now).unwrap();
}

/// Returns the queued packets for an address.
fn sent_to(serf: &mut Serf, address: SocketAddr) -> Vec<Vec<u8>> {
    let (mut sent, mut buffer) = (Vec::new(), [0; MAX_PACKET_LEN]);
    while let Some(transmit) = serf.poll_transmit(&mut buffer) {
        if transmit.to == address {
            sent.push(buffer[..transmit.len].to_vec());
        }
    }
    sent
}

/// Creates a member that knows the verified member `s1` and the cluster's Lamport time.
fn member() -> Serf {
    let mut serf = Serf::new(Settings::new("s0", address(0)), 1, START).unwrap();
    receive(&mut serf, &alive("s1", address(1)), START);
    serf.mark_verified(address(1), START);
    serf.queries.recent.ignore_older_than(1, false);
    serf.user_events.ignore_older_than(1, false);
    let greeting = sent_to(&mut serf, address(1));
    assert!(matches!(Message::read(&greeting[0]), Ok(Message::Alive(own)) if own.name == "s0"));
    serf
}

#[test]
fn fake_members_cannot_direct_a_flood_at_another_machine() {
    let (mut serf, victim, mut now) = (member(), address(99), START);
    for number in 0..100 {
        receive(&mut serf, &alive(&format!("x{number}"), victim), now);
    }
    let (mut bytes, mut packets) = (0, 0);
    for round in 0..100 {
        now = now.saturating_add(Duration::from_millis(50));
        let incarnation = serf.members.get("s0").unwrap().incarnation;
        let accusation = Accusation { node: "s0", incarnation, from: "x1" };
        let ping = Ping { sequence: 7, node: "s0", source: Some(("x1", victim)) };
        let target = Ping { sequence: 7, node: "x1", source: None };
        let relay = serf::Message::Relay { to: victim, message: &[5; 1_000] };
        let (name, payload) = ("deploy", &[0; 900][..]);
        let event = serf::UserEvent { time: 1 + round, name, payload };
        for packet in [
            encode_memberlist_message(&Message::Suspect(accusation)),
            encode_memberlist_message(&Message::Ping(ping)),
            encode_memberlist_message(&Message::IndirectPing {
                ping: target,
                target: victim,
                wants_nack: false,
            }),
            encode_serf_message(&relay),
            encode_serf_message(&serf::Message::UserEvent(event)),
            query(round as u32, "x1", victim),
        ] {
            receive(&mut serf, &packet, now);
        }
        serf.handle_timeout(now);
        let sent = sent_to(&mut serf, victim);
        packets += sent.len();
        bytes += sent.iter().map(Vec::len).sum::<usize>();
    }
    println!("{packets} packets, {bytes} bytes in 5 s");
    // One ack for each ping, plus a few verification pings per second.
    assert!(packets < 130 && bytes < 4_000, "{packets} packets, {bytes} bytes");
}

#[test]
fn a_watchdog_watches_verified_members_only() {
    let settings = Settings { is_watchdog: true, ..Settings::new("s0", address(0)) };
    let (mut serf, victim, mut now) = (Serf::new(settings, 1, START).unwrap(), address(99), START);
    for number in 0..100 {
        receive(&mut serf, &alive(&format!("x{number}"), victim), now);
    }
    let mut packets = 0;
    for _ in 0..30 {
        now = now.saturating_add(Duration::from_millis(100));
        serf.handle_timeout(now);
        packets += sent_to(&mut serf, victim).len();
    }
    assert!(packets < 12, "{packets} packets in 3 s");
    assert!(std::iter::from_fn(|| serf.poll_connect()).count() < 5);
}

#[test]
fn a_query_is_deferred_until_its_sender_is_verified() {
    let (mut serf, asker) = (member(), address(2));
    receive(&mut serf, &alive("s2", asker), START);
    receive(&mut serf, &query(1, "s2", asker), START);
    let is_query = |event| matches!(event, Event::Query(_));
    assert!(!std::iter::from_fn(|| serf.poll_event()).any(is_query));
    let [ping] = &sent_to(&mut serf, asker)[..] else { panic!("it is pinged") };
    let Ok(Message::Ping(Ping { sequence, .. })) = Message::read(ping) else { panic!("{ping:?}") };
    receive(
        &mut serf,
        &encode_memberlist_message(&Message::Ack { sequence: sequence.wrapping_add(1) }),
        START,
    );
    assert!(sent_to(&mut serf, asker).is_empty(), "no other number proves anything");
    receive(&mut serf, &encode_memberlist_message(&Message::Ack { sequence }), START);
    assert!(std::iter::from_fn(|| serf.poll_event()).any(is_query));
    let sent = sent_to(&mut serf, asker);
    let [greeting, _confirmation] = &sent[..] else { panic!("{sent:?}") };
    assert!(matches!(Message::read(greeting), Ok(Message::Alive(_))));
}

#[test]
fn an_ack_verifies_only_the_address_that_was_pinged() {
    let (mut serf, attacker, victim) = (member(), address(50), address(99));
    receive(&mut serf, &alive("x", attacker), START);
    let pings = (1..20).flat_map(|step| {
        serf.handle_timeout(START.saturating_add(Duration::from_millis(20 * step)));
        sent_to(&mut serf, attacker)
    });
    let pings: Vec<_> = pings.collect();
    // The member leaves, and appears to rejoin at the address of another machine.
    let leave = Accusation { node: "x", incarnation: 1, from: "x" };
    receive(&mut serf, &encode_memberlist_message(&Message::Dead(leave)), START);
    receive(&mut serf, &alive("x", victim), START);
    assert!(serf.is_member_address(victim) && !pings.is_empty());
    for ping in pings {
        let Ok(Message::Ping(Ping { sequence, .. })) = Message::read(&ping) else { continue };
        receive(&mut serf, &encode_memberlist_message(&Message::Ack { sequence }), START);
    }
    assert!(!serf.is_verified_address(victim));
}

#[test]
fn only_one_response_per_packet_is_relayed() {
    let mut serf = member();
    let relay = encode_serf_message(&serf::Message::Relay { to: address(1), message: &[5; 10] });
    let lens = (relay.len() as u16).to_be_bytes().repeat(20);
    receive(&mut serf, &[&[7, 20], &lens[..], &relay.repeat(20)].concat(), START);
    assert_eq!(sent_to(&mut serf, address(1)).len(), 1);
}

#[test]
fn a_query_with_too_many_filters_is_neither_processed_nor_gossiped() {
    for (count, is_asked) in [(16, true), (17, false)] {
        let mut serf = member();
        let filter = |mut filters: Vec<u8>, _| {
            let mut filter = vec![1];
            Writer(&mut filter).map(2).string("Expr").string("").string("Tag").string("x");
            Writer(&mut filters).bytes(&filter);
            filters
        };
        let filters = (0..count).fold(Vec::new(), filter);
        let message = encode_serf_message(&serf::Message::Query(Query {
            time: 1,
            id: 1,
            name: "load",
            payload: b"",
            source: "s1",
            address: address(1),
            filters: ValueSeq::new(&filters).unwrap(),
            wants_ack: false,
            is_broadcast: true,
            relay_factor: 0,
            timeout: Duration::from_secs(3),
        }));
        serf.broadcasts = Default::default();
        receive(&mut serf, &message, START);
        let is_query = |event| matches!(event, Event::Query(_));
        assert_eq!(std::iter::from_fn(|| serf.poll_event()).any(is_query), is_asked);
        assert_eq!(serf.broadcasts.is_empty(), !is_asked);
    }
}

#[test]
fn a_message_larger_than_a_packet_is_ignored_even_over_tcp() {
    for (len, is_reported) in [(1_000, true), (1_400, false)] {
        let mut serf = member();
        let (name, payload) = ("deploy", &vec![0; len][..]);
        let event = serf::UserEvent { time: 1, name, payload };
        let message = encode_serf_message(&serf::Message::UserEvent(event));
        let mut request = vec![8];
        Writer(&mut request).map(1).string("UserMsgLen").number(message.len() as u64 - 1);
        request.extend(&message[1..]);
        serf.handle_request(&mut request.into(), START);
        let is_event = |event| matches!(event, Event::User(_));
        assert_eq!(std::iter::from_fn(|| serf.poll_event()).any(is_event), is_reported);
    }
}
