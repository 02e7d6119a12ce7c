//! Invalid packets and calls.

use proptest::prelude::*;
use swim_protocol::encryption::KeyId;
use swim_protocol::error::PacketError;
use swim_protocol::wire::{
    Busy, Challenge, Cookie, Digest, Header, Holder, IdQuery, IdStatus, Join, JoinRequired,
    Message, ObservedAddress, Page, Ping, Pull, Sync, SyncReply, TableCoverage, VERSION, Welcome,
};
use swim_protocol::{Config, Event, Identity, Instant, Member, Stats, Warning};

use crate::harness::*;
use swim_test_support::random_cases;

const FAILURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../proptest-regressions/node.txt");

/// Returns the state that a rejected packet must not change.
fn state(world: &World) -> (Vec<String>, u32, Option<Instant>, u8) {
    let node = world.node(A);
    let rows = node.members().iter().map(|row: &Member<'_, u16>| format!("{row:?}")).collect();
    (rows, node.incarnation(), node.poll_timeout(), node.health_score())
}

fn rejections(stats: &Stats) -> u64 {
    stats.rejected_malformed
        + stats.rejected_version
        + stats.rejected_unknown_key
        + stats.rejected_label
        + stats.rejected_receiver
        + stats.rejected_local_id
}

/// Delivers `bytes`. If they are rejected, asserts that the rejection is counted once and that
/// nothing else changes.
fn reject(world: &mut World, bytes: &[u8]) -> Result<(), PacketError> {
    let (before, counted) = (state(world), rejections(&world.stats(A)));
    world.sent();
    let outcome = world.inject_bytes(A, B, bytes);
    if outcome.is_err() {
        assert_eq!(state(world), before, "{bytes:x?}");
        assert_eq!(rejections(&world.stats(A)), counted + 1);
        assert!(world.sent().is_empty() || outcome == Err(PacketError::OtherCluster));
    } else {
        assert_eq!(rejections(&world.stats(A)), counted);
    }
    outcome
}

proptest! {
    #![proptest_config(random_cases(6_000, FAILURES))]

    /// memberlist: DecodeCompound.
    #[test]
    fn random_bytes_are_rejected_and_counted_without_effect(
        bytes in prop::collection::vec(any::<u8>(), 0..200),
    ) {
        let mut world = alone_with(passive(), &[B, C]);
        // Random bytes do not match the version, flags and label.
        prop_assert!(reject(&mut world, &bytes).is_err());
    }

    /// memberlist: DecodeCompound. Random bytes after a valid header.
    #[test]
    fn random_frames_after_a_valid_header_are_rejected_or_harmless(
        frames in prop::collection::vec(any::<u8>(), 0..100),
        kinds in prop::collection::vec((0u8..40, 0usize..20), 0..6),
    ) {
        let mut world = alone_with(passive(), &[B, C]);
        let mut bytes = forge(&world.header(B), None, &[]);
        let mut rest = &frames[..];
        for (kind, len) in kinds {
            let (body, tail) = rest.split_at(len.min(rest.len()));
            bytes.extend([body.len() as u8, kind]);
            bytes.extend(body);
            rest = tail;
        }
        let _ = reject(&mut world, &bytes);
        world.run(10);
        prop_assert!(world.node(A).members().len() <= 16);
    }


    /// memberlist: DecodeCompound. A valid packet that is modified or truncated.
    #[test]
    fn a_damaged_packet_is_rejected_or_harmless(
        flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        keep in any::<prop::sample::Index>(),
        kind in 0usize..6,
    ) {
        let mut world = alone_with(passive(), &[B, C]);
        let message = [ping(1, A), ack(2), nack(3), request(4, C, 5), last_page(6), None][kind];
        let updates = [suspect(C, 0, D), alive_with(D, 1, b"metadata"), left(B, 0)];
        let mut bytes = forge(&world.header(B), message, &updates);
        for (place, value) in flips {
            let place = place.index(bytes.len());
            bytes[place] = value;
        }
        bytes.truncate(keep.index(bytes.len()) + 1);
        let _ = reject(&mut world, &bytes);
        world.run(10);
        prop_assert!(world.node(A).members().len() <= 16);
    }
}

/// memberlist: VerifyProtocol, with one version byte instead of a vector.
#[test]
fn another_wire_version_is_rejected_and_counted() {
    let mut world = alone_with(passive(), &[B]);
    let mut bytes = forge(&world.header(B), ping(1, A), &[]);
    for version in (0..=u8::MAX).filter(|&version| version != VERSION) {
        bytes[0] = version;
        assert!(reject(&mut world, &bytes).is_err());
    }
    assert_eq!(world.stats(A).rejected_version, 255);
}

/// Frames from later releases are skipped.
#[test]
fn frames_of_unknown_kind_and_surplus_bytes_are_skipped() {
    let mut world = alone_with(passive(), &[B]);
    let mut bytes = forge(&world.header(B), None, &[]);
    bytes.extend([3, 200, 1, 2, 3]);
    // A ping with two more bytes than this release understands.
    let ping = forge(&world.header(B), ping(7, A), &[]);
    let mut frame = ping[bytes.len() - 5..].to_vec();
    frame[0] += 2;
    frame.extend([8, 9]);
    bytes.extend(frame);
    world.inject_bytes(A, B, &bytes).unwrap();
    assert_eq!(world.sent()[0].ack().unwrap().seq, 7);
}

/// memberlist: Gossip_MismatchedKeys.
#[test]
fn a_node_without_a_key_rejects_encrypted_packets() {
    let mut world = alone_with(passive(), &[B]);
    let mut bytes = forge(&world.header(B), ping(1, A), &[]);
    bytes[1] |= 1;
    // Key ID, salt and timestamp.
    bytes.splice(6..6, [7; 16]);
    let key = KeyId(0x0707_0707);
    assert_eq!(world.inject_bytes(A, B, &bytes), Err(PacketError::UnknownKey(key)));
    assert_eq!(world.events(A), [Event::Warning(Warning::UnknownKey { key_id: key, from: B })]);
    assert_eq!(world.stats(A).rejected_unknown_key, 1);
}

/// memberlist: HandleCompoundPing. A packet carries one message, so three pings take three packets.
#[test]
fn three_pings_get_three_acks_and_two_in_one_packet_get_none() {
    let mut world = alone_with(passive(), &[B]);
    for number in [1, 2, 3] {
        world.inject(A, B, ping(number, A), &[]).unwrap();
    }
    let acks: Vec<_> = world.sent().iter().map(|sent| sent.ack().unwrap().seq).collect();
    assert_eq!(acks, [1, 2, 3]);
    let one = forge(&world.header(B), ping(1, A), &[]);
    let header_len = forge(&world.header(B), None, &[]).len();
    let two = [&one[..], &one[header_len..]].concat();
    assert!(reject(&mut world, &two).is_err());
    assert_eq!(world.stats(A).rejected_malformed, 1);
}

/// memberlist: ReadRemoteState_Limits.
#[test]
fn lengths_beyond_the_end_are_rejected() {
    let mut world = alone_with(passive(), &[B]);
    let header = forge(&world.header(B), None, &[]);
    let frames: [&[u8]; 6] = [
        &[5, 32],
        &[0xff, 0x7f, 32, 1],
        &[0xff, 0xff, 0x7f, 32],
        &[0x80, 0x00, 32],
        // An Alive update that claims 2^32 bytes of metadata, and an update with as many accusers.
        &[11, 32, 3, 0, 1, 0, 2, 0xff, 0xff, 0xff, 0xff, 0x0f, 0],
        &[7, 33, 3, 0, 0xff, 0xff, 0xff, 0xff, 0x0f],
    ];
    for frame in frames {
        let bytes = [&header[..], frame].concat();
        assert!(reject(&mut world, &bytes).is_err(), "{frame:x?}");
    }
    assert!(reject(&mut world, &[]).is_err());
    assert_eq!(world.stats(A).rejected_malformed, 7);
}

#[test]
fn a_packet_with_one_invalid_frame_is_rejected_completely() {
    let mut world = alone_with(passive(), &[B, C]);
    let mut bytes = forge(&world.header(B), ping(1, A), &[dead(C, 0)]);
    bytes.extend([9, 34, 1]);
    assert!(reject(&mut world, &bytes).is_err());
    assert_eq!(world.known(A, C).unwrap().0, swim_protocol::Status::Alive);
}

#[test]
fn unsolicited_responses_have_no_effect() {
    let mut world = alone_with(passive(), &[B]);
    let before = state(&world);
    let welcome =
        Message::Welcome(Welcome { seq: 1, members: 9, cookie: 0, table: TableCoverage::Complete });
    let refuse =
        swim_protocol::wire::JoinReject { seq: 1, reason: swim_protocol::RejectReason::Leaving };
    let page = Message::Page(Page { seq: 1, next: 5 });
    for message in [welcome, Message::JoinReject(refuse), page] {
        world.inject(A, B, Some(message), &[]).unwrap();
    }
    world.inject(A, B, ack(1), &[]).unwrap();
    world.inject(A, B, nack(1), &[]).unwrap();
    assert_eq!((state(&world), world.events(A), world.sent().len()), (before, vec![], 0));
    assert_eq!(world.stats(A).acks_unexpected, 2);
}

/// One random input from a driver or the network.
#[derive(Clone, Debug)]
enum Call {
    Timeout,
    Unreachable(u16),
    Join(u16),
    CancelJoin(u16),
    Leave,
    Rejoin,
    Metadata(Vec<u8>),
    Address(u16),
    Datagram {
        from: u16,
        period: u16,
        message: Option<Message<u16>>,
        /// The status, member and incarnation of each update.
        updates: Vec<(u8, u16, u32)>,
    },
    Transmit(usize),
    Event,
    Drain,
}

fn member() -> impl Strategy<Value = u16> {
    1u16..24
}

fn incarnation() -> impl Strategy<Value = u32> {
    prop_oneof![0u32..5, Just(u32::MAX), any::<u32>()]
}

fn message() -> impl Strategy<Value = Option<Message<u16>>> {
    (0u8..18, 0u32..4, any::<u32>(), member(), any::<u64>()).prop_map(
        |(kind, small, random, member, from)| {
            let seq = if small == 0 { random } else { small };
            match kind {
                0 => {
                    let digest = Some(Digest { members: random, fingerprint: seq });
                    Some(Message::Ping(Ping { seq, target: id(member), known_state: None, digest }))
                }
                1 => ack(seq),
                2 if random % 2 == 0 => port_unreachable(seq),
                2 => nack(seq),
                3 => request(seq, member, random),
                4 => join(seq),
                5 => Some(Message::Welcome(Welcome {
                    seq,
                    members: random,
                    cookie: seq,
                    table: TableCoverage::Complete,
                })),
                6 => {
                    let (last, max_len) = (u64::MAX, random as u16);
                    Some(Message::Pull(Pull { seq, cookie: random, from, last, max_len }))
                }
                7 => Some(Message::Page(Page { seq, next: from })),
                8 => {
                    let (step, max_len) = (from as u8, random as u16);
                    Some(Message::Sync(Sync { seq, cookie: random, step, max_len }))
                }
                9 => {
                    let (step, max_len) = (from as u8, random as u16);
                    Some(Message::SyncReply(SyncReply { seq, step, members: random, max_len }))
                }
                10 => Some(Message::Cookie(Cookie { seq, cookie: random })),
                11 => Some(Message::Busy(Busy { seq })),
                12 => {
                    let address = from as u16;
                    Some(Message::ObservedAddress(ObservedAddress {
                        join: Join { seq, nonce: seq },
                        address,
                    }))
                }
                13 => {
                    let holder = Some(Holder { incarnation: at(random), address: from as u16 });
                    Some(Message::Challenge(Challenge { join: Join { seq, nonce: seq }, holder }))
                }
                14 => Some(Message::JoinRequired(JoinRequired)),
                15 => Some(Message::IdQuery(IdQuery { seq })),
                16 => Some(Message::IdStatus(IdStatus { seq, state: None })),
                _ => None,
            }
        },
    )
}

fn call() -> impl Strategy<Value = Call> {
    let updates = prop::collection::vec((0u8..4, member(), incarnation()), 0..4);
    // Single updates rarely add up to more members than the table holds.
    let everyone: Vec<_> = (1..24).map(|member| (0, member, 0)).collect();
    let updates = prop_oneof![60 => updates, 1 => Just(everyone)];
    prop_oneof![
        3 => Just(Call::Timeout),
        1 => (0u16..24).prop_map(Call::Join),
        1 => (0u16..24).prop_map(Call::CancelJoin),
        1 => Just(Call::Leave),
        1 => Just(Call::Rejoin),
        1 => prop::collection::vec(any::<u8>(), 0..40).prop_map(Call::Metadata),
        1 => member().prop_map(Call::Address),
        8 => (member(), any::<u16>(), message(), updates).prop_map(
            |(from, period, message, updates)| Call::Datagram { from, period, message, updates }
        ),
        2 => member().prop_map(Call::Unreachable),
        2 => (0usize..200).prop_map(Call::Transmit),
        1 => Just(Call::Event),
        3 => Just(Call::Drain),
    ]
}

/// Returns the next time: unchanged, earlier, slightly later, at the deadline, or an hour later.
fn tick(clock: u8, now: Instant, due: Option<Instant>) -> Instant {
    let micros = now.as_micros();
    match clock % 6 {
        0 => now,
        1 => Instant::from_micros(micros.saturating_sub(5_000_000)),
        2 => Instant::from_micros(micros + 10_000),
        3 => Instant::from_micros(micros + 1_000_000),
        4 => due.unwrap_or(now).max(now),
        _ => Instant::from_micros(micros + 3_600_000_000),
    }
}

fn apply_call(twin: &mut Twin<16, 32>, call: &Call, now: Instant) {
    match call {
        Call::Timeout => twin.handle_timeout(now),
        Call::Unreachable(address) => twin.handle_port_unreachable(*address, now),
        Call::Join(seed) => drop(twin.add_seed(*seed, now)),
        Call::CancelJoin(seed) => drop(twin.remove_seed(*seed)),
        Call::Leave => twin.leave(now),
        Call::Rejoin => twin.rejoin(now),
        Call::Metadata(metadata) => drop(twin.set_metadata(metadata, now)),
        Call::Address(address) => twin.set_address(*address, now),
        Call::Datagram { from, period, message, updates } => {
            let updates: Vec<_> = updates
                .iter()
                .map(|&(kind, member, incarnation)| match kind {
                    0 => alive(member, incarnation),
                    1 => suspect(member, incarnation, *from),
                    2 => dead(member, incarnation),
                    _ => left(member, incarnation),
                })
                .collect();
            let header = Header { period: *period, ..world(Config::lan()).header(*from) };
            let bytes = forge(&header, *message, &updates);
            let _ = twin.handle_datagram(*from, &bytes, now);
        }
        Call::Transmit(len) => drop(twin.poll_transmit(now, &mut vec![0; *len])),
        Call::Event => drop(twin.poll_event()),
        Call::Drain => drop(twin.drain(now)),
    }
}

proptest! {
    #![proptest_config(random_cases(200, FAILURES))]

    #[test]
    fn random_calls_at_random_times_keep_all_invariants(
        calls in prop::collection::vec((call(), any::<u8>()), 1..150),
    ) {
        let mut now = Instant::from_secs(10_000);
        let identity = Identity::new(id(A), A);
        let mut twin = Twin::<16, 32>::new(identity, Config::lan(), 5, now).unwrap();
        let mut incarnation = at(0);
        for (call, clock) in &calls {
            now = tick(*clock, now, twin.poll_timeout());
            apply_call(&mut twin, call, now);
            let members = twin.members();
            prop_assert!(members.len() <= 16);
            let live = members.iter().filter(|row| row.status.is_live()).count();
            let local = usize::from(!twin.local().status.is_live());
            prop_assert_eq!(twin.live_count(), live + local);
            prop_assert_eq!(members[0].id, id(A));
            let mut ids: Vec<_> = members.iter().map(|row| row.id).collect();
            ids.sort();
            ids.dedup();
            prop_assert_eq!(ids.len(), members.len());
            let next = twin.local().incarnation;
            prop_assert!(next >= incarnation, "{:?} after {:?}", next, incarnation);
            incarnation = next;
        }
        twin.drain(now);
        prop_assert!(twin.poll_transmit(now, &mut [0; 1_400]).is_none());
        prop_assert!(twin.poll_event().is_none());
    }
}
