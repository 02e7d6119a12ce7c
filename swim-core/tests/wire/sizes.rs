//! The sizes of packets and their parts.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use swim_protocol::internals::MAX_ACCUSERS;
use swim_protocol::storage::Growable;
use swim_protocol::wire::{
    Ack, Busy, Challenge, Cookie, Digest, DigestComparison, Holder, IdQuery, IdStatus, Join,
    JoinConfirm, JoinReject, JoinRequired, KnownTargetState, MAX_ENTRY_VALUES, Message, Nack,
    NackReason, ObservedAddress, Page, Ping, PingRequest, Pull, RejectReason, Sync, SyncReply,
    TableCoverage, Welcome,
};
use swim_protocol::{Config, Identity, Incarnation, Instant, Node, NodeId, Status};

use super::packet_builder::{
    EPOCH, LAST, OwnedEntry, OwnedUpdate, PacketBuilder, alive, differing, fingerprints, hashes,
    header, longest_header, state, wanted,
};
use super::specification::table_rows;
use super::vectors::v6;

/// The datagram length from which IDs, incarnations and IP addresses of any length fit.
const SUFFICIENT_LEN: usize = 127;

const SEQ: u32 = u32::MAX;
const COOKIE: u32 = u32::MAX;

const JOIN: Join = Join { seq: SEQ, nonce: u32::MAX };
const TYPICAL: Incarnation = Incarnation::new(EPOCH, u16::MAX, 1);

/// A range with few of a million members.
const RANGE: u64 = 1 << 20;

/// The longest number of a range.
const NARROWEST: u64 = u64::MAX;

/// All 32 subranges, and the 1 above them.
const ALL_PARTS: u64 = (1 << 33) - 1;

/// The overhead of one frame.
fn frame_len(builder: &PacketBuilder<SocketAddr>) -> usize {
    builder.bytes().len() - PacketBuilder::<SocketAddr>::new(header()).bytes().len()
}

fn message_len(message: Message<SocketAddr>) -> usize {
    frame_len(&PacketBuilder::new(header()).with_message(message))
}

fn update_len(update: OwnedUpdate<SocketAddr>) -> usize {
    frame_len(&PacketBuilder::new(header()).with_updates(vec![update]))
}

fn entry_len(entry: OwnedEntry) -> usize {
    frame_len(&PacketBuilder::new(header()).with_entries(vec![entry]))
}

/// Sizes with a 56-bit ID of eight bytes, epochs of five, two bytes of members, ports of
/// three bytes and ranges of three.
fn measured_sizes() -> BTreeMap<&'static str, usize> {
    let mut sizes = probe_sizes();
    sizes.extend(anti_entropy_sizes());
    sizes.extend(update_sizes());
    sizes.extend(admission_sizes());
    sizes
}

fn id() -> NodeId {
    let id = NodeId::from_name("db-2");
    assert!(id.number() >> 49 != 0, "an id of eight bytes");
    id
}

fn digest(members: u32) -> Digest {
    Digest { members, fingerprint: u32::MAX }
}

fn probe_sizes() -> BTreeMap<&'static str, usize> {
    let (seq, target) = (SEQ, id());
    let v4 = SocketAddr::from(([192, 0, 2, 7], 50_000));
    let known_state = Some(KnownTargetState { incarnation: TYPICAL, status: Status::Alive });
    let request = |address| {
        let nack_after_ms = 500;
        message_len(Message::PingRequest(PingRequest {
            seq,
            target,
            address,
            known_state,
            nack_after_ms,
        }))
    };
    let ping = |digest| message_len(Message::Ping(Ping { seq, target, known_state, digest }));
    let ack = |digest_result| message_len(Message::Ack(Ack { digest_result, ..Ack::new(seq) }));
    let header_len = PacketBuilder::<SocketAddr>::new(header()).bytes().len();
    let with_digest = ping(Some(digest(10_000)));
    let differs = ack(DigestComparison::Differs { digest: digest(10_000), cookie: COOKIE });
    BTreeMap::from([
        ("header", header_len),
        ("quiet ping packet", header_len + with_digest),
        ("quiet ping packet, no digest", header_len + ping(None)),
        ("quiet ack packet", header_len + ack(DigestComparison::Equal)),
        ("quiet ack packet, differs", header_len + differs),
        ("Ping", with_digest),
        ("Ping, no digest", ping(None)),
        ("Ack", ack(DigestComparison::Equal)),
        ("Ack, differs", differs),
        ("PingRequest, IPv4", request(v4)),
        ("PingRequest, IPv6", request(v6())),
        ("Nack", message_len(Message::Nack(Nack { seq, reason: NackReason::Timeout }))),
    ])
}

