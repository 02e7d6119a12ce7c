//! Functions that forge packets and inspect sent ones.

use std::time::Duration;

use swim_protocol::wire::{
    Ack, Header, Join, Message, MonitorPing, Nack, NackReason, Packet, PacketWriter, Page, Ping,
    PingRequest,
};
use swim_protocol::wire::{Pull, Update};
use swim_protocol::{
    Accuser, Accusers, DeathCause, Event, Incarnation, Instant, MemberState, NodeId, NodeInfo,
    PauseTolerance, Status,
};

/// The pause tolerance of forged members, and of nodes unless a test sets another.
pub const TOLERANCE: Duration = Duration::from_millis(2_500);

pub const A: u16 = 1;
pub const B: u16 = 2;
pub const C: u16 = 3;
pub const D: u16 = 4;
pub const E: u16 = 5;
pub const F: u16 = 6;
/// A node that is not in any member table.
pub const UNKNOWN_NODE: u16 = 999;

pub fn id(member: u16) -> NodeId {
    NodeId::new(member.into())
}

/// Returns the incarnation that a process of generation 0 has after `steps` changes of its record.
pub fn at(steps: u32) -> Incarnation {
    Incarnation::new(steps >> 16, 0, steps as u16)
}

/// Returns the record of a later process of `member`, which runs at `address`.
pub fn successor(member: u16, address: u16) -> Update<'static, u16> {
    Update::alive(id(member), node_info(Incarnation::new(1, 500, 0), address))
}

pub fn millis(from: Instant, to: Instant) -> u128 {
    let passed = to.saturating_duration_since(from);
    assert_eq!(passed.subsec_micros() % 1_000, 0, "{passed:?} is not whole milliseconds");
    passed.as_millis()
}

/// Returns `true` if two pings or ping requests belong to the same probe, in which case their
/// sequence numbers differ only in the two lowest bits.
pub fn is_same_probe(number: u32, other: u32) -> bool {
    (number ^ other) < 4
}

pub fn announced(tolerance: Duration) -> PauseTolerance {
    PauseTolerance::at_least(tolerance.into())
}

pub fn node_info(incarnation: Incarnation, address: u16) -> NodeInfo<'static, u16> {
    NodeInfo { pause_tolerance: announced(TOLERANCE), ..NodeInfo::new(incarnation, address) }
}

pub fn alive(member: u16, incarnation: u32) -> Update<'static, u16> {
    alive_with(member, incarnation, b"")
}

pub fn alive_tolerating(member: u16, incarnation: u32, time: Duration) -> Update<'static, u16> {
    let info = NodeInfo { pause_tolerance: announced(time), ..node_info(at(incarnation), member) };
    Update::alive(id(member), info)
}

pub fn alive_with(member: u16, incarnation: u32, metadata: &[u8]) -> Update<'_, u16> {
    let info = NodeInfo { metadata, ..node_info(at(incarnation), member) };
    Update::alive(id(member), info)
}

pub fn suspect(member: u16, incarnation: u32, accuser: u16) -> Update<'static, u16> {
    let accusers = Accusers::single(Accuser::from(id(accuser)));
    state(member, MemberState { incarnation: at(incarnation), status: Status::Suspect, accusers })
}

pub fn dead(member: u16, incarnation: u32) -> Update<'static, u16> {
    state(member, MemberState::new(at(incarnation), Status::Dead))
}

pub fn left(member: u16, incarnation: u32) -> Update<'static, u16> {
    state(member, MemberState::new(at(incarnation), Status::Left))
}

/// Returns a suspect update with the given accusers.
pub fn accused(member: u16, incarnation: u32, accusers: &[u16]) -> Update<'static, u16> {
    let accusers = accusers_of(accusers);
    state(member, MemberState { incarnation: at(incarnation), status: Status::Suspect, accusers })
}

/// Returns a dead update with the given reporters.
pub fn reported_dead(member: u16, incarnation: u32, reporters: &[u16]) -> Update<'static, u16> {
    let accusers = accusers_of(reporters);
    state(member, MemberState { incarnation: at(incarnation), status: Status::Dead, accusers })
}

/// Returns a removal by the given members.
pub fn removed(member: u16, incarnation: u32, removers: &[u16]) -> Update<'static, u16> {
    let accusers = accusers_of(removers);
    state(member, MemberState { incarnation: at(incarnation), status: Status::Left, accusers })
}

/// Returns the event that reports the death of `member`.
pub fn death(member: u16, cause: DeathCause) -> Event<u16> {
    Event::MemberDead { id: id(member), cause }
}

pub fn accusers_of(members: &[u16]) -> Accusers {
    let mut accusers = Accusers::NONE;
    members.iter().for_each(|&member| accusers.insert(Accuser::from(id(member))));
    accusers
}

/// Returns accusers with the mark for a port that several members have found closed.
pub fn with_closed_port(members: &[u16]) -> Accusers {
    accusers_of(members).union(&Accusers::single(Accuser::default()))
}

pub fn port_closed(member: u16, incarnation: u32, accusers: &[u16]) -> Update<'static, u16> {
    let suspicion = MemberState::new(at(incarnation), Status::Suspect);
    state(member, MemberState { accusers: with_closed_port(accusers), ..suspicion })
}

