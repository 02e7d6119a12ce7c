//! The Serf state that is appended to a memberlist push/pull message: Lamport clocks, intents and
//! recent user events.

use std::collections::BTreeSet;

use super::msgpack::{ReadError, Reader, ValueSeq, Writer};
use super::serf::{Intent, MAX_MESSAGE_LEN, PUSH_PULL, UserEvent};

/// The maximum number of user events in a push/pull message, and the capacity of the deduplication
/// buffers for events and queries. Serf agents buffer the events of the last 512 Lamport times.
pub(crate) const MAX_EVENTS: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SerfState<'a> {
    /// The Lamport clock for intents. The next two fields are the clocks for user events and
    /// queries.
    pub time: u64,
    pub event_time: u64,
    pub query_time: u64,
    /// The latest intent of each member.
    pub intents: Vec<Intent<'a>>,
    /// The recent user events.
    pub events: Vec<UserEvent<'a>>,
}

impl<'a> SerfState<'a> {
    /// Decodes the state, keeping at most `max_members` intents and [`MAX_EVENTS`] events. The
    /// limits bound memory usage, because a one-byte entry on the wire decodes to a much larger
    /// struct.
    ///
    /// # Errors
    ///
    /// Returns a [`ReadError`] if the bytes are not valid Serf push/pull state.
    pub(crate) fn read(bytes: &'a [u8], max_members: usize) -> Result<Self, ReadError> {
        let fields = match bytes.split_first() {
            Some((&PUSH_PULL, map)) => Reader(map).read_value()?.as_map()?,
            _ => return Err(ReadError::Invalid),
        };
        let left = fields.get("LeftMembers").as_array()?;
        let left: BTreeSet<_> =
            left.take(max_members).filter_map(|it| it.as_member_name().ok()).collect();
        let intents = fields.get("StatusLTimes").as_map()?.pairs().take(max_members);
        let intents = intents.filter_map(|(node, time)| {
            let (node, time) = (node.as_member_name().ok()?, time.as_uint().ok()?);
            Some(Intent { time, node, is_leave: left.contains(node), prune: false })
        });
        let slots =
            fields.get("Events").as_array()?.take(MAX_EVENTS).filter_map(|it| it.as_map().ok());
        let events = slots.flat_map(|slot| {
            let time = slot.get("LTime").as_uint();
            let events = slot.get("Events").as_array().unwrap_or_default().take(MAX_EVENTS);
            events.filter_map(move |event| read_event(event.as_map().ok()?, time.ok()?))
        });
        Ok(Self {
            time: fields.get("LTime").as_uint()?,
            event_time: fields.get("EventLTime").as_uint()?,
            query_time: fields.get("QueryLTime").as_uint()?,
            intents: intents.collect(),
            events: events.take(MAX_EVENTS).collect(),
        })
    }

    pub(crate) fn write(&self, writer: &mut Writer<'_>) {
        writer.byte(PUSH_PULL).map(6).string("EventLTime").number(self.event_time);
        writer.string("Events").array(self.events.len());
        for event in &self.events {
            writer.map(2).string("LTime").number(event.time).string("Events").array(1);
            writer.map(2).string("Name").string(event.name).string("Payload").bytes(event.payload);
        }
        let left = self.intents.iter().filter(|intent| intent.is_leave);
        writer.string("LTime").number(self.time).string("LeftMembers").array(left.clone().count());
        left.for_each(|intent| {
            writer.string(intent.node);
        });
        writer.string("QueryLTime").number(self.query_time);
        writer.string("StatusLTimes").map(self.intents.len());
        self.intents.iter().for_each(|it| {
            writer.string(it.node).number(it.time);
        });
    }
}

/// Decodes a user event. Returns `None` if the event is invalid or too long to fit in a packet.
fn read_event(fields: ValueSeq<'_>, time: u64) -> Option<UserEvent<'_>> {
    let (name, payload) =
        (fields.get("Name").as_str().ok()?, fields.get("Payload").as_bytes().ok()?);
    let len = name.len().saturating_add(payload.len());
    (len <= MAX_MESSAGE_LEN).then_some(UserEvent { time, name, payload })
}
