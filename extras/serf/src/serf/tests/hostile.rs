//! Input that crashes or misleads HashiCorp's agents must neither harm this member nor be gossiped
//! by it.

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::Instant;

use super::cluster::address;
use crate::serf::{
    Event, MAX_PACKET_LEN, QueryFilter, Serf, Settings, Status, StreamAction,
    encode_memberlist_message, encode_serf_message,
};
use crate::wire::memberlist::{Accusation, Message, Node, PROTOCOL_VERSIONS, Ping};
use crate::wire::msgpack::Writer;
use crate::wire::push_pull_state::SerfState;
use crate::wire::serf::{self, Intent};
use crate::wire::stream::{MAX_STREAM_LEN, ReceiveBuffer, write_push_pull};
use crate::{DecodeError, Key};

const NOW: Instant = Instant::from_secs(1);

/// Creates a member that knows one other member, `s1`.
fn member() -> Serf {
    let mut serf = Serf::new(Settings::new("s0", address(0)), 1, NOW).unwrap();
    assert!(receive(&mut serf, &alive("s1", 1)));
    assert_eq!(serf.members().count(), 2);
    serf.mark_verified(address(1), NOW);
    // Initialize the cluster's Lamport time.
    serf.user_events.ignore_older_than(1, false);
    serf.queries.recent.ignore_older_than(1, false);
    drain(&mut serf);
    serf.events.clear();
    serf
}

fn alive(name: &str, incarnation: u32) -> Vec<u8> {
    let node = Node {
        name,
        address: address(1),
        is_ipv4_mapped: false,
        incarnation,
        meta: &[],
        versions: PROTOCOL_VERSIONS,
    };
    encode_memberlist_message(&Message::Alive(node))
}

fn receive(serf: &mut Serf, packet: &[u8]) -> bool {
    serf.handle_datagram(address(1), &mut packet.to_vec(), NOW).is_ok()
}

/// Returns everything that the member sends in its next steps.
fn drain(serf: &mut Serf) -> Vec<(SocketAddr, Vec<u8>)> {
    let (mut sent, mut buffer) = (Vec::new(), [0; MAX_PACKET_LEN]);
    for _ in 0..10 {
        serf.handle_timeout(serf.poll_timeout());
        while let Some(transmit) = serf.poll_transmit(&mut buffer) {
            sent.push((transmit.to, buffer[..transmit.len].to_vec()));
        }
    }
    sent
}

fn contains(sent: &[(SocketAddr, Vec<u8>)], bytes: &[u8]) -> bool {
    sent.iter().any(|(_, packet)| packet.windows(bytes.len()).any(|part| part == bytes))
}

#[test]
fn an_address_is_gossiped_in_its_original_encoding() {
    for is_ipv4_mapped in [false, true] {
        let (name, address, incarnation) = ("s9", address(9), 1);
        let node = Node {
            name,
            address,
            is_ipv4_mapped,
            incarnation,
            meta: &[],
            versions: PROTOCOL_VERSIONS,
        };
        let (mut serf, message) = (member(), encode_memberlist_message(&Message::Alive(node)));
        receive(&mut serf, &message);
        assert!(contains(&drain(&mut serf), &message), "the agents compare the bytes");
    }
}

#[test]
fn an_incarnation_that_cannot_be_refuted_is_ignored() {
    for incarnation in [1 << 31, u32::MAX - 1, u32::MAX] {
        for node in ["s0", "s1"] {
            let accusation = Accusation { node, incarnation, from: "s2" };
            for message in [Message::Dead(accusation), Message::Suspect(accusation)] {
                let (mut serf, message) = (member(), encode_memberlist_message(&message));
                receive(&mut serf, &message);
                assert!(serf.members().all(|member| member.status == Status::Alive));
                assert!(!contains(&drain(&mut serf), &message), "it is not passed on");
            }
        }
        for name in ["s1", "new"] {
            let (mut serf, message) = (member(), alive(name, incarnation));
            receive(&mut serf, &message);
            assert!(!contains(&drain(&mut serf), &message), "it is not passed on");
            assert!(serf.members().all(|member| *member.name != *"new"));
        }
    }
}