fn anti_entropy_sizes() -> BTreeMap<&'static str, usize> {
    let (seq, cookie, members, max_len) = (SEQ, COOKIE, 1_000, 1_400);
    let pull = Pull { seq, cookie, from: u64::MAX, last: u64::MAX, max_len };
    let all = [u32::MAX; MAX_ENTRY_VALUES];
    BTreeMap::from([
        ("Join", message_len(Message::Join(JOIN))),
        (
            "Welcome",
            message_len(Message::Welcome(Welcome {
                seq,
                members,
                cookie,
                table: TableCoverage::Complete,
            })),
        ),
        (
            "JoinReject",
            message_len(Message::JoinReject(JoinReject { seq, reason: RejectReason::Leaving })),
        ),
        ("Pull", message_len(Message::Pull(pull))),
        ("Page", message_len(Message::Page(Page { seq, next: u64::MAX }))),
        ("Sync", message_len(Message::Sync(Sync { seq, cookie, step: 2, max_len }))),
        (
            "SyncReply",
            message_len(Message::SyncReply(SyncReply { seq, step: 1, members, max_len })),
        ),
        ("Cookie", message_len(Message::Cookie(Cookie { seq, cookie }))),
        ("Busy", message_len(Message::Busy(Busy { seq }))),
        ("Fingerprints, 1", entry_len(fingerprints(RANGE, &all[..1]))),
        ("Fingerprints, 32 of everything", entry_len(fingerprints(1, &all))),
        ("Hashes, none", entry_len(hashes(RANGE, &[]))),
        ("Hashes, 32", entry_len(hashes(RANGE, &all))),
        ("Wanted, 1", entry_len(wanted(RANGE, &all[..1]))),
        ("Differing, 1 of 8", entry_len(differing(RANGE, 0b1_0000_0001))),
        ("Differing, 32", entry_len(differing(RANGE, ALL_PARTS))),
    ])
}

fn admission_sizes() -> [(&'static str, usize); 7] {
    let (seq, join, address) = (SEQ, JOIN, SocketAddr::from(([192, 0, 2, 7], 50_000)));
    let holder = Some(Holder { incarnation: TYPICAL, address });
    let state = Some(KnownTargetState { incarnation: TYPICAL, status: Status::Alive });
    [
        ("JoinRequired", Message::JoinRequired(JoinRequired)),
        ("Challenge", Message::Challenge(Challenge { join, holder: None })),
        ("Challenge, IPv4 holder", Message::Challenge(Challenge { join, holder })),
        ("JoinConfirm", Message::JoinConfirm(JoinConfirm { seq })),
        ("ObservedAddress, IPv4", Message::ObservedAddress(ObservedAddress { join, address })),
        ("IdQuery", Message::IdQuery(IdQuery { seq })),
        ("IdStatus", Message::IdStatus(IdStatus { seq, state })),
    ]
    .map(|(name, message)| (name, message_len(message)))
}

fn update_sizes() -> BTreeMap<&'static str, usize> {
    let id = id();
    let v4 = SocketAddr::from(([192, 0, 2, 7], 50_000));
    let suspect = |accusers: u64| {
        let accusers: Vec<_> = (0..accusers).map(NodeId::new).collect();
        update_len(state(id, TYPICAL, Status::Suspect, &accusers))
    };
    BTreeMap::from([
        ("Alive, IPv4", update_len(alive(id, TYPICAL, v4, b""))),
        ("Alive, IPv6", update_len(alive(id, TYPICAL, v6(), b""))),
        ("Asleep, IPv4, 30 s", update_len(alive(id, TYPICAL, v4, b"").asleep(300))),
        ("Suspect, 1 accuser", suspect(1)),
        ("Suspect, 2 accusers", suspect(2)),
        ("Suspect, 3 accusers", suspect(3)),
        ("Suspect, 4 accusers", suspect(4)),
        ("Dead", update_len(state(id, TYPICAL, Status::Dead, &[]))),
        (
            "Dead, 3 judges",
            update_len(state(id, TYPICAL, Status::Dead, &[1, 2, 3].map(NodeId::new))),
        ),
        ("Left", update_len(state(id, TYPICAL, Status::Left, &[]))),
    ])
}

