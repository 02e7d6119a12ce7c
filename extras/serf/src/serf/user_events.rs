//! User events, which a member broadcasts to the whole cluster.

use super::broadcast_queue::BroadcastSubject;
use super::dedup::DedupBuffer;
use super::event::{Event, UserEvent};
use super::{Serf, encode_serf_message};
use crate::wire::serf::{self, Message};

/// The maximum combined length of the name and payload of a user event or query, in bytes.
pub(super) const MAX_EVENT_LEN: usize = 512;

/// The error returned when the name and payload of a user event or query together exceed 512 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the name and payload total {len} bytes; the limit is {MAX_EVENT_LEN}")]
pub struct PayloadTooLong {
    /// The combined length of the name and payload in bytes.
    pub len: usize,
}

/// Returns an error if the name and payload together exceed [`MAX_EVENT_LEN`].
pub(super) fn check_payload_len(name: &str, payload: &[u8]) -> Result<(), PayloadTooLong> {
    let len = name.len().saturating_add(payload.len());
    if len > MAX_EVENT_LEN { Err(PayloadTooLong { len }) } else { Ok(()) }
}

/// The names and payloads of recent user events, which are also sent to joining members.
pub(super) type UserEventBuffer = DedupBuffer<(String, Vec<u8>)>;

impl UserEventBuffer {
    pub(super) fn iter(&self) -> impl Iterator<Item = serf::UserEvent<'_>> {
        self.seen.iter().map(|(time, (name, payload))| serf::UserEvent {
            time: *time,
            name,
            payload,
        })
    }
}

impl Serf {
    /// Broadcasts a user event to all members, including this member.
    ///
    /// # Errors
    ///
    /// Returns [`PayloadTooLong`] if the name and payload together exceed 512 bytes. In that case,
    /// nothing is sent.
    pub fn send_event(&mut self, name: &str, payload: &[u8]) -> Result<(), PayloadTooLong> {
        check_payload_len(name, payload)?;
        let time = self.user_events.clock.0;
        self.user_events.ignore_older_than(time, false);
        let event = serf::UserEvent { time, name, payload };
        self.apply_user_event(event);
        self.broadcasts
            .push(BroadcastSubject::UserEvent, encode_serf_message(&Message::UserEvent(event)));
        Ok(())
    }

    /// Delivers a user event to the application unless it is a duplicate. Returns whether the event
    /// is new.
    pub(super) fn apply_user_event(&mut self, event: serf::UserEvent<'_>) -> bool {
        let (time, name, payload) = (event.time, event.name.to_owned(), event.payload.to_vec());
        let is_new = self.user_events.insert_if_new(time, (name.clone(), payload.clone()));
        self.events.extend(is_new.then_some(Event::User(UserEvent { time, name, payload })));
        is_new
    }
}
