//! The packets in operations. Their incarnations, sequence numbers and cookies are relative to what
//! the node lists and has sent, so that most of them get past its validation.

use core::time::Duration;

use arbitrary::{Arbitrary, Result, Unstructured};
use serde::{Deserialize, Serialize};
use swim_protocol::TagsBuf;
use swim_protocol::internals::mix;
use swim_protocol::wire::{
    Ack, Busy, Challenge, Cookie, Digest, DigestComparison, HashList, Header, Holder, IdQuery,
    IdStatus, Introduction, Join, JoinConfirm, JoinReject, JoinRequired, KnownTargetState, Message,
    MonitorPing, Nack, NackReason, ObservedAddress, PacketWriter, Page, Ping, PingRequest, Pull,
    RejectReason, SortKeyRange, SubrangeSet, Sync, SyncRangeEntry, SyncReply, TableCoverage,
    Update, Welcome,
};
use swim_protocol::{
    Accuser, Accusers, Incarnation, Label, MemberState, NodeId, NodeInfo, PauseTolerance, Status,
};

use super::operations::{list, rarely, sleep_duration, up_to};
use super::recent_packets::RecentPackets;
use super::setup::{Addr, FIRST_PEER, LOCAL};

/// A packet length that exceeds the datagram limit of every preset. Frames that do not fit are
/// omitted.
const MAX_PACKET_LEN: usize = 4_096;
/// In a list of accusers, this stands for [`closed_port_mark`].
const CLOSED_PORT: Addr = Addr(0);

#[derive(Clone, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) struct Datagram {
    pub body: Body,
    pub sender: Addr,
    version: Version,
    period: u8,
    records: Vec<Record>,
    #[arbitrary(with = rarely)]
    pub oddity: Option<Oddity>,
}

impl Datagram {
    /// Returns a step of a reconciliation that finds the whole table different again.
    pub fn endless_sync_reply(sender: Addr, step: u8) -> Self {
        let kind = SyncEntryKind::Fingerprints { halvings: 0 };
        let entries = vec![SyncEntry { kind, range: Range::All, changed_hash: Some(0) }];
        let body = Body::SyncReply { step, members: Count(1), max_len: MaxLen(1_400), entries };
        Self { body, sender, version: Version::Listed, period: 0, records: vec![], oddity: None }
    }

    /// Returns a request to ping a host that is down, which asks for the latest possible nack.
    pub fn slow_ping_request(sender: Addr) -> Self {
        let (target, nack_after_centis) = (Addr(200), Some(u8::MAX));
        let body = Body::PingRequest { target, address: None, known: None, nack_after_centis };
        Self { body, sender, version: Version::Listed, period: 0, records: vec![], oddity: None }
    }

    /// Returns the query of a new process that waits for the ID of `holder`.
    pub fn id_query(holder: Addr) -> Self {
        let (body, version) = (Body::IdQuery, Version::NextEpoch);
        Self { body, sender: holder, version, period: 0, records: vec![], oddity: None }
    }

    /// Returns a page of the sender's table with one record.
    pub fn page(sender: Addr, record: Record) -> Self {
        let (body, records) = (Body::Page { next: SortKey::First }, vec![record]);
        Self { body, sender, version: Version::Listed, period: 0, records, oddity: None }
    }

    /// Returns a packet with its sender's next record.
    pub fn refutation(sender: Addr, body: Body, oddity: Option<Oddity>) -> Self {
        let version = Version::Next;
        let records = vec![Record { member: sender, version, claim: Claim::ALIVE }];
        Self { body, sender, version, period: 0, records, oddity }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Arbitrary, Serialize, Deserialize)]
pub(super) enum Oddity {
    From(Addr),
    /// The sender of a response is not the receiver of the request.
    OtherSender,
    OtherCluster,
    DistantPeriod,
    NextWireVersion,
    WrongSeq,
    WrongCookie,
    /// Cleartext if the node expects encryption, and the reverse.
    WrongEncryption,
}