#[test]
fn a_member_that_has_left_cannot_be_given_such_an_incarnation_either() {
    let mut serf = member();
    let leave = Accusation { node: "s1", incarnation: 1, from: "s1" };
    receive(&mut serf, &encode_memberlist_message(&Message::Dead(leave)));
    let (name, incarnation) = ("s1", u32::MAX);
    let (address, is_ipv4_mapped, meta, versions) = (address(9), false, &[][..], PROTOCOL_VERSIONS);
    let forged = Node { name, address, is_ipv4_mapped, incarnation, meta, versions };
    receive(&mut serf, &encode_memberlist_message(&Message::Alive(forged)));
    assert_eq!(serf.members.get("s1").unwrap().incarnation, 1);
}

#[test]
fn a_lamport_time_near_overflow_is_ignored() {
    for time in [u64::MAX, u64::MAX - 1, (u64::MAX >> 1) + 1, u64::MAX >> 1] {
        for is_leave in [true, false] {
            let intent = Intent { time, node: "s1", is_leave, prune: true };
            let event = serf::UserEvent { time, name: "deploy", payload: b"v2" };
            for message in [serf::Message::Intent(intent), serf::Message::UserEvent(event)] {
                let (mut serf, message) = (member(), encode_serf_message(&message));
                receive(&mut serf, &message);
                assert!(serf.intents.clock.0 < 10 && serf.user_events.clock.0 < 10);
                assert!(serf.members().all(|member| member.status == Status::Alive));
                assert!(!contains(&drain(&mut serf), &message), "it is not passed on");
                assert!(serf.poll_event().is_none_or(|event| !matches!(event, Event::User(_))));
            }
        }
    }
}

#[test]
fn alive_messages_with_arrays_old_versions_or_long_names_are_ignored() {
    let mut array = vec![4];
    Writer(&mut array).array(6).string("s9").bytes(&[127, 0, 0, 9]).number(7_946u64);
    Writer(&mut array).bytes(&[]).number(1u64).bytes(&PROTOCOL_VERSIONS);
    let node = Node {
        name: "s9",
        address: address(9),
        is_ipv4_mapped: false,
        incarnation: 1,
        meta: &[],
        versions: [0, 0, 2, 2, 5, 5],
    };
    let name = "x".repeat(256);
    let messages = [
        array,
        encode_memberlist_message(&Message::Alive(node)),
        encode_memberlist_message(&Message::Alive(Node { versions: [5, 1, 2, 2, 5, 5], ..node })),
        encode_memberlist_message(&Message::Alive(Node {
            versions: PROTOCOL_VERSIONS,
            name: &name,
            ..node
        })),
        encode_memberlist_message(&Message::Alive(Node {
            versions: PROTOCOL_VERSIONS,
            name: "",
            ..node
        })),
        encode_memberlist_message(&Message::Alive(Node {
            versions: PROTOCOL_VERSIONS,
            meta: &[255; 513],
            ..node
        })),
    ];
    for message in messages {
        let mut serf = member();
        receive(&mut serf, &message);
        assert_eq!(serf.members().count(), 2);
        assert!(!contains(&drain(&mut serf), &message), "it is not passed on");
    }
}

#[test]
fn empty_encrypted_packets_are_rejected() {
    let settings =
        Settings { keys: vec![Key::new(&[1; 16]).unwrap()], ..Settings::new("s0", address(0)) };
    let mut serf = Serf::new(settings, 1, NOW).unwrap();
    for len in 0..64 {
        let mut packet = vec![1; len];
        assert!(serf.handle_datagram(address(1), &mut packet, NOW).is_err());
        let stream = [&[10, 0, 0, 0, len as u8][..], &packet].concat();
        assert_eq!(serf.handle_request(&mut stream.into(), NOW), StreamAction::Close);
    }
    assert_eq!(
        serf.handle_datagram(address(1), &mut alive("s1", 1), NOW),
        Err(DecodeError::NotEncrypted)
    );
}

#[test]
fn forged_lengths_take_neither_memory_nor_time() {
    let mut serf = member();
    let header = |nodes: u64, user_state: u64| {
        let mut stream = vec![6];
        Writer(&mut stream).map(3).string("Join").boolean(true).string("Nodes").number(nodes);
        Writer(&mut stream).string("UserStateLen").number(user_state);
        stream
    };
    for (nodes, user_state) in [(u64::MAX, 0), (0, u64::MAX), (9 << 20, 0), (0, 20 << 20)] {
        let mut request = header(nodes, user_state).into();
        assert_eq!(serf.handle_request(&mut request, NOW), StreamAction::Close);
    }
    let action = serf.handle_request(&mut header(1_000, 0).into(), NOW);
    assert!(matches!(action, StreamAction::Read(1_000..MAX_STREAM_LEN)), "this may be true");
    // A map that claims four billion entries, and a byte array that claims four billion bytes.
    for stream in [[6, 0xdf, 255, 255, 255, 255], [6, 0xdb, 255, 255, 255, 255]] {
        let mut request = stream.to_vec().into();
        assert_eq!(serf.handle_request(&mut request, NOW), StreamAction::Close);
    }
}

