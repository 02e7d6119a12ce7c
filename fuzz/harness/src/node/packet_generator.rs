//! Generates packets from the fuzzer's input. Most are plausible, so that they get past the node's
//! initial validation.

use core::time::Duration;

use swim_protocol::storage::Storage;
use swim_protocol::wire::{
    Ack, Busy, Challenge, ChallengeResponse, Cookie, Digest, DigestComparison, HashList, Header,
    Holder, IdQuery, IdStatus, Introduction, Join, JoinReject, JoinRequired, KnownTargetState,
    Message, MonitorPing, Nack, NackReason, ObservedAddress, PacketWriter, Page, Ping, PingRequest,
    Pull, RejectReason, SortKeyRange, SubrangeSet, Sync, SyncRangeEntry, SyncReply, TableCoverage,
    Update, Welcome,
};
use swim_protocol::{
    Accuser, Accusers, Incarnation, Label, MemberState, Node, NodeId, NodeInfo, Status,
};

use super::random_config::is_address_allowed;
use super::recent_packets::RecentPackets;
use crate::FuzzInput;

/// A packet length that exceeds the datagram limit of every preset. Frames that do not fit are
/// omitted.
const MAX_PACKET_LEN: usize = 2_048;
const MAX_UPDATES: usize = 6;
const MAX_ENTRIES: usize = 4;
const MAX_VALUES: usize = 32;
const MAX_METADATA_LEN: usize = 20;

/// Generates plausible packets from the state of the node and the packets that it has recently
/// sent.
pub(super) struct PacketGenerator<'w, S: Storage> {
    pub node: &'w Node<u16, S>,
    pub recent: &'w RecentPackets,
    /// The number of IDs in use, starting at 1.
    pub id_count: usize,
}