/// A packet's message, without its sequence number. A `target` of `None` is the node under test.
#[derive(Clone, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Body {
    None,
    Ping {
        #[arbitrary(with = rarely)]
        target: Option<Addr>,
        known: Option<Known>,
        digest: Option<TableDigest>,
    },
    MonitorPing {
        #[arbitrary(with = rarely)]
        target: Option<Addr>,
    },
    Ack {
        is_sender_unknown: bool,
        comparison: Comparison,
    },
    PingRequest {
        target: Addr,
        #[arbitrary(with = rarely)]
        address: Option<Addr>,
        known: Option<Known>,
        nack_after_centis: Option<u8>,
    },
    Nack(#[arbitrary(with = nack_reason)] NackReason),
    Join,
    JoinRequired,
    Challenge {
        holder: Option<(Version, Addr)>,
    },
    JoinConfirm,
    ObservedAddress(Addr),
    Welcome {
        members: Count,
        #[arbitrary(with = table_coverage)]
        table: TableCoverage,
    },
    JoinReject(#[arbitrary(with = reject_reason)] RejectReason),
    IdQuery,
    IdStatus(Option<Known>),
    Pull {
        from: SortKey,
        last: SortKey,
        max_len: MaxLen,
    },
    Page {
        next: SortKey,
    },
    Sync {
        #[arbitrary(with = up_to::<15>)]
        step: u8,
        max_len: MaxLen,
        entries: Vec<SyncEntry>,
    },
    SyncReply {
        #[arbitrary(with = up_to::<15>)]
        step: u8,
        members: Count,
        max_len: MaxLen,
        entries: Vec<SyncEntry>,
    },
    Cookie(u8),
    Busy,
}

impl Body {
    pub const PING: Self = Self::Ping { target: None, known: None, digest: None };

    /// Returns the sequence number with which this message responds to `request`, if it can.
    pub fn seq_in_response_to(&self, request: &Message<Addr>) -> Option<u32> {
        use Message as M;
        Some(match (self, *request) {
            (Self::Ack { .. } | Self::Nack(_), M::Ping(Ping { seq, .. }))
            | (Self::Ack { .. } | Self::Nack(_), M::PingRequest(PingRequest { seq, .. }))
            | (Self::Ack { .. }, M::MonitorPing(MonitorPing { seq, .. }))
            | (Self::IdStatus(_), M::IdQuery(IdQuery { seq }))
            | (Self::Challenge { .. } | Self::ObservedAddress(_), M::Join(Join { seq, .. }))
            | (
                Self::Welcome { .. } | Self::JoinReject(_),
                M::Join(Join { seq, .. }) | M::JoinConfirm(JoinConfirm { seq }),
            )
            | (Self::Page { .. } | Self::Cookie(_) | Self::Busy, M::Pull(Pull { seq, .. }))
            | (Self::SyncReply { .. } | Self::Cookie(_) | Self::Busy, M::Sync(Sync { seq, .. }))
            | (Self::Sync { .. }, M::SyncReply(SyncReply { seq, .. }))
            | (Self::Pull { .. }, M::Page(Page { seq, .. }) | M::Cookie(Cookie { seq, .. })) => seq,
            (Self::JoinConfirm, M::Challenge(challenge)) => challenge.join.seq,
            (Self::Join, M::JoinRequired(_)) => 0,
            _ => return None,
        })
    }
}

/// An update about a member.
#[derive(Clone, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) struct Record {
    member: Addr,
    version: Version,
    claim: Claim,
}

impl Record {
    pub fn new(member: Addr, version: Version, claim: Claim) -> Self {
        Self { member, version, claim }
    }

    /// Returns a suspicion with four accusers.
    pub fn accusation(member: Addr) -> Self {
        let accusers = (FIRST_PEER..FIRST_PEER + 4).map(Addr).collect();
        Self { member, version: Version::Listed, claim: Claim::Suspect { accusers } }
    }

