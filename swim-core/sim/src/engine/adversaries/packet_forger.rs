//! Builds well-formed forged packets for adversaries.

use crate::scenario::{SimAddress, address};
use swim_protocol::internals::MAX_ACCUSERS;
use swim_protocol::internals::Rng;
use swim_protocol::wire::{
    Ack, Busy, Challenge, Cookie, Digest, DigestComparison, ENCRYPTION_OVERHEAD, Header, Holder,
    IdQuery, IdStatus, Introduction, Join, JoinConfirm, JoinReject, JoinRequired, KnownTargetState,
    Message, MonitorPing, Nack, NackReason, ObservedAddress, PacketWriter, Page, Ping, PingRequest,
    Pull, RejectReason, Sync, SyncReply, TableCoverage, Update, Welcome,
};
use swim_protocol::{
    Accuser, Accusers, Config, Incarnation, Label, MemberState, NodeId, NodeInfo, Status,
};

use super::KnownMember;

/// Maximum number of updates in a random packet.
const MAX_UPDATES: usize = 6;
/// The start of the range of simulated addresses that are never assigned to a node.
const FIRST_UNUSED_ADDRESS: u32 = 1 << 20;
/// The first ID used for fake members. The IDs of real members have only 56 bits.
const FIRST_FAKE_ID: u64 = 1 << 60;
/// The number of distinct fake IDs.
const FAKE_ID_COUNT: usize = 1 << 8;

/// Builds forged packets about the members that an adversary knows.
pub(super) struct PacketForger<'a> {
    /// The adversaries' random number generator.
    rng: &'a mut Rng,
    contacts: &'a [KnownMember],
    /// The cluster's label.
    label: Label,
    /// The maximum length of a packet before encryption, in bytes.
    max_len: usize,
}

impl<'a> PacketForger<'a> {
    /// Creates a forger that knows the members in `contacts`.
    pub(super) fn new(rng: &'a mut Rng, contacts: &'a [KnownMember], config: &Config) -> Self {
        let max_len = usize::from(config.max_datagram_len).saturating_sub(ENCRYPTION_OVERHEAD);
        let label = config.label;
        Self { rng, contacts, label, max_len }
    }

    /// Builds a random packet from `sender` or from a fake member. Some packets have the label of
    /// another cluster.
    pub(super) fn random_packet(&mut self, sender: KnownMember) -> Vec<u8> {
        let mut sender = sender;
        if self.rng.below(8) == 0 {
            sender = self.fake_member(sender.address);
        }
        sender.incarnation = self.random_incarnation(sender.incarnation);
        sender.period = [0, 1, u16::MAX, self.rng.next_u32() as u16][self.rng.below(4)];
        let message = (self.rng.below(4) > 0).then(|| self.random_message(sender));
        let updates = (0..self.rng.below(MAX_UPDATES + 1)).map(|_| self.random_update()).collect();
        let label = self.label;
        if self.rng.below(8) == 0 {
            self.label = Label(self.rng.next_u32());
        }
        let packet = self.build_packet(sender, message, updates);
        self.label = label;
        packet
    }

    /// Builds a packet from `sender` with `message` and as many of `updates` as fit.
    fn build_packet(
        &self,
        sender: KnownMember,
        message: Option<Message<SimAddress>>,
        updates: Vec<Update<'_, SimAddress>>,
    ) -> Vec<u8> {
        let mut packet = vec![0; self.max_len];
        let KnownMember { id, incarnation, period, .. } = sender;
        let header = Header { label: self.label, sender: id, incarnation, period };
        let Some(mut writer) = PacketWriter::new(&mut packet, &header) else { return Vec::new() };
        if let Some(message) = message {
            writer.write_message(&message);
        }
        for update in updates {
            writer.write_update(&update);
        }
        let len = writer.finish();
        packet.truncate(len);
        packet
    }

    /// Creates a fake member at `address`.
    fn fake_member(&mut self, address: SimAddress) -> KnownMember {
        let id = NodeId::new(FIRST_FAKE_ID + self.rng.below(FAKE_ID_COUNT) as u64);
        let generation = self.rng.next_u32() as u16;
        let incarnation = Incarnation::new(0, generation, 0);
        KnownMember { id, address, incarnation, period: 0 }
    }

    /// Returns a random address that no node uses.
    fn unused_address(&mut self) -> SimAddress {
        address(FIRST_UNUSED_ADDRESS + self.rng.below(FAKE_ID_COUNT) as u32)
    }

