//! The messages that a device receives.

use swim_messages::{Body, LamportTime, NamedEvent, PayloadKind, QueryRequest};
use swim_protocol::NodeId;

/// A message from another member, or a notification that messages were lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub enum Message<'b> {
    /// Raw bytes that were sent to all members with [`broadcast`](crate::Messenger::broadcast).
    Bytes {
        /// The sender.
        from: NodeId,
        /// The message body.
        bytes: &'b [u8],
        /// The position in the order of all broadcasts. `None` only if a custom event loop sent the
        /// bytes directly to this member.
        time: Option<LamportTime>,
    },
    /// A named event that was sent to all members with
    /// [`broadcast_event`](crate::Messenger::broadcast_event).
    Event {
        /// The sender.
        from: NodeId,
        /// The name of the event.
        name: &'b str,
        /// Opaque application data.
        payload: &'b [u8],
        /// The position in the order of all broadcasts.
        time: LamportTime,
    },
    /// A named message that was sent only to this node with [`send`](crate::Messenger::send).
    Direct {
        /// The sender.
        from: NodeId,
        /// The name of the message.
        name: &'b str,
        /// Opaque application data.
        payload: &'b [u8],
    },
    /// A query from a server. Respond to it with [`reply`](crate::Messenger::reply).
    Query(IncomingQuery<'b>),
    /// Broadcasts were lost, because this node was out of reach for too long or because they exceed
    /// its [`MessageMemory`](crate::MessageMemory). See [`swim_messages::Event::Missed`].
    Missed {
        /// The sender, or one of the senders.
        from: NodeId,
        /// The total length of the lost messages, including about 8 bytes of overhead each, or
        /// `None` if it is unknown.
        bytes: Option<u64>,
    },
}

/// A query received from another member. Respond to it with [`reply`](crate::Messenger::reply).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
pub struct IncomingQuery<'b> {
    /// The sender.
    pub from: NodeId,
    /// The name of the query, which identifies what is being asked.
    pub name: &'b str,
    /// Opaque application data.
    pub payload: &'b [u8],
    /// The position in the order of all broadcasts, or `None` if the query is direct.
    pub time: Option<LamportTime>,
    pub(crate) seq: u32,
}

impl<'b> Message<'b> {
    /// Decodes a message. Returns `None` if it is malformed or not meant for the application.
    pub(crate) fn decode(
        from: NodeId,
        kind: PayloadKind,
        time: Option<LamportTime>,
        bytes: &'b [u8],
    ) -> Option<Self> {
        Some(match Body::read(kind, bytes)? {
            Body::Bytes(bytes) => Self::Bytes { from, bytes, time },
            Body::Event(NamedEvent { name, payload }) if time.is_none() => {
                Self::Direct { from, name, payload }
            }
            Body::Event(NamedEvent { name, payload }) => {
                Self::Event { from, name, payload, time: time? }
            }
            Body::Query(QueryRequest { seq, name, payload, .. }) => {
                Self::Query(IncomingQuery { from, name, payload, time, seq })
            }
            // A query response, or a message kind added by a newer release of the messaging layer.
            _ => return None,
        })
    }
}
