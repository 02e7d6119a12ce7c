//! Forges well-formed packets.

use std::collections::BTreeSet;

use crate::scenario::{SimAddress, address};
use swim_protocol::internals::Rng;
use swim_protocol::wire::{
    Ack, Busy, Cookie, Digest, DigestResult, ENCRYPTION_LEN, Header, Join, JoinReject, KnownState,
    Message, Nack, ObservedAddress, PacketWriter, Page, Ping, PingRequest, Pull, RejectReason,
    Sync, SyncReply, Update, Welcome,
};
use swim_protocol::{
    ACCUSERS_MAX, Accuser, Accusers, Config, INCARNATION_SKEW_MAX, Incarnation, Label, MemberState,
    NodeId, NodeInfo, Status,
};

use super::Contact;
use super::insider::Ahead;

/// Maximum number of updates in a random packet.
const UPDATES_MAX: usize = 6;
/// No node has an address with this number or a higher one.
const UNUSED_ADDRESSES: u32 = 1 << 20;
/// No node has this id or a higher one. Ids of members have 56 bits.
const INVENTED_IDS: u64 = 1 << 60;
/// How many invented members an outsider puts into one packet.
const INVENTED_IN_PACKET: usize = 12;
/// By how many periods an attacker moves the cluster forward in a second.
const PERIODS_PER_SECOND: u64 = 8;
/// The number of invented ids.
const INVENTED_COUNT: usize = 1 << 8;

/// Forges packets about known members.
pub(super) struct Forger<'a> {
    pub rng: &'a mut Rng,
    contacts: &'a [Contact],
    pub label: Label,
    pub len_max: usize,
    /// What the clocks of members show, as times in their logs.
    pub stamps: Vec<(NodeId, [u8; 2])>,
}

impl<'a> Forger<'a> {
    /// `contacts` are the known members.
    pub fn new(rng: &'a mut Rng, contacts: &'a [Contact], config: &Config) -> Self {
        let len_max = usize::from(config.datagram_len_max).saturating_sub(ENCRYPTION_LEN);
        let label = config.label;
        Self { rng, contacts, label, len_max, stamps: Vec::new() }
    }

    /// A random packet with `sender` or an invented member as sender, sometimes of another cluster.
    pub fn random_packet(&mut self, sender: Contact) -> Vec<u8> {
        let mut sender = sender;
        if self.rng.below(8) == 0 {
            sender = self.ghost(sender.address);
        }
        sender.incarnation = self.random_incarnation(sender.incarnation);
        sender.period = [0, 1, u16::MAX, self.rng.next_u32() as u16][self.rng.below(4)];
        let message = (self.rng.below(4) > 0).then(|| self.random_message(sender));
        let updates = (0..self.rng.below(UPDATES_MAX + 1)).map(|_| self.random_update()).collect();
        let label = self.label;
        if self.rng.below(8) == 0 {
            self.label = Label(self.rng.next_u32());
        }
        let packet = self.packet(sender, message, updates);
        self.label = label;
        packet
    }

    /// A packet of `sender` with as many of `updates` as fit.
    pub fn packet(
        &self,
        sender: Contact,
        message: Option<Message<SimAddress>>,
        updates: Vec<Update<'_, SimAddress>>,
    ) -> Vec<u8> {
        let mut packet = vec![0; self.len_max];
        let Contact { id, incarnation, period, .. } = sender;
        let header = Header { label: self.label, sender: id, incarnation, period };
        let Some(mut writer) = PacketWriter::new(&mut packet, &header) else { return Vec::new() };
        if let Some(message) = message {
            writer.message(&message);
        }
        for update in updates {
            writer.update(&update);
        }
        let len = writer.finish();
        packet.truncate(len);
        packet
    }

    /// A packet of `sender` with a dozen invented members.
    pub fn ghosts(&mut self, sender: Contact) -> Vec<u8> {
        let ghost = |_| {
            let address = self.unused_address();
            alive(self.ghost(address))
        };
        let updates = (0..INVENTED_IN_PACKET).map(ghost).collect();
        self.packet(sender, None, updates)
    }

    /// A packet in the name of `sender` with a period in which `to` does not probe `victim`. In
    /// each second it is later than all former ones, so `to` begins it.
    pub fn distraction(&self, sender: Contact, to: NodeId, victim: NodeId, second: u64) -> Vec<u8> {
        let known = self.contacts.iter().map(|member| member.id);
        let ring: BTreeSet<_> = known.chain([to, victim]).map(NodeId::sort_key).collect();
        let place = |id: NodeId| ring.range(..id.sort_key()).count();
        let to_victim = (place(victim) + ring.len() - place(to)) % ring.len();
        // As `PeriodNumber::target_offset`.
        let offset = |period: u64| {
            (NodeId::new(period).sort_key() >> 32) as usize % (ring.len() - 1).max(1) + 1
        };
        let first =
            second * PERIODS_PER_SECOND % u64::from(u16::MAX - PERIODS_PER_SECOND as u16) + 1;
        let mut periods = first..first + PERIODS_PER_SECOND;
        let period = periods.find(|&period| offset(period) != to_victim).unwrap_or(first);
        self.packet(Contact { period: period as u16, ..sender }, None, Vec::new())
    }

    /// An invented member.
    pub fn ghost(&mut self, address: SimAddress) -> Contact {
        let id = NodeId::new(INVENTED_IDS + self.rng.below(INVENTED_COUNT) as u64);
        let (incarnation, generation) = (Incarnation::new(0), self.rng.next_u32() as u16);
        Contact { id, address, incarnation, generation, period: 0 }
    }