#[test]
fn each_byte_of_a_request_is_read_once_however_it_arrives() {
    // Deeply nested arrays, each of which needs one more value. Each nested map needs thirty.
    for (format, wanted) in [(0x91, 1), (0x8f, 30)] {
        let (mut serf, mut request) = (member(), ReceiveBuffer::from(vec![6]));
        while request.bytes.len() < 1 << 19 {
            let len = request.bytes.len();
            let StreamAction::Read(more) = serf.handle_request(&mut request, NOW) else {
                panic!("{len} bytes of {format:#x}")
            };
            assert!(more > len && more <= len + wanted);
            request.bytes.resize(more, format);
        }
    }
}

/// Returns LZW codes that repeat one byte as often as possible.
fn bomb(codes: u32) -> Vec<u8> {
    let (mut bits, mut bits_len, mut input) = (0u64, 0, Vec::new());
    let mut write = |code: u32, width: u32| {
        bits |= u64::from(code) << bits_len;
        bits_len += width;
        while bits_len >= 8 {
            input.push(bits as u8);
            (bits, bits_len) = (bits >> 8, bits_len - 8);
        }
    };
    write(256, 9);
    write(0, 9);
    for code in 1..codes {
        // Each code stands for the last string and its first byte.
        let newest = (257 + code).min(4_095);
        write(newest, (258 + code - 1).ilog2().clamp(8, 11) + 1);
    }
    write(257, 12);
    write(0, 12);
    let mut packet = vec![9];
    Writer(&mut packet).map(2).string("Algo").number(0u64).string("Buf").bytes(&input);
    packet
}

#[test]
fn a_decompression_bomb_is_rejected() {
    let mut serf = member();
    // 3 KB that decompress to 2 MB, and 24 KB that decompress to 50 MB.
    assert_eq!(serf.handle_datagram(address(1), &mut bomb(2_000), NOW), Err(DecodeError::Invalid));
    assert_eq!(serf.handle_request(&mut bomb(16_000).into(), NOW), StreamAction::Close);
}

#[test]
fn responses_go_to_members_only() {
    let (mut serf, victim) = (member(), address(99));
    let ping = Ping { sequence: 7, node: "s0", source: Some(("x", victim)) };
    receive(&mut serf, &encode_memberlist_message(&Message::Ping(ping)));
    let query = serf::Query {
        time: 1,
        id: 1,
        name: "_serf_ping",
        payload: &[],
        source: "s1",
        address: victim,
        filters: Default::default(),
        wants_ack: true,
        is_broadcast: true,
        relay_factor: 5,
        timeout: Duration::from_secs(3),
    };
    receive(&mut serf, &encode_serf_message(&serf::Message::Query(query)));
    let relay = serf::Message::Relay { to: victim, message: &[5; 1_000] };
    receive(&mut serf, &encode_serf_message(&relay));
    let ping = Ping { sequence: 7, node: &"x".repeat(200), source: None };
    receive(
        &mut serf,
        &encode_memberlist_message(&Message::IndirectPing {
            ping,
            target: victim,
            wants_nack: true,
        }),
    );
    let sent = drain(&mut serf);
    assert!(!sent.is_empty() && sent.iter().all(|(to, _)| *to != victim));
}

#[test]
fn fake_members_do_not_exhaust_memory() {
    let settings = Settings { max_members: 100, ..Settings::new("s0", address(0)) };
    let mut serf = Serf::new(settings, 1, NOW).unwrap();
    for number in 0..1_000 {
        receive(&mut serf, &alive(&format!("x{number}"), 1));
        let intent =
            Intent { time: number, node: &format!("y{number}"), is_leave: true, prune: false };
        receive(&mut serf, &encode_serf_message(&serf::Message::Intent(intent)));
    }
    assert_eq!(serf.members().count(), 100);
}

#[test]
fn one_message_does_not_move_the_clock_to_where_later_ones_are_ignored() {
    let mut serf = member();
    let mut is_reported = |time| {
        let event = serf::UserEvent { time, name: "deploy", payload: b"" };
        receive(&mut serf, &encode_serf_message(&serf::Message::UserEvent(event)));
        serf.poll_event().is_some()
    };
    let latest = (0..64).map(|bit| 1 << bit).filter(|time| is_reported(*time)).last().unwrap();
    assert!((latest + 1..latest + 1_000).all(is_reported));
}

