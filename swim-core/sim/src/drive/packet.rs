//! Generates packets from bytes. Most of them are plausible, so that they pass the first checks.

use core::time::Duration;

use swim_protocol::storage::Storage;
use swim_protocol::wire::{
    Ack, Busy, Cookie, Digest, DigestResult, Header, IdRange, Join, JoinReject, KnownState,
    Message, Nack, ObservedAddress, PacketWriter, Page, Ping, PingRequest, Pull, RejectReason,
    SubRanges, Sync, SyncEntry, SyncReply, Update, Values, Welcome,
};
use swim_protocol::{
    Accuser, Accusers, GracePeriod, Incarnation, Label, MemberState, Node, NodeId, NodeInfo, Status,
};

use super::Bytes;
use super::memory::Memory;
use super::settings::is_allowed;

/// Longer than a datagram of any preset. Frames that do not fit are omitted.
const LETTER_LEN_MAX: usize = 2_048;
const UPDATES_MAX: usize = 6;
const ENTRIES_MAX: usize = 4;
const VALUES_MAX: usize = 32;
const METADATA_LEN_MAX: usize = 20;

/// The state that packets are generated from.
pub(super) struct World<'w, S: Storage> {
    pub node: &'w Node<u16, S>,
    pub memory: &'w Memory,
    /// The number of ids, from 1 on.
    pub id_count: usize,
}