    /// `count` of the known members, or all of them.
    pub fn some_contacts(&mut self, count: usize) -> Vec<Contact> {
        let first = self.rng.below(self.contacts.len().max(1));
        let around = self.contacts.iter().cycle().skip(first);
        around.take(count.min(self.contacts.len())).copied().collect()
    }

    /// A member at an incarnation that it has not reached.
    pub fn moved_ahead(&mut self, member: Contact, ahead: Ahead) -> Contact {
        let known = member.incarnation.number();
        let number = match ahead {
            Ahead::By(by) => known.wrapping_add(by),
            Ahead::Guard => known.wrapping_add(INCARNATION_SKEW_MAX),
            Ahead::Max => u32::MAX,
            Ahead::Mixed => {
                let any = [Ahead::By(0), Ahead::By(1), Ahead::Guard, Ahead::Max];
                let ahead = any[self.rng.below(any.len())];
                return self.moved_ahead(member, ahead);
            }
        };
        Contact { incarnation: Incarnation::new(number), ..member }
    }

    /// An address without a node.
    pub fn unused_address(&mut self) -> SimAddress {
        address(UNUSED_ADDRESSES + self.rng.below(INVENTED_COUNT) as u32)
    }

    /// A suspicion or a death with up to four accusers.
    pub fn accusation(
        &mut self,
        of: NodeId,
        incarnation: Incarnation,
    ) -> Update<'static, SimAddress> {
        let status = if self.rng.below(2) == 0 { Status::Suspect } else { Status::Dead };
        let mut accusers = Accusers::NONE;
        for _ in 0..=self.rng.below(ACCUSERS_MAX) {
            accusers.insert(Accuser::from(self.random_contact().id));
        }
        Update::state(of, MemberState { incarnation, status, accusers })
    }

    /// A digest that equals that of no node.
    pub fn digest(&mut self) -> Digest {
        let members = self.contacts.len() as u32 + 1 + self.rng.below(2) as u32;
        Digest { members, fingerprint: self.rng.next_u32() }
    }

    fn random_contact(&mut self) -> Contact {
        match self.contacts {
            [] => self.ghost(address(0)),
            contacts => contacts[self.rng.below(contacts.len())],
        }
    }

    /// The known incarnation, a slightly higher one, one just within or beyond the skew limit, or a
    /// random one.
    pub fn random_incarnation(&mut self, known: Incarnation) -> Incarnation {
        let ahead = |by: u32| Incarnation::new(known.number().wrapping_add(by));
        match self.rng.below(8) {
            0 | 1 => known,
            2 => known.next(),
            3 => ahead(INCARNATION_SKEW_MAX),
            4 => ahead(INCARNATION_SKEW_MAX.wrapping_add(1)),
            5 => Incarnation::new(u32::MAX),
            6 => ahead(self.rng.below(16) as u32),
            _ => Incarnation::new(self.rng.next_u32()),
        }
    }

    fn random_update(&mut self) -> Update<'static, SimAddress> {
        let mut subject = self.random_contact();
        if self.rng.below(4) == 0 {
            let address = self.unused_address();
            subject = self.ghost(address);
        }
        let incarnation = self.random_incarnation(subject.incarnation);
        match self.rng.below(4) {
            0 => {
                let generation = self.rng.next_u32() as u16;
                let address = match self.rng.below(2) {
                    0 => subject.address,
                    _ => self.unused_address(),
                };
                let info = NodeInfo::new(incarnation, generation, address);
                Update::alive(subject.id, info)
            }
            1 => Update::state(subject.id, MemberState::new(incarnation, Status::Left)),
            _ => self.accusation(subject.id, incarnation),
        }
    }

    fn random_message(&mut self, sender: Contact) -> Message<SimAddress> {
        let (number, cookie) = (self.rng.next_u32(), self.rng.next_u32());
        let (target, len_max) = (self.random_contact(), u16::MAX);
        let status = [Status::Alive, Status::Suspect, Status::Dead, Status::Left];
        let status = status[self.rng.below(status.len())];
        let known_state =
            Some(KnownState { incarnation: self.random_incarnation(target.incarnation), status });
        let digest = Some(self.digest());
        match self.rng.below(14) {
            0 => Message::Ping(Ping { number, target: target.id, known_state, digest }),
            1 => {
                Message::Ack(Ack { number, unknown_node: true, digest_result: DigestResult::Equal })
            }
            2 => Message::PingRequest(PingRequest {
                number,
                target: target.id,
                address: if self.rng.below(2) == 0 { target.address } else { sender.address },
                known_state,
                nack_after_ms: 1,
            }),
            3 => Message::Nack(Nack { number, port_unreachable: true }),
            4 => Message::Join(Join { number }),
            5 => Message::Welcome(Welcome { number, members: 1 << 16, cookie }),
            6 => Message::JoinReject(JoinReject { number, reason: RejectReason::IdInUse }),
            7 => Message::Pull(Pull { number, cookie, from: 0, last: u64::MAX, len_max }),
            8 => Message::Page(Page { number, next: 0 }),
            9 => Message::Sync(Sync { number, cookie, step: 0, len_max }),
            10 => Message::SyncReply(SyncReply { number, step: 1, members: 1 << 16, len_max }),
            11 => Message::Cookie(Cookie { number, cookie }),
            12 => Message::Busy(Busy { number }),
            _ => Message::ObservedAddress(ObservedAddress { number, address: sender.address }),
        }
    }
}

/// The record that a member sends about itself.
pub(super) fn alive(member: Contact) -> Update<'static, SimAddress> {
    let Contact { id, address, incarnation, generation, .. } = member;
    Update::alive(id, NodeInfo::new(incarnation, generation, address))
}