    /// Returns the record with which a process at the node's own address supersedes the node.
    pub fn of_twin() -> Self {
        Self { member: LOCAL, version: Version::Echo, claim: Claim::ALIVE }
    }
}

#[derive(Clone, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Claim {
    Alive {
        moved_to: Option<Addr>,
        /// Also the level, modulo 3, and the pause tolerance.
        capabilities: Option<u8>,
        /// Both the length, modulo 21, and the content. The last values are too long for a radio,
        /// or even for any table.
        metadata: Option<u8>,
    },
    Asleep {
        tenth_secs: u8,
    },
    Suspect {
        #[arbitrary(with = accusers)]
        accusers: Vec<Addr>,
    },
    Paused {
        accusers: Vec<Addr>,
    },
    Dead,
    Exited {
        #[arbitrary(with = accusers)]
        accusers: Vec<Addr>,
    },
    Left,
    Removed {
        by: Addr,
    },
    /// Alive, with a pause tolerance that is usually longer than that of any preset.
    Tolerant {
        seconds: u8,
        capabilities: u8,
        asleep_tenth_secs: Option<u8>,
    },
}

impl Claim {
    pub const ALIVE: Self = Self::Alive { moved_to: None, capabilities: None, metadata: None };
}

/// An incarnation, relative to the one that the node lists.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Version {
    Listed,
    Next,
    Previous,
    FarAhead,
    OtherGeneration,
    NextEpoch,
    PreviousEpoch,
    LastNumber,
    LastEpochButOne,
    LastEpoch,
    /// Another process's, whose number echoes the listed incarnation. Only a series has it.
    Echo,
}

impl Arbitrary<'_> for Version {
    fn arbitrary(bytes: &mut Unstructured<'_>) -> Result<Self> {
        use Version::*;
        let usual = [Listed, Listed, Listed, Listed, Listed, Next, Next, Next, Previous, NextEpoch];
        let odd =
            [FarAhead, OtherGeneration, PreviousEpoch, LastNumber, LastEpochButOne, LastEpoch];
        let is_odd = bytes.int_in_range(0..=7_u8)? == 7;
        bytes.choose(if is_odd { &odd } else { &usual }).copied()
    }
}

/// The state that a request lists for its target.
#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) struct Known(Version, #[arbitrary(with = status)] Status);

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum Comparison {
    NotCompared,
    Equal,
    Differs(TableDigest),
}

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) struct TableDigest {
    members: Count,
    fingerprint: u8,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Count(u32);

impl Arbitrary<'_> for Count {
    fn arbitrary(bytes: &mut Unstructured<'_>) -> Result<Self> {
        let number = u32::from(u8::arbitrary(bytes)?);
        bytes.choose(&[number % 12, number % 12, number, number << 8, u32::MAX]).copied().map(Self)
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct MaxLen(u16);

impl Arbitrary<'_> for MaxLen {
    fn arbitrary(bytes: &mut Unstructured<'_>) -> Result<Self> {
        bytes.choose(&[1_400, 127, 128, 512, u16::MAX, 0]).copied().map(Self)
    }
}

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) enum SortKey {
    First,
    Last,
    OfMember(u8),
}

/// An entry of a reconciliation. Its hashes are those that the node has sent last, but for one.
#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
pub(super) struct SyncEntry {
    kind: SyncEntryKind,
    range: Range,
    changed_hash: Option<u8>,
}

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
enum SyncEntryKind {
    Fingerprints { halvings: u8 },
    Hashes { count: u8 },
    Wanted { count: u8 },
    Differing { halvings: u8, parts: u8 },
}

#[derive(Clone, Copy, Debug, Arbitrary, Serialize, Deserialize)]
enum Range {
    All,
    Recent { age: u8 },
    QuarterOfRecent { age: u8, quarter: u8 },
    Other(SortKey),
}

/// Turns the packets of operations into bytes.
pub(super) struct Encoder<'a> {
    /// Returns the incarnation that the node lists for a member.
    pub listed: &'a dyn Fn(NodeId) -> Incarnation,
    pub recent: &'a RecentPackets,
}