impl<S: Storage> World<'_, S> {
    /// A packet of `sender` with a message from the bytes.
    pub fn random_packet(&self, bytes: &mut Bytes<'_>, sender: NodeId) -> Vec<u8> {
        let message = self.message(bytes);
        self.packet(bytes, sender, message)
    }

    /// A packet of `sender` with this message, and updates and entries from the bytes.
    pub fn packet(
        &self,
        bytes: &mut Bytes<'_>,
        sender: NodeId,
        message: Option<Message<u16>>,
    ) -> Vec<u8> {
        let label = if bytes.byte() == u8::MAX { Label::new("another") } else { Label::default() };
        let incarnation = self.incarnation(bytes, sender);
        let period = match bytes.byte() {
            byte @ 0..=239 => byte.into(),
            byte => u16::from(byte) << 12,
        };
        let header = Header { label, sender, incarnation, period };
        let mut buffer = vec![0; LETTER_LEN_MAX];
        let mut writer = PacketWriter::new(&mut buffer, &header).expect("room for the header");
        if let Some(message) = message {
            writer.message(&message);
        }
        for _ in 0..bytes.below(UPDATES_MAX + 1) {
            self.update(bytes, sender, &mut writer);
        }
        let compares = matches!(message, Some(Message::Sync(_) | Message::SyncReply(_)));
        for _ in 0..if compares { bytes.below(ENTRIES_MAX + 1) } else { 0 } {
            self.entry(bytes, &mut writer);
        }
        if matches!(message, Some(Message::Join(_))) {
            writer.pad(256);
        }
        let len = writer.finish();
        buffer.truncate(len);
        buffer
    }

    /// A packet with up to 255 members that have consecutive ids and one status. Each is at the
    /// address with its number.
    pub fn many_members(&self, bytes: &mut Bytes<'_>, sender: NodeId) -> Vec<u8> {
        let (first, count) = (u16::from(bytes.byte()), u16::from(bytes.byte()));
        let (incarnation, status) = (Incarnation::new(bytes.below(2) as u32), status(bytes));
        let header = Header { label: Label::default(), sender, incarnation, period: 0 };
        let mut buffer = vec![0; 2 * LETTER_LEN_MAX];
        let mut writer = PacketWriter::new(&mut buffer, &header).expect("room for the header");
        for address in (first..first + count).filter(is_allowed) {
            let id = NodeId::new(address.into());
            writer.update(&match status {
                Status::Alive => Update::alive(id, NodeInfo::new(incarnation, 0, address)),
                _ => Update::state(id, MemberState::new(incarnation, status)),
            });
        }
        let len = writer.finish();
        buffer.truncate(len);
        buffer
    }

    /// A random id.
    pub fn random_id(&self, bytes: &mut Bytes<'_>) -> NodeId {
        match bytes.byte() {
            byte @ 0..=223 => NodeId::new(1 + u64::from(byte) % self.id_count as u64),
            224..=247 => self.node.id(),
            _ => NodeId::new(bytes.long()),
        }
    }

    fn message(&self, bytes: &mut Bytes<'_>) -> Option<Message<u16>> {
        let kind = bytes.below(15);
        let number = self.number(bytes);
        Some(match kind {
            0 => Message::Ping(self.ping(bytes, number)),
            1 => Message::Ack(self.ack(bytes, number)),
            2 => Message::PingRequest(self.ping_request(bytes, number)),
            3 => Message::Nack(Nack { number, port_unreachable: bytes.flip() }),
            4 => Message::Join(Join { number }),
            5 => Message::Welcome(self.welcome(bytes, number)),
            6 => Message::JoinReject(refuse(bytes, number)),
            7 => Message::Pull(self.pull(bytes, number)),
            8 => Message::Page(Page { number, next: bytes.long() }),
            9 => Message::Sync(self.sync(bytes, number)),
            10 => Message::SyncReply(sync_reply(bytes, number)),
            11 => Message::Cookie(Cookie { number, cookie: bytes.byte().into() }),
            12 => Message::Busy(Busy { number }),
            13 => {
                Message::ObservedAddress(ObservedAddress { number, address: bytes.byte().into() })
            }
            _ => return None,
        })
    }

    /// A possible answer to `question`. Most have its number.
    pub fn answer(&self, bytes: &mut Bytes<'_>, question: &Message<u16>) -> Option<Message<u16>> {
        let choice = bytes.below(3);
        let wrong = u32::from(bytes.byte().saturating_sub(223)) << 8;
        Some(match (question, choice) {
            (Message::Ping(Ping { number, .. }), _) => {
                Message::Ack(self.ack(bytes, number ^ wrong))
            }
            (Message::PingRequest(PingRequest { number, .. }), 0) => {
                Message::Ack(self.ack(bytes, number ^ wrong))
            }
            (Message::PingRequest(PingRequest { number, .. }), _) => {
                Message::Nack(Nack { number: number ^ wrong, port_unreachable: bytes.flip() })
            }
            (Message::Join(Join { number }), 0) => Message::JoinReject(refuse(bytes, *number)),
            (Message::Join(Join { number }), 1) => {
                let address = bytes.byte().into();
                Message::ObservedAddress(ObservedAddress { number: *number, address })
            }
            (Message::Join(Join { number }), _) => Message::Welcome(self.welcome(bytes, *number)),
            (Message::Pull(Pull { number, .. }), 0) => {
                Message::Page(Page { number: *number, next: bytes.long() })
            }
            (Message::Sync(Sync { number, .. }), 0) => {
                Message::SyncReply(sync_reply(bytes, *number))
            }
            (Message::Pull(Pull { number, .. }) | Message::Sync(Sync { number, .. }), 1) => {
                Message::Cookie(Cookie { number: *number, cookie: bytes.byte().into() })
            }
            (Message::Pull(Pull { number, .. }) | Message::Sync(Sync { number, .. }), _) => {
                Message::Busy(Busy { number: *number })
            }
            (Message::SyncReply(SyncReply { number, .. }), _) => {
                Message::Sync(self.sync(bytes, *number))
            }
            (Message::Page(Page { number, .. }) | Message::Cookie(Cookie { number, .. }), _) => {
                Message::Pull(self.pull(bytes, *number))
            }
            (Message::Ack(_) | Message::Nack(_) | Message::Welcome(_), _)
            | (Message::JoinReject(_) | Message::Busy(_) | Message::ObservedAddress(_), _) => {
                return None;
            }
        })
    }

    fn number(&self, bytes: &mut Bytes<'_>) -> u32 {
        let byte = bytes.byte();
        self.memory.number(byte.into()).unwrap_or_else(|| byte.into())
    }

    /// An incarnation near the known one, or one at the limits.
    fn incarnation(&self, bytes: &mut Bytes<'_>, id: NodeId) -> Incarnation {
        const SKEW_MAX: u32 = 1 << 28;
        let known = self.node.member(id).map_or(0, |member| member.incarnation.number());
        Incarnation::new(match bytes.byte() {
            0..=127 => known,
            128..=191 => known.wrapping_add(1),
            byte @ 192..=223 => known.wrapping_add(byte.into()).wrapping_sub(200),
            224..=235 => known.wrapping_add(SKEW_MAX),
            236..=239 => known.wrapping_add(SKEW_MAX + 1),
            240..=243 => known.wrapping_add(1 << 31),
            byte => u32::MAX - u32::from(byte - 244),
        })
    }

    fn known_state(&self, bytes: &mut Bytes<'_>, id: NodeId) -> Option<KnownState> {
        let status = status(bytes);
        bytes.flip().then(|| KnownState { incarnation: self.incarnation(bytes, id), status })
    }

    fn ping(&self, bytes: &mut Bytes<'_>, number: u32) -> Ping {
        let target = if bytes.byte() < 224 { self.node.id() } else { self.random_id(bytes) };
        let known_state = self.known_state(bytes, target);
        Ping { number, target, known_state, digest: bytes.flip().then(|| digest(bytes)) }
    }

    fn ack(&self, bytes: &mut Bytes<'_>, number: u32) -> Ack {
        let unknown_node = bytes.flip();
        let digest_result = match bytes.below(3) {
            0 => DigestResult::NotCompared,
            1 => DigestResult::Equal,
            _ => DigestResult::Differs { digest: digest(bytes), cookie: bytes.byte().into() },
        };
        Ack { number, unknown_node, digest_result }
    }

    fn ping_request(&self, bytes: &mut Bytes<'_>, number: u32) -> PingRequest<u16> {
        let target = self.random_id(bytes);
        let (address, known_state) = (bytes.byte().into(), self.known_state(bytes, target));
        PingRequest { number, target, address, known_state, nack_after_ms: bytes.word().into() }
    }

    fn welcome(&self, bytes: &mut Bytes<'_>, number: u32) -> Welcome {
        Welcome { number, members: members(bytes), cookie: bytes.byte().into() }
    }

    fn pull(&self, bytes: &mut Bytes<'_>, number: u32) -> Pull {
        let (from, last) = (bytes.long(), bytes.long());
        Pull { number, cookie: self.cookie(bytes), from, last, len_max: len_max(bytes) }
    }

    fn sync(&self, bytes: &mut Bytes<'_>, number: u32) -> Sync {
        let (cookie, step) = (self.cookie(bytes), bytes.byte() % 16);
        Sync { number, cookie, step, len_max: len_max(bytes) }
    }

    fn cookie(&self, bytes: &mut Bytes<'_>) -> u32 {
        if bytes.byte() < 192 { self.memory.cookie } else { bytes.byte().into() }
    }

    fn update(&self, bytes: &mut Bytes<'_>, sender: NodeId, writer: &mut PacketWriter<'_>) {
        let id = if bytes.byte() < 64 { sender } else { self.random_id(bytes) };
        let (incarnation, status) = (self.incarnation(bytes, id), status(bytes));
        if status != Status::Alive {
            let accusers =
                (0..bytes.below(6)).map(|_| Accusers::one(Accuser::from(self.random_id(bytes))));
            let accusers = accusers.fold(Accusers::NONE, |all, accuser| all.union(&accuser));
            writer.update(&Update::<u16>::state(id, MemberState { incarnation, status, accusers }));
            return;
        }
        let address = if bytes.byte() < 224 { id.number() as u16 } else { bytes.byte().into() };
        let grace_period = GracePeriod::covering(Duration::from_millis(bytes.byte() as u64 * 500));
        let asleep = Duration::from_secs(bytes.byte().saturating_sub(200).into());
        let (generation, metadata_len) =
            (bytes.byte() as u16 % 4, bytes.below(METADATA_LEN_MAX + 1));
        let metadata = bytes.take(metadata_len);
        let info =
            NodeInfo { grace_period, metadata, ..NodeInfo::new(incarnation, generation, address) };
        writer.update(&Update::alive(id, info).asleep(asleep));
    }

    fn entry(&self, bytes: &mut Bytes<'_>, writer: &mut PacketWriter<'_>) {
        let range = self.range(bytes);
        let kind = bytes.below(4);
        let halvings = bytes.below(1 + SubRanges::HALVINGS_MAX as usize);
        let bits =
            (1 << (1u64 << halvings)) | u64::from(bytes.byte()) & ((1 << (1 << halvings)) - 1);
        let count = if kind == 0 { 1 << halvings } else { bytes.below(1 + VALUES_MAX) };
        let values = self.values(bytes, count);
        let values = Values::new(&values);
        match kind {
            0 if range.depth() as usize + halvings > IdRange::DEPTH_MAX as usize => false,
            0 => writer.entry(SyncEntry::Fingerprints(range, values)),
            1 => writer.entry(SyncEntry::Hashes(range, values)),
            2 => writer.entry(SyncEntry::Wanted(range, values)),
            _ => SubRanges::new(range, bits)
                .is_some_and(|parts| writer.entry(SyncEntry::Differing(parts))),
        };
    }

    fn range(&self, bytes: &mut Bytes<'_>) -> IdRange {
        let byte = bytes.byte();
        let known = self.memory.range(byte.into()).unwrap_or(IdRange::ALL);
        match byte {
            0..=63 => IdRange::ALL,
            64..=159 => known,
            160..=223 => known.part(usize::from(byte) % 4, 2).unwrap_or(known),
            _ => IdRange::new(bytes.long()).unwrap_or(IdRange::ALL),
        }
    }

    /// The latest values of the node, with some changes.
    fn values(&self, bytes: &mut Bytes<'_>, count: usize) -> Vec<[u8; 4]> {
        let skipped = bytes.below(4);
        let said = self.memory.values.iter().copied().skip(skipped);
        let mut values: Vec<_> = said.chain(core::iter::repeat([0; 4])).take(count).collect();
        if let Some(value) = values.get_mut(bytes.below(count)) {
            *value = [bytes.byte(); 4];
        }
        values
    }
}