#[test]
fn sizes_are_those_of_the_specification() {
    let written: BTreeMap<_, usize> =
        table_rows("## Sizes").iter().map(|row| (row[0], row[1].parse().expect("bytes"))).collect();
    assert_eq!(measured_sizes(), written);
}

#[test]
fn sizes_stay_within_the_budget() {
    let sizes = measured_sizes();
    let budgets = table_rows("## Sizes").into_iter().filter(|row| !row[2].is_empty());
    let budgets: Vec<_> = budgets.map(|row| (row[0], row[2].parse().expect("bytes"))).collect();
    assert!(budgets.len() >= 7, "{budgets:?}");
    for (name, budget) in budgets {
        assert!(sizes[name] <= budget, "{name}: {} of {budget} bytes", sizes[name]);
    }
}

/// All values with their maximum length, without metadata.
fn longest(datagram_len: u16) -> Vec<PacketBuilder<SocketAddr>> {
    let (seq, cookie, members) = (SEQ, COOKIE, u32::MAX);
    let (target, incarnation) = (longest_header().sender, longest_header().incarnation);
    let known_state = Some(KnownTargetState { incarnation, status: Status::Suspect });
    let nack_after_ms = u32::MAX;
    let request = PingRequest { seq, target, address: v6(), known_state, nack_after_ms };
    let digest_result = DigestComparison::Differs { digest: digest(u32::MAX), cookie };
    let pull = Pull { seq, cookie, from: u64::MAX, last: u64::MAX, max_len: datagram_len };
    let accusers: Vec<_> = (0..MAX_ACCUSERS as u64).map(NodeId::new).collect();
    let row = || alive(target, LAST, v6(), b"").asleep((1 << 28) - 1);
    let says = |message| PacketBuilder::new(longest_header()).with_message(message);
    vec![
        says(Message::Ping(Ping { seq, target, known_state, digest: Some(digest(u32::MAX)) }))
            .with_updates(vec![row()]),
        says(Message::Ack(Ack { digest_result, ..Ack::new(seq) })).with_updates(vec![row()]),
        says(Message::PingRequest(request)),
        says(Message::Join(JOIN)).with_updates(vec![row()]),
        says(Message::Welcome(Welcome { seq, members, cookie, table: TableCoverage::Complete }))
            .with_updates(vec![row()]),
        says(Message::Challenge(Challenge {
            join: JOIN,
            holder: Some(Holder { incarnation, address: v6() }),
        })),
        says(Message::Pull(pull)),
        says(Message::Page(Page { seq, next: u64::MAX })).with_updates(vec![row()]),
        says(longest_sync(datagram_len)).with_updates(vec![row()]),
        says(longest_sync_reply(datagram_len)).with_updates(vec![row()]),
        says(Message::Cookie(Cookie { seq, cookie })),
        says(Message::Busy(Busy { seq })),
        PacketBuilder::new(longest_header()).with_updates(vec![state(
            target,
            LAST,
            Status::Suspect,
            &accusers,
        )]),
    ]
}