impl<S: Storage> PacketGenerator<'_, S> {
    /// Builds a packet from `sender` with a random message.
    pub fn random_packet(&self, bytes: &mut FuzzInput<'_>, sender: NodeId) -> Vec<u8> {
        let message = self.random_message(bytes);
        self.build_packet(bytes, sender, message)
    }

    /// Builds a packet from `sender` with the given message, and random updates and sync entries.
    pub fn build_packet(
        &self,
        bytes: &mut FuzzInput<'_>,
        sender: NodeId,
        message: Option<Message<u16>>,
    ) -> Vec<u8> {
        let label =
            if bytes.read_u8() == u8::MAX { Label::new("another") } else { Label::default() };
        let incarnation = self.random_incarnation(bytes, sender);
        let period = match bytes.read_u8() {
            byte @ 0..=239 => byte.into(),
            byte => u16::from(byte) << 12,
        };
        let incarnation =
            if bytes.read_u8() >= 224 { of_other_process(incarnation) } else { incarnation };
        let header = Header { label, sender, incarnation, period };
        let mut buffer = vec![0; MAX_PACKET_LEN];
        let mut writer = PacketWriter::new(&mut buffer, &header).expect("the header fits");
        if let Some(message) = message {
            writer.write_message(&message);
        }
        for _ in 0..bytes.read_below(MAX_UPDATES + 1) {
            self.write_random_update(bytes, sender, &mut writer);
        }
        let is_sync = matches!(message, Some(Message::Sync(_) | Message::SyncReply(_)));
        for _ in 0..if is_sync { bytes.read_below(MAX_ENTRIES + 1) } else { 0 } {
            self.write_random_sync_entry(bytes, &mut writer);
        }
        if matches!(message, Some(Message::Join(_) | Message::ChallengeResponse(_))) {
            writer.pad(256);
        }
        let len = writer.finish();
        buffer.truncate(len);
        buffer
    }

    /// Builds a packet that announces up to 255 members with consecutive IDs and the same status.
    /// Each member's address equals its ID.
    pub fn many_members_packet(&self, bytes: &mut FuzzInput<'_>, sender: NodeId) -> Vec<u8> {
        let (first, count) = (u16::from(bytes.read_u8()), u16::from(bytes.read_u8()));
        let (incarnation, status) =
            (Incarnation::new(0, 0, bytes.read_below(2) as u16), random_status(bytes));
        let header = Header { label: Label::default(), sender, incarnation, period: 0 };
        let mut buffer = vec![0; 2 * MAX_PACKET_LEN];
        let mut writer = PacketWriter::new(&mut buffer, &header).expect("the header fits");
        for address in (first..first + count).filter(is_address_allowed) {
            let id = NodeId::new(address.into());
            writer.write_update(&match status {
                Status::Alive => Update::alive(id, NodeInfo::new(incarnation, address)),
                _ => Update::from_state(id, MemberState::new(incarnation, status)),
            });
        }
        let len = writer.finish();
        buffer.truncate(len);
        buffer
    }

    /// Returns a random node ID.
    pub fn random_id(&self, bytes: &mut FuzzInput<'_>) -> NodeId {
        match bytes.read_u8() {
            byte @ 0..=223 => NodeId::new(1 + u64::from(byte) % self.id_count as u64),
            224..=247 => self.node.id(),
            _ => NodeId::new(bytes.read_u64_from_byte()),
        }
    }

    fn random_message(&self, bytes: &mut FuzzInput<'_>) -> Option<Message<u16>> {
        let kind = bytes.read_below(19);
        let seq = self.random_seq(bytes);
        let join = Join { seq, nonce: self.recent.nonce };
        Some(match kind {
            0 => Message::Ping(self.random_ping(bytes, seq)),
            1 => Message::Ack(self.random_ack(bytes, seq)),
            2 => Message::PingRequest(self.random_ping_request(bytes, seq)),
            3 => Message::Nack(random_nack(bytes, seq)),
            4 => Message::Join(join),
            5 => Message::Welcome(self.random_welcome(bytes, seq)),
            6 => Message::JoinReject(random_join_reject(bytes, seq)),
            7 => Message::Pull(self.random_pull(bytes, seq)),
            8 => Message::Page(Page { seq, next: bytes.read_u64_from_byte() }),
            9 => Message::Sync(self.random_sync(bytes, seq)),
            10 => Message::SyncReply(random_sync_reply(bytes, seq)),
            11 => Message::Cookie(Cookie { seq, cookie: bytes.read_u8().into() }),
            12 => Message::Busy(Busy { seq }),
            13 => {
                Message::ObservedAddress(ObservedAddress { join, address: bytes.read_u8().into() })
            }
            14 => Message::MonitorPing(MonitorPing { seq, target: self.random_target(bytes) }),
            15 => match bytes.read_below(3) {
                0 => Message::JoinRequired(JoinRequired),
                1 => Message::Challenge(self.random_challenge(bytes, join)),
                _ => Message::ChallengeResponse(ChallengeResponse { seq }),
            },
            16 => Message::IdQuery(IdQuery { seq }),
            17 => Message::IdStatus(self.random_id_status(bytes, seq)),
            _ => return None,
        })
    }

    /// Generates a possible response to `request`. Most responses have the request's sequence
    /// number.
    pub fn random_response(
        &self,
        bytes: &mut FuzzInput<'_>,
        request: &Message<u16>,
    ) -> Option<Message<u16>> {
        let choice = bytes.read_below(3);
        let seq_error = u32::from(bytes.read_u8().saturating_sub(223)) << 8;
        Some(match (request, choice) {
            (
                Message::Ping(Ping { seq, .. }) | Message::MonitorPing(MonitorPing { seq, .. }),
                _,
            ) => Message::Ack(self.random_ack(bytes, seq ^ seq_error)),
            (Message::IdQuery(IdQuery { seq }), _) => {
                Message::IdStatus(self.random_id_status(bytes, seq ^ seq_error))
            }
            (Message::PingRequest(PingRequest { seq, .. }), 0) => {
                Message::Ack(self.random_ack(bytes, seq ^ seq_error))
            }
            (Message::PingRequest(PingRequest { seq, .. }), _) => {
                Message::Nack(random_nack(bytes, seq ^ seq_error))
            }
            (
                Message::Join(Join { seq, .. })
                | Message::ChallengeResponse(ChallengeResponse { seq }),
                0,
            ) => Message::JoinReject(random_join_reject(bytes, *seq)),
            (&Message::Join(join), 1) => match bytes.read_u8() {
                128.. => Message::Challenge(self.random_challenge(bytes, join)),
                address => {
                    Message::ObservedAddress(ObservedAddress { join, address: address.into() })
                }
            },
            (
                Message::Join(Join { seq, .. })
                | Message::ChallengeResponse(ChallengeResponse { seq }),
                _,
            ) => Message::Welcome(self.random_welcome(bytes, *seq)),
            (Message::JoinRequired(_), _) => Message::Join(Join { seq: seq_error, nonce: 0 }),
            (Message::Challenge(Challenge { join, .. }), _) => {
                Message::ChallengeResponse(ChallengeResponse { seq: join.seq })
            }
            (Message::Pull(Pull { seq, .. }), 0) => {
                Message::Page(Page { seq: *seq, next: bytes.read_u64_from_byte() })
            }
            (Message::Sync(Sync { seq, .. }), 0) => {
                Message::SyncReply(random_sync_reply(bytes, *seq))
            }
            (Message::Pull(Pull { seq, .. }) | Message::Sync(Sync { seq, .. }), 1) => {
                Message::Cookie(Cookie { seq: *seq, cookie: bytes.read_u8().into() })
            }
            (Message::Pull(Pull { seq, .. }) | Message::Sync(Sync { seq, .. }), _) => {
                Message::Busy(Busy { seq: *seq })
            }
            (Message::SyncReply(SyncReply { seq, .. }), _) => {
                Message::Sync(self.random_sync(bytes, *seq))
            }
            (Message::Page(Page { seq, .. }) | Message::Cookie(Cookie { seq, .. }), _) => {
                Message::Pull(self.random_pull(bytes, *seq))
            }
            (
                Message::Ack(_) | Message::Nack(_) | Message::Welcome(_) | Message::IdStatus(_),
                _,
            )
            | (Message::JoinReject(_) | Message::Busy(_) | Message::ObservedAddress(_), _) => {
                return None;
            }
        })
    }

    fn random_seq(&self, bytes: &mut FuzzInput<'_>) -> u32 {
        let byte = bytes.read_u8();
        self.recent.pick_seq(byte.into()).unwrap_or_else(|| byte.into())
    }

    /// Returns an incarnation close to the known one, or a boundary value.
    fn random_incarnation(&self, bytes: &mut FuzzInput<'_>, id: NodeId) -> Incarnation {
        let known = self.node.member(id).map(|member| member.incarnation).unwrap_or_default();
        let (epoch, generation, number) = (known.epoch(), known.generation(), known.number());
        match bytes.read_u8() {
            0..=127 => known,
            128..=191 => known.next(),
            byte @ 192..=223 => {
                let number = number.wrapping_add(byte.into()).wrapping_sub(200);
                Incarnation::new(epoch, generation, number)
            }
            224..=235 => Incarnation::new(epoch.saturating_add(1), generation ^ 1, 0),
            236..=239 => Incarnation::new(epoch.saturating_sub(1), generation ^ 1, 0),
            240..=251 => Incarnation::new(epoch, generation, u16::MAX),
            byte => Incarnation::new(u32::MAX - u32::from(byte & 1), generation, u16::MAX),
        }
    }

    fn random_known_target_state(
        &self,
        bytes: &mut FuzzInput<'_>,
        id: NodeId,
    ) -> Option<KnownTargetState> {
        let status = random_status(bytes);
        bytes
            .read_bool()
            .then(|| KnownTargetState { incarnation: self.random_incarnation(bytes, id), status })
    }

    fn random_target(&self, bytes: &mut FuzzInput<'_>) -> NodeId {
        if bytes.read_u8() < 224 { self.node.id() } else { self.random_id(bytes) }
    }

    fn random_challenge(&self, bytes: &mut FuzzInput<'_>, join: Join) -> Challenge<u16> {
        let holder = bytes.read_bool().then(|| Holder {
            incarnation: of_other_process(self.random_incarnation(bytes, self.node.id())),
            address: bytes.read_u8().into(),
        });
        Challenge { join, holder }
    }

    fn random_id_status(&self, bytes: &mut FuzzInput<'_>, seq: u32) -> IdStatus {
        let mut state = self.random_known_target_state(bytes, self.node.id());
        if let Some(state) = &mut state {
            state.incarnation = of_other_process(state.incarnation);
        }
        IdStatus { seq, state }
    }

    fn random_ping(&self, bytes: &mut FuzzInput<'_>, seq: u32) -> Ping {
        let target = self.random_target(bytes);
        let known_state = self.random_known_target_state(bytes, target);
        Ping { seq, target, known_state, digest: bytes.read_bool().then(|| random_digest(bytes)) }
    }

    fn random_ack(&self, bytes: &mut FuzzInput<'_>, seq: u32) -> Ack {
        let introduction = bytes.choose(&[
            Introduction::NotNeeded,
            Introduction::UnknownSender,
            Introduction::NotNeeded,
        ]);
        let digest_result = match bytes.read_below(3) {
            0 => DigestComparison::NotCompared,
            1 => DigestComparison::Equal,
            _ => DigestComparison::Differs {
                digest: random_digest(bytes),
                cookie: bytes.read_u8().into(),
            },
        };
        Ack { seq, introduction, digest_result }
    }

    fn random_ping_request(&self, bytes: &mut FuzzInput<'_>, seq: u32) -> PingRequest<u16> {
        let target = self.random_id(bytes);
        let (address, known_state) =
            (bytes.read_u8().into(), self.random_known_target_state(bytes, target));
        PingRequest { seq, target, address, known_state, nack_after_ms: bytes.read_u16().into() }
    }

    fn random_welcome(&self, bytes: &mut FuzzInput<'_>, seq: u32) -> Welcome {
        let members = random_member_count(bytes);
        let cookie = bytes.read_u8();
        let table = match cookie % 4 {
            1 => TableCoverage::Partial,
            2 => TableCoverage::Syncing,
            _ => TableCoverage::Complete,
        };
        Welcome { seq, members, cookie: cookie.into(), table }
    }

    fn random_pull(&self, bytes: &mut FuzzInput<'_>, seq: u32) -> Pull {
        let (from, last) = (bytes.read_u64_from_byte(), bytes.read_u64_from_byte());
        Pull {
            seq,
            cookie: self.random_cookie(bytes),
            from,
            last,
            max_len: random_max_packet_len(bytes),
        }
    }

    fn random_sync(&self, bytes: &mut FuzzInput<'_>, seq: u32) -> Sync {
        let (cookie, step) = (self.random_cookie(bytes), bytes.read_u8() % 16);
        Sync { seq, cookie, step, max_len: random_max_packet_len(bytes) }
    }

    fn random_cookie(&self, bytes: &mut FuzzInput<'_>) -> u32 {
        if bytes.read_u8() < 192 { self.recent.cookie } else { bytes.read_u8().into() }
    }

    fn write_random_update(
        &self,
        bytes: &mut FuzzInput<'_>,
        sender: NodeId,
        writer: &mut PacketWriter<'_>,
    ) {
        let id = if bytes.read_u8() < 64 { sender } else { self.random_id(bytes) };
        let (incarnation, status) = (self.random_incarnation(bytes, id), random_status(bytes));
        if status != Status::Alive {
            let accusers = (0..bytes.read_below(6))
                .map(|_| Accusers::single(Accuser::from(self.random_id(bytes))));
            let mut accusers = accusers.fold(Accusers::NONE, |all, accuser| all.union(&accuser));
            if bytes.read_u8() >= 224 {
                accusers.record_host_response();
            }
            writer.write_update(&Update::<u16>::from_state(
                id,
                MemberState { incarnation, status, accusers },
            ));
            return;
        }
        let address =
            if bytes.read_u8() < 224 { id.number() as u16 } else { bytes.read_u8().into() };
        let capabilities = bytes.read_u8();
        let asleep = Duration::from_secs(bytes.read_u8().saturating_sub(200).into());
        let incarnation =
            if bytes.read_below(4) == 3 { of_other_process(incarnation) } else { incarnation };
        let metadata_len = bytes.read_below(MAX_METADATA_LEN + 1);
        let metadata = bytes.take(metadata_len);
        let info = NodeInfo { capabilities, metadata, ..NodeInfo::new(incarnation, address) };
        writer.write_update(&Update::alive(id, info).with_remaining_sleep(asleep));
    }

    fn write_random_sync_entry(&self, bytes: &mut FuzzInput<'_>, writer: &mut PacketWriter<'_>) {
        let range = self.random_sync_range(bytes);
        let kind = bytes.read_below(4);
        let halvings = bytes.read_below(1 + SubrangeSet::MAX_HALVINGS as usize);
        let bits =
            (1 << (1u64 << halvings)) | u64::from(bytes.read_u8()) & ((1 << (1 << halvings)) - 1);
        let count = if kind == 0 { 1 << halvings } else { bytes.read_below(1 + MAX_VALUES) };
        let values = self.mutated_sync_hashes(bytes, count);
        let values = HashList::new(&values);
        match kind {
            0 if range.depth() as usize + halvings > SortKeyRange::MAX_DEPTH as usize => false,
            0 => writer.write_sync_entry(SyncRangeEntry::Fingerprints(range, values)),
            1 => writer.write_sync_entry(SyncRangeEntry::Hashes(range, values)),
            2 => writer.write_sync_entry(SyncRangeEntry::Wanted(range, values)),
            _ => SubrangeSet::new(range, bits)
                .is_some_and(|parts| writer.write_sync_entry(SyncRangeEntry::Differing(parts))),
        };
    }

    fn random_sync_range(&self, bytes: &mut FuzzInput<'_>) -> SortKeyRange {
        let byte = bytes.read_u8();
        let known = self.recent.pick_sync_range(byte.into()).unwrap_or(SortKeyRange::ALL);
        match byte {
            0..=63 => SortKeyRange::ALL,
            64..=159 => known,
            160..=223 => known.subrange(usize::from(byte) % 4, 2).unwrap_or(known),
            _ => SortKeyRange::new(bytes.read_u64_from_byte()).unwrap_or(SortKeyRange::ALL),
        }
    }

    /// Returns the sync hashes that the node sent most recently, with a few modifications.
    fn mutated_sync_hashes(&self, bytes: &mut FuzzInput<'_>, count: usize) -> Vec<[u8; 4]> {
        let skipped = bytes.read_below(4);
        let sent = self.recent.values.iter().copied().skip(skipped);
        let mut values: Vec<_> = sent.chain(core::iter::repeat([0; 4])).take(count).collect();
        if let Some(value) = values.get_mut(bytes.read_below(count)) {
            *value = [bytes.read_u8(); 4];
        }
        values
    }
}