impl Encoder<'_> {
    pub fn datagram(&self, packet: &Datagram, sender: NodeId, seq: u32) -> Vec<u8> {
        let mut header = header(sender, self.incarnation(sender, packet.version));
        header.period = packet.period.into();
        let mut seq = seq;
        let mut cookie = self.recent.cookie;
        match packet.oddity {
            Some(Oddity::OtherCluster) => header.label = Label::new("another"),
            Some(Oddity::DistantPeriod) => header.period <<= 8,
            Some(Oddity::WrongSeq) => seq ^= 1 << 8,
            Some(Oddity::WrongCookie) => cookie ^= 1,
            _ => {}
        }
        let mut bytes = encode(&header, |writer| {
            if let Some(message) = self.message(&packet.body, seq, cookie) {
                writer.write_message(&message);
            }
            packet.records.iter().for_each(|record| self.write_record(record, writer));
            match &packet.body {
                Body::Sync { entries, .. } | Body::SyncReply { entries, .. } => {
                    entries.iter().for_each(|entry| self.write_sync_entry(*entry, writer));
                }
                Body::Join | Body::JoinConfirm => writer.pad(256),
                _ => {}
            }
        });
        if packet.oddity == Some(Oddity::NextWireVersion) {
            bytes[0] += 1;
        }
        bytes
    }

    pub fn gossip(&self, sender: NodeId, record: &Record) -> Vec<u8> {
        let period = self.recent.packets.front().map_or(0, |sent| sent.period);
        let header = Header { period, ..header(sender, (self.listed)(sender)) };
        encode(&header, |writer| self.write_record(record, writer))
    }

    pub fn ping_request(&self, sender: NodeId, target: Addr, seq: u32) -> Vec<u8> {
        let known = Some(Known(Version::Listed, Status::Alive));
        let body = Body::PingRequest { target, address: None, known, nack_after_centis: Some(20) };
        let message = self.message(&body, seq, 0).expect("a message");
        encode(&header(sender, (self.listed)(sender)), |writer| _ = writer.write_message(&message))
    }

    fn message(&self, body: &Body, seq: u32, cookie: u32) -> Option<Message<Addr>> {
        let join = Join { seq, nonce: self.recent.nonce };
        Some(match *body {
            Body::None => return None,
            Body::Ping { target, known, digest } => {
                let target = target.unwrap_or(LOCAL).id();
                let known_state = self.known_state(target, known);
                Message::Ping(Ping { seq, target, known_state, digest: digest.map(Into::into) })
            }
            Body::MonitorPing { target } => {
                Message::MonitorPing(MonitorPing { seq, target: target.unwrap_or(LOCAL).id() })
            }
            Body::Ack { is_sender_unknown, comparison } => Message::Ack(Ack {
                seq,
                introduction: if is_sender_unknown {
                    Introduction::UnknownSender
                } else {
                    Introduction::NotNeeded
                },
                digest_result: match comparison {
                    Comparison::NotCompared => DigestComparison::NotCompared,
                    Comparison::Equal => DigestComparison::Equal,
                    Comparison::Differs(digest) => {
                        DigestComparison::Differs { digest: digest.into(), cookie: 1 }
                    }
                },
            }),
            Body::PingRequest { target, address, known, nack_after_centis } => {
                Message::PingRequest(PingRequest {
                    seq,
                    target: target.id(),
                    address: address.unwrap_or(target),
                    known_state: self.known_state(target.id(), known),
                    nack_after_ms: nack_after_centis.map_or(0, |it| 10 * u32::from(it)),
                })
            }
            Body::Nack(reason) => Message::Nack(Nack { seq, reason }),
            Body::Join => Message::Join(join),
            Body::JoinRequired => Message::JoinRequired(JoinRequired),
            Body::Challenge { holder } => {
                let holder = holder.map(|(version, address)| Holder {
                    incarnation: of_other_process(self.incarnation(LOCAL.id(), version)),
                    address,
                });
                Message::Challenge(Challenge { join, holder })
            }
            Body::JoinConfirm => Message::JoinConfirm(JoinConfirm { seq }),
            Body::ObservedAddress(address) => {
                Message::ObservedAddress(ObservedAddress { join, address })
            }
            Body::Welcome { members, table } => {
                Message::Welcome(Welcome { seq, members: members.0, cookie: 1, table })
            }
            Body::JoinReject(reason) => Message::JoinReject(JoinReject { seq, reason }),
            Body::IdQuery => Message::IdQuery(IdQuery { seq }),
            Body::IdStatus(known) => {
                let state = self.known_state(LOCAL.id(), known).map(|state| KnownTargetState {
                    incarnation: of_other_process(state.incarnation),
                    ..state
                });
                Message::IdStatus(IdStatus { seq, state })
            }
            Body::Pull { from, last, max_len: MaxLen(max_len) } => {
                Message::Pull(Pull { seq, cookie, from: from.into(), last: last.into(), max_len })
            }
            Body::Page { next } => Message::Page(Page { seq, next: next.into() }),
            Body::Sync { step, max_len: MaxLen(max_len), .. } => {
                Message::Sync(Sync { seq, cookie, step, max_len })
            }
            Body::SyncReply { step, members: Count(members), max_len: MaxLen(max_len), .. } => {
                Message::SyncReply(SyncReply { seq, step, members, max_len })
            }
            Body::Cookie(cookie) => Message::Cookie(Cookie { seq, cookie: cookie.into() }),
            Body::Busy => Message::Busy(Busy { seq }),
        })
    }

    fn write_record(&self, record: &Record, writer: &mut PacketWriter<'_>) {
        let id = record.member.id();
        let incarnation = self.incarnation(id, record.version);
        let mut info = NodeInfo::new(incarnation, record.member);
        let (status, names) = match &record.claim {
            Claim::Alive { moved_to, capabilities, metadata } => {
                let is_referral = matches!(metadata, Some(232..240));
                let metadata = metadata.map_or(vec![], draw_metadata);
                info.address = moved_to.unwrap_or(record.member);
                info.capabilities = capabilities.unwrap_or(0);
                info.level = capabilities.map_or(info.level, |bits| bits % 3);
                info.pause_tolerance = capabilities.map_or(info.pause_tolerance, pause_tolerance);
                let update = Update::alive(id, NodeInfo { metadata: &metadata, ..info });
                writer.write_update(&if is_referral { update.into_referral() } else { update });
                return;
            }
            Claim::Asleep { tenth_secs } => {
                let sleep = sleep_duration(*tenth_secs, 100);
                let update = Update::alive(id, info).with_remaining_sleep(sleep);
                let is_referral = tenth_secs % 8 == 7;
                writer.write_update(&if is_referral { update.into_referral() } else { update });
                return;
            }
            Claim::Tolerant { seconds, capabilities, asleep_tenth_secs } => {
                let tolerance = Duration::from_secs((*seconds).into());
                info.pause_tolerance = PauseTolerance::at_least(tolerance.into());
                info.capabilities = *capabilities;
                let sleep = sleep_duration(asleep_tenth_secs.unwrap_or(0), 100);
                writer.write_update(&Update::alive(id, info).with_remaining_sleep(sleep));
                return;
            }
            Claim::Suspect { accusers } | Claim::Paused { accusers } => {
                (Status::Suspect, &accusers[..])
            }
            Claim::Dead => (Status::Dead, &[][..]),
            Claim::Exited { accusers } => (Status::Dead, &accusers[..]),
            Claim::Left => (Status::Left, &[][..]),
            Claim::Removed { by } => (Status::Left, core::slice::from_ref(by)),
        };
        let mut accusers = Accusers::NONE;
        for &name in names {
            accusers.insert(if name == CLOSED_PORT {
                closed_port_mark()
            } else {
                name.id().into()
            });
        }
        if let Claim::Paused { .. } = record.claim {
            accusers.record_host_response();
        }
        let state = MemberState { incarnation, status, accusers };
        writer.write_update(&Update::<Addr>::from_state(id, state));
    }

    fn write_sync_entry(&self, entry: SyncEntry, writer: &mut PacketWriter<'_>) {
        let range = match entry.range {
            Range::All => None,
            Range::Recent { age } => self.recent.sync_range(age),
            Range::QuarterOfRecent { age, quarter } => {
                self.recent.sync_range(age).and_then(|it| it.subrange(usize::from(quarter % 4), 2))
            }
            Range::Other(key) => SortKeyRange::new(key.into()),
        };
        let range = range.unwrap_or(SortKeyRange::ALL);
        let mut hashes = self.recent.values.clone();
        hashes.resize(32, [0; 4]);
        if let Some(index) = entry.changed_hash {
            hashes[usize::from(index % 32)] = [index; 4];
        }
        let max_halvings = SubrangeSet::MAX_HALVINGS.min(SortKeyRange::MAX_DEPTH - range.depth());
        let entry = match entry.kind {
            SyncEntryKind::Fingerprints { halvings } => {
                let count = 1 << (u32::from(halvings) % (max_halvings + 1));
                SyncRangeEntry::Fingerprints(range, HashList::new(&hashes[..count]))
            }
            SyncEntryKind::Hashes { count } => {
                SyncRangeEntry::Hashes(range, HashList::new(&hashes[..usize::from(count % 33)]))
            }
            SyncEntryKind::Wanted { count } => {
                SyncRangeEntry::Wanted(range, HashList::new(&hashes[..usize::from(count % 33)]))
            }
            SyncEntryKind::Differing { halvings, parts } => {
                let marker = 1_u64 << (1 << (u32::from(halvings) % (max_halvings + 1)));
                let bits = marker | (u64::from(parts) % marker);
                let Some(parts) = SubrangeSet::new(range, bits) else { return };
                SyncRangeEntry::Differing(parts)
            }
        };
        writer.write_sync_entry(entry);
    }

    fn known_state(&self, id: NodeId, known: Option<Known>) -> Option<KnownTargetState> {
        let Known(version, status) = known?;
        Some(KnownTargetState { incarnation: self.incarnation(id, version), status })
    }

    fn incarnation(&self, id: NodeId, version: Version) -> Incarnation {
        let listed = (self.listed)(id);
        let (epoch, generation, number) = (listed.epoch(), listed.generation(), listed.number());
        match version {
            Version::Listed => listed,
            Version::Next => listed.next(),
            Version::Previous => Incarnation::new(epoch, generation, number.saturating_sub(1)),
            Version::FarAhead => Incarnation::new(epoch, generation, number.saturating_add(20)),
            Version::OtherGeneration => of_other_process(listed),
            Version::NextEpoch => Incarnation::new(epoch.saturating_add(1), generation ^ 1, 0),
            Version::PreviousEpoch => Incarnation::new(epoch.saturating_sub(1), generation ^ 1, 0),
            Version::LastNumber => Incarnation::new(epoch, generation, u16::MAX),
            Version::LastEpochButOne => Incarnation::new(u32::MAX - 1, generation, u16::MAX),
            Version::LastEpoch => Incarnation::new(u32::MAX, generation, u16::MAX),
            Version::Echo => {
                let echo = mix(u64::from(epoch) << 16 | u64::from(generation)) as u16 & 0xfff0;
                Incarnation::new(epoch.saturating_add(1), generation ^ 1, echo)
            }
        }
    }
}