#[test]
fn a_broadcast_that_fits_in_no_packet_is_not_queued() {
    let long = "x".repeat(2_000);
    let mut serf = member();
    let payload = long.as_bytes();
    let event = serf::UserEvent { time: 3, name: "deploy", payload };
    let accusation = Accusation { node: "s1", incarnation: 1, from: &long };
    let intent = Intent { time: 3, node: &long, is_leave: true, prune: false };
    receive(&mut serf, &encode_serf_message(&serf::Message::UserEvent(event)));
    receive(&mut serf, &encode_serf_message(&serf::Message::Intent(intent)));
    assert!(Message::read(&encode_memberlist_message(&Message::Suspect(accusation))).is_err());
    assert!(serf.broadcasts.is_empty());
    assert_eq!(serf.intents.take_buffered_intent(&long), None);
}

#[test]
fn an_expensive_regex_matches_no_member() {
    let mut serf = member();
    for (expression, is_asked) in [("^$", true), ("((a{99}){99})*", false)] {
        let filter = QueryFilter { tags: [("x".into(), expression.into())].into(), nodes: vec![] };
        serf.query("load", b"", &filter, NOW).unwrap();
        let is_query = |event| matches!(event, Event::Query(_));
        assert_eq!(std::iter::from_fn(|| serf.poll_event()).any(is_query), is_asked);
    }
}

#[test]
fn a_push_pull_is_read_only_up_to_the_member_limit() {
    let settings = Settings { max_members: 100, ..Settings::new("s0", address(0)) };
    let mut serf = Serf::new(settings, 1, NOW).unwrap();
    let names: Vec<_> = (0..1_000).map(|number| format!("x{number}")).collect();
    let intents = names.iter().map(|node| Intent { time: 3, node, is_leave: true, prune: false });
    let (mut user_state, mut table) = (Vec::new(), Vec::new());
    let (time, event_time, query_time) = (4, 1, 1);
    let state =
        SerfState { time, event_time, query_time, intents: intents.collect(), events: vec![] };
    state.write(&mut Writer(&mut user_state));
    write_push_pull(&mut Writer(&mut table), false, [].into_iter(), &user_state);
    serf.handle_request(&mut table.into(), NOW);
    let kept = names.iter().filter(|name| serf.intents.take_buffered_intent(name).is_some());
    assert_eq!(kept.count(), 100);
}

#[test]
fn a_packet_with_many_pings_gets_one_ack() {
    let mut serf = member();
    let ping =
        encode_memberlist_message(&Message::Ping(Ping { sequence: 7, node: "s0", source: None }));
    let lens = (ping.len() as u16).to_be_bytes().repeat(200);
    receive(&mut serf, &[&[7, 200], &lens[..], &ping.repeat(200)].concat());
    assert_eq!(serf.outbox.len(), 1);
}

#[test]
fn a_member_with_protocol_version_2_gets_no_tcp_pings_or_indirect_probes() {
    let node = Node {
        name: "s1",
        address: address(1),
        is_ipv4_mapped: false,
        incarnation: 1,
        meta: &[],
        versions: [1, 2, 2, 2, 5, 5],
    };
    let settings = Settings { is_watchdog: true, ..Settings::new("s0", address(0)) };
    let mut serf = Serf::new(settings, 1, NOW).unwrap();
    receive(&mut serf, &encode_memberlist_message(&Message::Alive(node)));
    assert_eq!(serf.members().count(), 2);
    // The member does not ack. A refused connection would not be evidence, because it may have no
    // TCP port.
    drain(&mut serf);
    assert_eq!(serf.poll_connect(), None);
    assert_eq!(serf.send_indirect_pings(1, "another"), 0, "it says nothing of other members");
}

#[test]
fn an_ipv4_mapped_address_equals_its_ipv4_address() {
    let mapped = "[::ffff:127.0.0.1]:7946".parse().unwrap();
    let mut serf = Serf::new(Settings::new("s0", mapped), 1, NOW).unwrap();
    let (name, address, is_ipv4_mapped, incarnation) = ("s0", mapped, true, 5);
    let node =
        Node { name, address, is_ipv4_mapped, incarnation, meta: &[], versions: PROTOCOL_VERSIONS };
    receive(&mut serf, &encode_memberlist_message(&Message::Alive(node)));
    assert_eq!(serf.members.get("s0").unwrap().incarnation, 6);
}
