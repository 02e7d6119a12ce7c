//! What Serf adds to the table of a member.

use std::collections::BTreeSet;

use super::msgpack::{Items, ReadError, Reader, Writer};
use super::serf::{Intent, MESSAGE_LEN_MAX, PUSH_PULL, UserEvent};

/// Maximum number of events in a table, and of events and of queries that are remembered. Agents
/// remember the events of 512 moments.
pub(crate) const EVENTS_MAX: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table<'a> {
    /// The clocks of intents, events and queries.
    pub time: u64,
    pub event_time: u64,
    pub query_time: u64,
    /// The last intent of each member.
    pub intents: Vec<Intent<'a>>,
    /// Recent events.
    pub events: Vec<UserEvent<'a>>,
}

impl<'a> Table<'a> {
    /// Reads the intents of at most `members_max` members. Beyond each limit, entries are left out:
    /// one byte can be an entry.
    ///
    /// # Errors
    ///
    /// The bytes are something else.
    pub(crate) fn read(bytes: &'a [u8], members_max: usize) -> Result<Self, ReadError> {
        let fields = match bytes.split_first() {
            Some((&PUSH_PULL, map)) => Reader(map).value()?.map()?,
            _ => return Err(ReadError::Invalid),
        };
        let left = fields.get("LeftMembers").array()?;
        let left: BTreeSet<_> = left.take(members_max).filter_map(|it| it.name().ok()).collect();
        let intents = fields.get("StatusLTimes").map()?.pairs().take(members_max);
        let intents = intents.filter_map(|(node, time)| {
            let (node, time) = (node.name().ok()?, time.number().ok()?);
            Some(Intent { time, node, is_leave: left.contains(node), prune: false })
        });
        let slots = fields.get("Events").array()?.take(EVENTS_MAX).filter_map(|it| it.map().ok());
        let events = slots.flat_map(|slot| {
            let time = slot.get("LTime").number();
            let events = slot.get("Events").array().unwrap_or_default().take(EVENTS_MAX);
            events.filter_map(move |event| read_event(event.map().ok()?, time.ok()?))
        });
        Ok(Self {
            time: fields.get("LTime").number()?,
            event_time: fields.get("EventLTime").number()?,
            query_time: fields.get("QueryLTime").number()?,
            intents: intents.collect(),
            events: events.take(EVENTS_MAX).collect(),
        })
    }

    pub(crate) fn write(&self, writer: &mut Writer<'_>) {
        writer.byte(PUSH_PULL).map(6).text("EventLTime").number(self.event_time);
        writer.text("Events").array(self.events.len());
        for event in &self.events {
            writer.map(2).text("LTime").number(event.time).text("Events").array(1);
            writer.map(2).text("Name").text(event.name).text("Payload").bytes(event.payload);
        }
        let left = self.intents.iter().filter(|intent| intent.is_leave);
        writer.text("LTime").number(self.time).text("LeftMembers").array(left.clone().count());
        left.for_each(|intent| {
            writer.text(intent.node);
        });
        writer.text("QueryLTime").number(self.query_time);
        writer.text("StatusLTimes").map(self.intents.len());
        self.intents.iter().for_each(|it| {
            writer.text(it.node).number(it.time);
        });
    }
}

/// `None` if the event is invalid, or longer than any that a packet can carry.
fn read_event(fields: Items<'_>, time: u64) -> Option<UserEvent<'_>> {
    let (name, payload) = (fields.get("Name").text().ok()?, fields.get("Payload").bytes().ok()?);
    let len = name.len().saturating_add(payload.len());
    (len <= MESSAGE_LEN_MAX).then_some(UserEvent { time, name, payload })
}
