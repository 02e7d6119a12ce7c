//! Builds packets from owned parts, which tests can generate, encode and compare.

use std::time::Duration;

use swim_protocol::wire::{
    HashList, Header, Message, Packet, PacketWriter, ParseError, ReceiverBinding,
    ReceiverBindingScope, SortKeyRange, SubrangeSet, SyncRangeEntry, Update, reencode,
};
use swim_protocol::{
    Accuser, Accusers, Address, Incarnation, Label, MemberState, NodeId, NodeInfo, PROTOCOL_LEVEL,
    PauseTolerance, Status,
};

/// Longer than any packet of these tests.
const BUFFER_LEN: usize = 1 << 16;

/// An epoch from a wall clock.
pub const EPOCH: u32 = 1_700_000_000;

/// The greatest incarnation, which has the longest encoding.
pub const LAST: Incarnation = Incarnation::new(u32::MAX, u16::MAX, u16::MAX);

/// Returns an incarnation of a process with a boot counter.
pub const fn at(number: u16) -> Incarnation {
    Incarnation::new(9, 7, number)
}

/// An owned description of a packet.
#[derive(Clone, Debug)]
pub struct PacketBuilder<A> {
    pub header: Header,
    pub message: Option<Message<A>>,
    pub entries: Vec<OwnedEntry>,
    pub updates: Vec<OwnedUpdate<A>>,
    /// Padded to this length, if it is shorter.
    pub min_len: usize,
    pub bound_to: Option<ReceiverBindingScope>,
}

/// An entry that owns its values.
#[derive(Clone, Debug)]
pub enum OwnedEntry {
    Fingerprints(SortKeyRange, Vec<[u8; 4]>),
    Hashes(SortKeyRange, Vec<[u8; 4]>),
    Wanted(SortKeyRange, Vec<[u8; 4]>),
    Differing(SubrangeSet),
}

/// An update that owns its metadata.
#[derive(Clone, Debug)]
pub struct OwnedUpdate<A> {
    pub id: NodeId,
    pub state: MemberState,
    pub info: Option<OwnedInfo<A>>,
}

/// The record that a member sends about itself.
#[derive(Clone, Debug)]
pub struct OwnedInfo<A> {
    pub capabilities: u8,
    pub pause_tolerance: PauseTolerance,
    pub level: u8,
    pub address: A,
    pub metadata: Vec<u8>,
    pub asleep: Duration,
    pub is_referral: bool,
}

impl<A> PacketBuilder<A> {
    pub fn new(header: Header) -> Self {
        Self {
            header,
            message: None,
            entries: Vec::new(),
            updates: Vec::new(),
            min_len: 0,
            bound_to: None,
        }
    }

    pub fn with_message(self, message: Message<A>) -> Self {
        Self { message: Some(message), ..self }
    }

    pub fn with_entries(self, entries: Vec<OwnedEntry>) -> Self {
        Self { entries, ..self }
    }

    pub fn with_updates(self, updates: Vec<OwnedUpdate<A>>) -> Self {
        Self { updates, ..self }
    }

    pub fn bound(mut self, scope: ReceiverBindingScope, binding: ReceiverBinding) -> Self {
        self.header.label = binding.xor_into_label(self.header.label);
        Self { bound_to: Some(scope), ..self }
    }

    pub fn padded(self, min_len: usize) -> Self {
        Self { min_len, ..self }
    }
}

impl<A: Address> PacketBuilder<A> {
    pub fn updates(&self) -> Vec<Update<'_, A>> {
        self.updates.iter().map(OwnedUpdate::update).collect()
    }

    pub fn entries(&self) -> Vec<SyncRangeEntry<'_>> {
        self.entries.iter().map(OwnedEntry::entry).collect()
    }

    pub fn bytes(&self) -> Vec<u8> {
        let mut buffer = vec![0; BUFFER_LEN];
        let (len, complete) = self.write(&mut buffer).expect("space for the header");
        assert!(complete, "space for everything");
        buffer.truncate(len);
        buffer
    }

    /// Writes as much as fits. Returns the length, and whether everything fit.
    pub fn write(&self, buffer: &mut [u8]) -> Option<(usize, bool)> {
        let mut writer = PacketWriter::new(buffer, &self.header)?;
        match self.bound_to {
            Some(ReceiverBindingScope::Generation) => writer = writer.bind_to_generation(0),
            Some(ReceiverBindingScope::Member) => writer.bind_to_member(),
            None => {}
        }
        let complete = self.write_body(&mut writer);
        if self.min_len > 0 {
            writer.pad(self.min_len);
        }
        Some((writer.finish(), complete))
    }

    fn write_body(&self, writer: &mut PacketWriter<'_>) -> bool {
        // Write a `Page` message last, because its end key is only known once its rows are written.
        let (last, first): (Vec<_>, Vec<_>) =
            self.message.iter().partition(|message| matches!(message, Message::Page(_)));
        first.iter().all(|message| writer.write_message(message))
            && self.entries().into_iter().all(|entry| writer.write_sync_entry(entry))
            && self.updates().iter().all(|update| writer.write_update(update))
            && last.iter().all(|message| writer.write_message(message))
    }

    pub fn is_read_from(&self, bytes: &[u8]) -> bool {
        Packet::<A>::parse(bytes).is_ok_and(|packet| {
            packet.header == self.header
                && packet.bound_to == self.bound_to
                && packet.message == self.message
                && packet.sync_entries().eq(self.entries())
                && packet.updates().eq(self.updates())
        })
    }
}