    /// Builds an update that declares a member suspect or dead, with up to four random accusers.
    fn forge_accusation(
        &mut self,
        subject: NodeId,
        incarnation: Incarnation,
    ) -> Update<'static, SimAddress> {
        let status = if self.rng.below(2) == 0 { Status::Suspect } else { Status::Dead };
        let mut accusers = Accusers::NONE;
        for _ in 0..=self.rng.below(MAX_ACCUSERS) {
            accusers.insert(Accuser::from(self.random_known_member().id));
        }
        Update::from_state(subject, MemberState { incarnation, status, accusers })
    }

    /// Returns a digest that does not match any node's member table.
    fn mismatched_digest(&mut self) -> Digest {
        let members = self.contacts.len() as u32 + 1 + self.rng.below(2) as u32;
        Digest { members, fingerprint: self.rng.next_u32() }
    }

    fn random_known_member(&mut self) -> KnownMember {
        match self.contacts {
            [] => self.fake_member(address(0)),
            contacts => contacts[self.rng.below(contacts.len())],
        }
    }

    /// Returns the known incarnation, a later one of the same process, or one of another process.
    fn random_incarnation(&mut self, known: Incarnation) -> Incarnation {
        let generation = self.rng.next_u32() as u16;
        match self.rng.below(8) {
            0 | 1 => known,
            2 | 3 => known.next(),
            4 => Incarnation::new(known.epoch(), known.generation(), u16::MAX),
            5 => Incarnation::new(known.epoch(), generation, 0),
            6 => Incarnation::new(known.epoch().saturating_add(1), generation, 0),
            _ => Incarnation::new(self.rng.next_u32() >> 1, generation, 0),
        }
    }

    fn random_update(&mut self) -> Update<'static, SimAddress> {
        let mut subject = self.random_known_member();
        if self.rng.below(4) == 0 {
            let address = self.unused_address();
            subject = self.fake_member(address);
        }
        let incarnation = self.random_incarnation(subject.incarnation);
        match self.rng.below(4) {
            0 => {
                let address = match self.rng.below(2) {
                    0 => subject.address,
                    _ => self.unused_address(),
                };
                let info = NodeInfo::new(incarnation, address);
                Update::alive(subject.id, info)
            }
            1 => Update::from_state(subject.id, MemberState::new(incarnation, Status::Left)),
            _ => self.forge_accusation(subject.id, incarnation),
        }
    }

    fn random_message(&mut self, sender: KnownMember) -> Message<SimAddress> {
        let (seq, cookie) = (self.rng.next_u32(), self.rng.next_u32());
        let (target, max_len) = (self.random_known_member(), u16::MAX);
        let status = [Status::Alive, Status::Suspect, Status::Dead, Status::Left];
        let status = status[self.rng.below(status.len())];
        let known_state = Some(KnownTargetState {
            incarnation: self.random_incarnation(target.incarnation),
            status,
        });
        let digest = Some(self.mismatched_digest());
        let join = Join { seq, nonce: cookie };
        let holder = Holder { incarnation: target.incarnation, address: target.address };
        match self.rng.below(20) {
            0 => Message::Ping(Ping { seq, target: target.id, known_state, digest }),
            1 => Message::Ack(Ack {
                seq,
                introduction: Introduction::UnknownSender,
                digest_result: DigestComparison::Equal,
            }),
            2 => Message::PingRequest(PingRequest {
                seq,
                target: target.id,
                address: if self.rng.below(2) == 0 { target.address } else { sender.address },
                known_state,
                nack_after_ms: 1,
            }),
            3 => Message::Nack(Nack { seq, reason: NackReason::PortUnreachable }),
            4 => Message::Join(join),
            5 => Message::Welcome(Welcome {
                seq,
                members: 1 << 16,
                cookie,
                table: TableCoverage::Complete,
            }),
            6 => Message::JoinReject(JoinReject { seq, reason: RejectReason::Leaving }),
            7 => Message::Pull(Pull { seq, cookie, from: 0, last: u64::MAX, max_len }),
            8 => Message::Page(Page { seq, next: 0 }),
            9 => Message::Sync(Sync { seq, cookie, step: 0, max_len }),
            10 => Message::SyncReply(SyncReply { seq, step: 1, members: 1 << 16, max_len }),
            11 => Message::Cookie(Cookie { seq, cookie }),
            12 => Message::Busy(Busy { seq }),
            13 => Message::MonitorPing(MonitorPing { seq, target: target.id }),
            14 => Message::JoinRequired(JoinRequired),
            15 => Message::Challenge(Challenge { join, holder: Some(holder) }),
            16 => Message::JoinConfirm(JoinConfirm { seq }),
            17 => Message::ObservedAddress(ObservedAddress { join, address: sender.address }),
            18 => Message::IdQuery(IdQuery { seq }),
            _ => Message::IdStatus(IdStatus { seq, state: known_state }),
        }
    }
}