fn status(bytes: &mut Bytes<'_>) -> Status {
    bytes.choose(&[
        Status::Alive,
        Status::Alive,
        Status::Alive,
        Status::Suspect,
        Status::Suspect,
        Status::Dead,
        Status::Dead,
        Status::Left,
    ])
}

fn digest(bytes: &mut Bytes<'_>) -> Digest {
    Digest { members: members(bytes).max(1), fingerprint: bytes.byte().into() }
}

fn members(bytes: &mut Bytes<'_>) -> u32 {
    match bytes.byte() {
        u8::MAX => u32::MAX,
        byte @ 224.. => u32::from(byte) << 8,
        byte => byte.into(),
    }
}

fn len_max(bytes: &mut Bytes<'_>) -> u16 {
    bytes.choose(&[1_400, 127, 128, 512, 65_535, 0])
}

fn refuse(bytes: &mut Bytes<'_>, number: u32) -> JoinReject {
    let reasons = [
        RejectReason::OtherCluster,
        RejectReason::IdInUse,
        RejectReason::Leaving,
        RejectReason::TableFull,
        RejectReason::Implausible,
        RejectReason::Other,
    ];
    JoinReject { number, reason: bytes.choose(&reasons) }
}

fn sync_reply(bytes: &mut Bytes<'_>, number: u32) -> SyncReply {
    let step = bytes.byte() % 16;
    SyncReply { number, step, members: members(bytes), len_max: len_max(bytes) }
}