fn random_status(bytes: &mut FuzzInput<'_>) -> Status {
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

fn random_nack(bytes: &mut FuzzInput<'_>, seq: u32) -> Nack {
    let reasons = [NackReason::Timeout, NackReason::PortUnreachable, NackReason::WrongTarget];
    Nack { seq, reason: bytes.choose(&reasons) }
}

/// Returns the same incarnation with another generation.
fn of_other_process(incarnation: Incarnation) -> Incarnation {
    Incarnation::new(incarnation.epoch(), incarnation.generation() ^ 2, incarnation.number())
}

fn random_digest(bytes: &mut FuzzInput<'_>) -> Digest {
    Digest { members: random_member_count(bytes).max(1), fingerprint: bytes.read_u8().into() }
}

fn random_member_count(bytes: &mut FuzzInput<'_>) -> u32 {
    match bytes.read_u8() {
        u8::MAX => u32::MAX,
        byte @ 224.. => u32::from(byte) << 8,
        byte => byte.into(),
    }
}

fn random_max_packet_len(bytes: &mut FuzzInput<'_>) -> u16 {
    bytes.choose(&[1_400, 127, 128, 512, 65_535, 0])
}

fn random_join_reject(bytes: &mut FuzzInput<'_>, seq: u32) -> JoinReject {
    let reasons = [
        RejectReason::OtherCluster,
        RejectReason::Leaving,
        RejectReason::TableFull,
        RejectReason::Other,
    ];
    JoinReject { seq, reason: bytes.choose(&reasons) }
}

fn random_sync_reply(bytes: &mut FuzzInput<'_>, seq: u32) -> SyncReply {
    let step = bytes.read_u8() % 16;
    SyncReply {
        seq,
        step,
        members: random_member_count(bytes),
        max_len: random_max_packet_len(bytes),
    }
}