impl OwnedEntry {
    pub fn entry(&self) -> SyncRangeEntry<'_> {
        match self {
            Self::Fingerprints(range, values) => {
                SyncRangeEntry::Fingerprints(*range, HashList::new(values))
            }
            Self::Hashes(range, values) => SyncRangeEntry::Hashes(*range, HashList::new(values)),
            Self::Wanted(range, values) => SyncRangeEntry::Wanted(*range, HashList::new(values)),
            Self::Differing(parts) => SyncRangeEntry::Differing(*parts),
        }
    }
}

pub fn fingerprints(range: u64, values: &[u32]) -> OwnedEntry {
    OwnedEntry::Fingerprints(range_of(range), bytes_of(values))
}

pub fn hashes(range: u64, values: &[u32]) -> OwnedEntry {
    OwnedEntry::Hashes(range_of(range), bytes_of(values))
}

pub fn wanted(range: u64, values: &[u32]) -> OwnedEntry {
    OwnedEntry::Wanted(range_of(range), bytes_of(values))
}

/// The subranges of a range that `bits` select, with a 1 above them.
pub fn differing(range: u64, bits: u64) -> OwnedEntry {
    OwnedEntry::Differing(SubrangeSet::new(range_of(range), bits).expect("parts of the range"))
}

fn range_of(number: u64) -> SortKeyRange {
    SortKeyRange::new(number).expect("the number of a range")
}

fn bytes_of(values: &[u32]) -> Vec<[u8; 4]> {
    values.iter().map(|value| value.to_le_bytes()).collect()
}

impl<A: Address> OwnedUpdate<A> {
    fn update(&self) -> Update<'_, A> {
        match &self.info {
            None => Update::from_state(self.id, self.state),
            Some(owned) => {
                let OwnedInfo {
                    capabilities,
                    pause_tolerance,
                    level,
                    address,
                    ref metadata,
                    asleep,
                    is_referral,
                } = *owned;
                let incarnation = self.state.incarnation;
                let info = NodeInfo {
                    incarnation,
                    capabilities,
                    pause_tolerance,
                    address,
                    metadata,
                    level,
                };
                Update { is_referral, ..Update::alive(self.id, info).with_remaining_sleep(asleep) }
            }
        }
    }
}

impl<A> OwnedUpdate<A> {
    /// The same suspect, whose host has responded.
    pub fn paused(mut self) -> Self {
        self.state.accusers.record_host_response();
        self
    }

    /// The same member, with these optional layers.
    pub fn with_capabilities(mut self, capabilities: u8) -> Self {
        let info = self.info.as_mut().expect("an Alive");
        info.capabilities = capabilities;
        self
    }

    /// The same member, at this protocol level.
    pub fn with_level(mut self, level: u8) -> Self {
        self.info.as_mut().expect("an Alive").level = level;
        self
    }

    /// The same member, with this code for its pause tolerance.
    pub fn with_pause_tolerance(mut self, code: u8) -> Self {
        self.info.as_mut().expect("an Alive").pause_tolerance = PauseTolerance(code);
        self
    }

    pub fn referral(mut self) -> Self {
        self.info.as_mut().expect("an Alive").is_referral = true;
        self
    }

    /// The same member, asleep for this many tenths of a second.
    pub fn asleep(mut self, tenths: u32) -> Self {
        let info = self.info.as_mut().expect("an Alive");
        info.asleep = tenths_of(tenths);
        self
    }
}

pub fn alive<A>(
    id: NodeId,
    incarnation: Incarnation,
    address: A,
    metadata: &[u8],
) -> OwnedUpdate<A> {
    let state = MemberState::new(incarnation, Status::Alive);
    let (metadata, asleep) = (metadata.to_vec(), Duration::ZERO);
    let pause_tolerance = PauseTolerance::at_least(Duration::from_secs(5).into());
    let info = OwnedInfo {
        capabilities: 0,
        pause_tolerance,
        level: PROTOCOL_LEVEL,
        address,
        metadata,
        asleep,
        is_referral: false,
    };
    OwnedUpdate { id, state, info: Some(info) }
}

pub fn state<A>(
    id: NodeId,
    incarnation: Incarnation,
    status: Status,
    accusers: &[NodeId],
) -> OwnedUpdate<A> {
    let accusers = accusers_of(accusers);
    OwnedUpdate { id, state: MemberState { incarnation, status, accusers }, info: None }
}

pub fn tenths_of(tenths: u32) -> Duration {
    Duration::from_millis(u64::from(tenths) * 100)
}

pub fn accusers_of(accusers: &[NodeId]) -> Accusers {
    accusers
        .iter()
        .fold(Accusers::NONE, |accusers, id| accusers.union(&Accusers::single(Accuser::from(*id))))
}

/// The canonical encoding of a packet.
pub fn reencoded<A: Address>(bytes: &[u8]) -> Result<Vec<u8>, ParseError> {
    let mut buffer = vec![0; BUFFER_LEN];
    let len = reencode::<A>(bytes, &mut buffer)?;
    buffer.truncate(len);
    Ok(buffer)
}

/// The header of the vectors.
pub fn header() -> Header {
    Header {
        label: Label::new("prod"),
        sender: NodeId::from_name("db-1"),
        incarnation: Incarnation::new(EPOCH, 0xbeef, 3),
        period: 0,
    }
}

/// The header of the vectors with radio addresses.
pub fn radio_header() -> Header {
    Header {
        label: Label::new(""),
        sender: NodeId::new(5),
        incarnation: Incarnation::new(0, 0x0102, 0),
        period: 0x1234,
    }
}

/// The longest possible header.
pub fn longest_header() -> Header {
    Header {
        label: Label::new("prod"),
        sender: NodeId::new(u64::MAX),
        incarnation: LAST,
        period: u16::MAX,
    }
}