fn longest_sync(max_len: u16) -> Message<SocketAddr> {
    Message::Sync(Sync { seq: SEQ, cookie: COOKIE, step: u8::MAX, max_len })
}

fn longest_sync_reply(max_len: u16) -> Message<SocketAddr> {
    let (seq, step, members) = (SEQ, u8::MAX, u32::MAX);
    Message::SyncReply(SyncReply { seq, step, members, max_len })
}

#[test]
fn the_largest_messages_without_metadata_fit_a_short_datagram() {
    // A receiver limit above the default needs more bytes.
    for max_len in [SUFFICIENT_LEN as u16, u16::MAX] {
        for builder in longest(max_len) {
            let len = builder.bytes().len();
            assert!(len <= SUFFICIENT_LEN, "{len}: {builder:?}");
        }
    }
}

/// Every synchronization step makes progress: the specified minimum fits for every range.
#[test]
fn the_first_range_of_a_step_fits_a_short_datagram() {
    for datagram_len in SUFFICIENT_LEN..=1_500 {
        let count = ((datagram_len - 43) / 8).min(MAX_ENTRY_VALUES);
        let values = vec![u32::MAX; count];
        let powers = &values[..1 << count.ilog2()];
        let deep = NARROWEST >> powers.len().ilog2();
        for entry in [hashes(NARROWEST, &values), fingerprints(deep, powers)] {
            let builder =
                PacketBuilder::new(longest_header()).with_message(longest_sync_reply(u16::MAX));
            let len = builder.with_entries(vec![entry]).bytes().len();
            assert!(len <= datagram_len, "{count} values: {len} of {datagram_len} bytes");
        }
    }
}

/// A postponed range takes at most 17 bytes.
#[test]
fn a_single_fingerprint_is_short_for_every_range() {
    assert_eq!(entry_len(fingerprints(NARROWEST, &[u32::MAX])), 17);
}

/// Postponed subranges take at most 16 bytes.
#[test]
fn the_list_of_differing_subranges_is_short_for_every_range() {
    let lens = (0..=5u32).map(|halvings| {
        let bits = ALL_PARTS >> (32 - (1 << halvings));
        entry_len(differing(NARROWEST >> halvings, bits))
    });
    assert_eq!(lens.max(), Some(16));
}

/// A row with the longest metadata fits into its own page, and into a synchronization step.
#[test]
fn the_longest_metadata_fits_a_page_with_the_largest_messages() {
    let id = longest_header().sender;
    for max_datagram_len in [127, 1_232, 9_000] {
        let config = Config::lan().with_max_datagram_len(max_datagram_len);
        let storage = Growable::new(1, usize::from(max_datagram_len));
        let identity = Identity::new(id, v6());
        let mut node = Node::new(identity, config, storage, 1, Instant::ZERO).expect("a node");
        let too_long = vec![0x61; usize::from(max_datagram_len)];
        let error = node.set_metadata(&too_long, Instant::ZERO).expect_err("too long");
        let metadata = &too_long[..error.max_len];
        let row = alive(id, LAST, v6(), metadata);
        let page = Message::Page(Page { seq: SEQ, next: u64::MAX });
        let max_len = max_datagram_len;
        let sleeper = vec![row.clone().asleep(24 * 36_000)];
        let longest = PacketBuilder::new(longest_header()).with_message(page).with_updates(sleeper);
        assert!(longest.bytes().len() <= max_len.into(), "asleep for a day, {max_len} bytes");
        for message in [page, longest_sync(max_len), longest_sync_reply(max_len)] {
            let builder = PacketBuilder::new(longest_header())
                .with_message(message)
                .with_updates(vec![row.clone()]);
            let len = builder.bytes().len();
            assert!(len <= max_datagram_len.into(), "{len} of {max_datagram_len} bytes");
        }
    }
}