/// Returns a packet that lists `members` with the same state, each at the address of its ID.
pub(super) fn many_members(
    sender: NodeId,
    members: core::ops::Range<u16>,
    state: MemberState,
) -> Vec<u8> {
    encode(&header(sender, state.incarnation), |writer| {
        for address in members.map(Addr).filter(super::setup::is_address_allowed) {
            let id = address.id();
            writer.write_update(&match state.status {
                Status::Alive => Update::alive(id, NodeInfo::new(state.incarnation, address)),
                _ => Update::from_state(id, state),
            });
        }
    })
}

/// Returns the accuser 0, which marks a suspicion for which three nodes have found the port closed.
pub(super) fn closed_port_mark() -> Accuser {
    // An accuser is taken from the hash of an ID, and this ID's hash is 0.
    NodeId::new(0x61c8_8646_80b5_83eb).into()
}

pub(super) fn header(sender: NodeId, incarnation: Incarnation) -> Header {
    Header { label: Label::default(), sender, incarnation, period: 0 }
}

pub(super) fn encode(header: &Header, write: impl FnOnce(&mut PacketWriter<'_>)) -> Vec<u8> {
    let mut buffer = [0; MAX_PACKET_LEN];
    let mut writer = PacketWriter::new(&mut buffer, header).expect("the header fits");
    write(&mut writer);
    let len = writer.finish();
    buffer[..len].to_vec()
}

impl From<TableDigest> for Digest {
    fn from(digest: TableDigest) -> Self {
        Self { members: digest.members.0.max(1), fingerprint: digest.fingerprint.into() }
    }
}

impl From<SortKey> for u64 {
    fn from(key: SortKey) -> Self {
        match key {
            SortKey::First => 0,
            SortKey::Last => u64::MAX,
            SortKey::OfMember(id) => mix(id.into()),
        }
    }
}

/// Returns 250 ms to 25 s, which keeps suspicions within the time that the driver waits for them.
/// The greatest outlasts the return time after an isolation.
fn pause_tolerance(choice: u8) -> PauseTolerance {
    let millis = [5_000, 250, 2_500, 25_000][usize::from(choice % 4)];
    PauseTolerance::at_least(Duration::from_millis(millis).into())
}

fn draw_metadata(value: u8) -> Vec<u8> {
    let len = match value {
        248.. => 110,
        240.. => 129,
        200..232 => return tags(value),
        _ => value % 21,
    };
    vec![value; len.into()]
}

/// Returns a name, and a tag for each of the lower five bits.
fn tags(bits: u8) -> Vec<u8> {
    let mut tags = TagsBuf::<64>::new("db").expect("a valid name");
    for (bit, key) in ["a", "b", "ccc", "d", "eeeeeeeee"].into_iter().enumerate() {
        if bits >> bit & 1 == 1 {
            tags.set(key, "1").expect("a valid tag");
        }
    }
    tags.as_bytes().to_vec()
}

fn of_other_process(incarnation: Incarnation) -> Incarnation {
    Incarnation::new(incarnation.epoch(), incarnation.generation() ^ 2, incarnation.number())
}

pub(super) fn status(bytes: &mut Unstructured<'_>) -> Result<Status> {
    use Status::*;
    bytes.choose(&[Alive, Alive, Alive, Suspect, Suspect, Dead, Dead, Left]).copied()
}

/// Generates up to five accusers. A repeated one would add nothing, so it marks a closed port.
fn accusers(bytes: &mut Unstructured<'_>) -> Result<Vec<Addr>> {
    let mut names = list::<Addr, 5>(bytes)?;
    if let Some(index) = names.windows(2).position(|pair| pair[0] == pair[1]) {
        names[index] = CLOSED_PORT;
    }
    Ok(names)
}

fn nack_reason(bytes: &mut Unstructured<'_>) -> Result<NackReason> {
    use NackReason::*;
    bytes.choose(&[Timeout, PortUnreachable, WrongTarget]).copied()
}

fn table_coverage(bytes: &mut Unstructured<'_>) -> Result<TableCoverage> {
    use TableCoverage::*;
    bytes.choose(&[Complete, Complete, Partial, Syncing]).copied()
}

fn reject_reason(bytes: &mut Unstructured<'_>) -> Result<RejectReason> {
    use RejectReason::*;
    bytes.choose(&[OtherCluster, Leaving, TableFull, Other]).copied()
}