fn state(member: u16, state: MemberState) -> Update<'static, u16> {
    Update::from_state(id(member), state)
}

pub fn ping(seq: u32, target: u16) -> Option<Message<u16>> {
    Some(Message::Ping(Ping { seq, target: id(target), known_state: None, digest: None }))
}

pub fn monitor_ping(seq: u32, target: u16) -> Option<Message<u16>> {
    Some(Message::MonitorPing(MonitorPing { seq, target: id(target) }))
}

pub fn ack(seq: u32) -> Option<Message<u16>> {
    Some(Message::Ack(Ack::new(seq)))
}

pub fn join(seq: u32) -> Option<Message<u16>> {
    Some(Message::Join(Join { seq, nonce: 0 }))
}

pub fn nack(seq: u32) -> Option<Message<u16>> {
    Some(Message::Nack(Nack { seq, reason: NackReason::Timeout }))
}

/// Returns the nack of a relay that received a port unreachable message.
pub fn port_unreachable(seq: u32) -> Option<Message<u16>> {
    Some(Message::Nack(Nack { seq, reason: NackReason::PortUnreachable }))
}

/// Returns a ping request that asks for a nack after `nack_after_ms`.
pub fn request(seq: u32, target: u16, nack_after_ms: u32) -> Option<Message<u16>> {
    let (target, address) = (id(target), target);
    let request = PingRequest { seq, target, address, known_state: None, nack_after_ms };
    Some(Message::PingRequest(request))
}

pub fn last_page(seq: u32) -> Option<Message<u16>> {
    Some(Message::Page(Page { seq, next: 0 }))
}

/// Encodes a packet with the given header, message and updates.
pub fn forge(
    header: &Header,
    message: Option<Message<u16>>,
    updates: &[Update<'_, u16>],
) -> Vec<u8> {
    let mut buffer = vec![0; 65_507];
    let mut writer = PacketWriter::new(&mut buffer, header).expect("space for a header");
    assert!(message.is_none_or(|message| writer.write_message(&message)));
    assert!(updates.iter().all(|update| writer.write_update(update)));
    let len = writer.finish();
    buffer.truncate(len);
    buffer
}

/// Like `forge`, but pads the packet to the maximum datagram length.
pub fn forge_padded(header: &Header, message: Option<Message<u16>>) -> Vec<u8> {
    let mut buffer = vec![0; 1_400];
    let mut writer = PacketWriter::new(&mut buffer, header).expect("space for a header");
    assert!(message.is_none_or(|message| writer.write_message(&message)));
    writer.pad(1_400);
    let len = writer.finish();
    buffer.truncate(len);
    buffer
}

/// A packet that a node sent.
#[derive(Clone, Debug)]
pub struct Sent {
    pub at: Instant,
    pub from: u16,
    pub to: u16,
    pub bytes: Vec<u8>,
}

impl Sent {
    pub fn packet(&self) -> Packet<'_, u16> {
        Packet::parse(&self.bytes).expect("nodes send packets")
    }

    pub fn message(&self) -> Option<Message<u16>> {
        self.packet().message
    }

    pub fn updates(&self) -> Vec<Update<'_, u16>> {
        self.packet().updates().collect()
    }

    /// Returns the update about `member`. A packet carries at most one.
    pub fn about(&self, member: u16) -> Option<Update<'_, u16>> {
        let updates = self.updates();
        let mut found = updates.into_iter().filter(|update| update.id == id(member));
        let update = found.next();
        assert_eq!(found.count(), 0, "a packet repeats itself: {self:?}");
        update
    }

    pub fn ping(&self) -> Option<Ping> {
        self.message()?.as_ping()
    }

    pub fn join(&self) -> Option<Join> {
        if let Message::Join(join) = self.message()? { Some(join) } else { None }
    }

    /// Returns the sequence number of an ID query.
    pub fn id_query(&self) -> Option<u32> {
        if let Message::IdQuery(query) = self.message()? { Some(query.seq) } else { None }
    }

    pub fn ack(&self) -> Option<Ack> {
        self.message().and_then(|message| match message {
            Message::Ack(ack) => Some(ack),
            _ => None,
        })
    }

    pub fn nack(&self) -> Option<Nack> {
        self.message().and_then(|message| match message {
            Message::Nack(nack) => Some(nack),
            _ => None,
        })
    }

    pub fn request(&self) -> Option<PingRequest<u16>> {
        self.message().and_then(|message| match message {
            Message::PingRequest(request) => Some(request),
            _ => None,
        })
    }

    pub fn pull(&self) -> Option<Pull> {
        self.message().and_then(|message| match message {
            Message::Pull(pull) => Some(pull),
            _ => None,
        })
    }

    pub fn page(&self) -> Option<Page> {
        self.message().and_then(|message| match message {
            Message::Page(page) => Some(page),
            _ => None,
        })
    }

    /// Returns `true` if the packet carries no message.
    pub fn is_gossip(&self) -> bool {
        self.message().is_none()
    }
}
