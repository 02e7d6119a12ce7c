//! Events that a member sends to all.

use super::broadcasts::Subject;
use super::event::{Event, UserEvent};
use super::recent::Recent;
use super::{Serf, encode_serf};
use crate::wire::serf::{self, Message};

/// Maximum length of the name and the payload of an event or a query together, in bytes.
pub(super) const EVENT_LEN_MAX: usize = 512;

/// The name and the payload are too long. Nothing was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("name and payload have {len} bytes; at most {EVENT_LEN_MAX} can be sent")]
pub struct TooLong {
    /// Their length in bytes.
    pub len: usize,
}

/// Fails if name and payload are too long.
pub(super) fn check_len(name: &str, payload: &[u8]) -> Result<(), TooLong> {
    let len = name.len().saturating_add(payload.len());
    if len > EVENT_LEN_MAX { Err(TooLong { len }) } else { Ok(()) }
}

/// The names and payloads of recent events. Members that join get them.
pub(super) type UserEvents = Recent<(String, Vec<u8>)>;

impl UserEvents {
    pub(super) fn iter(&self) -> impl Iterator<Item = serf::UserEvent<'_>> {
        self.known.iter().map(|(time, (name, payload))| serf::UserEvent {
            time: *time,
            name,
            payload,
        })
    }
}

impl Serf {
    /// Sends an event to all members, also to this one.
    ///
    /// # Errors
    ///
    /// The event is too long. Nothing was sent.
    pub fn send_event(&mut self, name: &str, payload: &[u8]) -> Result<(), TooLong> {
        check_len(name, payload)?;
        let time = self.user_events.clock.0;
        self.user_events.begin(time, false);
        let event = serf::UserEvent { time, name, payload };
        self.apply_user_event(event);
        self.broadcasts.push(Subject::UserEvent, encode_serf(&Message::UserEvent(event)));
        Ok(())
    }

    /// Returns whether the event is new.
    pub(super) fn apply_user_event(&mut self, event: serf::UserEvent<'_>) -> bool {
        let (time, name, payload) = (event.time, event.name.to_owned(), event.payload.to_vec());
        let is_new = self.user_events.insert(time, (name.clone(), payload.clone()));
        self.events.extend(is_new.then_some(Event::User(UserEvent { time, name, payload })));
        is_new
    }
}
