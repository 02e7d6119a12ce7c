//! What the messaging layer passes to the application.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use swim_messages::LamportTime;
use swim_protocol::NodeId;
use swim_tokio::MemberInfo;
use swim_tokio::error::Closed;
use thiserror::Error;
use tokio::sync::oneshot;

/// A message from another member, or a notification that messages were lost. All subscribers share
/// the same payload allocation.
///
/// `from` is a snapshot of the sender, taken when the message arrived. A sender that is not in
/// the member table appears as dead, with no address, name or metadata.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Message {
    /// Bytes sent to all members with [`Cluster::broadcast`](crate::Cluster::broadcast).
    Bytes {
        /// The sender.
        from: MemberInfo,
        /// The payload.
        bytes: Arc<[u8]>,
        /// The position in the order of all broadcasts. `None` only if a custom event loop sent the
        /// bytes directly to this member.
        time: Option<LamportTime>,
    },
    /// A named event sent to all members with
    /// [`Cluster::broadcast_event`](crate::Cluster::broadcast_event).
    Event {
        /// The sender.
        from: MemberInfo,
        /// The name of the event.
        name: Arc<str>,
        /// The payload.
        payload: Arc<[u8]>,
        /// The position in the order of all broadcasts.
        time: LamportTime,
    },
    /// A named message sent only to this member with [`Cluster::send`](crate::Cluster::send).
    Direct {
        /// The sender.
        from: MemberInfo,
        /// The name of the message.
        name: Arc<str>,
        /// The payload.
        payload: Arc<[u8]>,
    },
    /// A query sent with [`Cluster::query`](crate::Cluster::query) or
    /// [`Cluster::request`](crate::Cluster::request), to which this member should
    /// [respond](IncomingQuery::reply).
    Query(IncomingQuery),
    /// Broadcasts were lost, because this member or their sender was out of reach for too long,
    /// their sender crashed while sending them, or they exceed this member's
    /// [memory limit](crate::config::MessageOptions::max_local_len).
    Missed {
        /// The sender. After a long absence, this can also be a peer that has forgotten the sender.
        from: MemberInfo,
        /// The total length of the lost messages, including about 8 bytes of overhead per message,
        /// or `None` if the length is unknown.
        bytes: Option<u64>,
    },
    /// The subscriber fell behind, and its oldest messages were dropped.
    Lagged {
        /// The number of messages that were dropped.
        missed: u64,
    },
}

/// A query or request from another member. Respond to it with [`reply`](Self::reply).
#[derive(Clone, Debug)]
pub struct IncomingQuery {
    /// The sender.
    pub from: MemberInfo,
    /// The name of the query, which tells the application what is being requested.
    pub name: Arc<str>,
    /// The payload.
    pub payload: Arc<[u8]>,
    /// Whether the query was sent only to this member.
    pub is_direct: bool,
    /// The position in the order of all broadcasts, or `None` if the query is direct.
    pub time: Option<LamportTime>,
    pub(crate) seq: u32,
    pub(crate) endpoint: Arc<dyn QueryEndpoint>,
}

/// One member's response to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Response {
    /// A snapshot of the responding member, taken when the response arrived.
    pub from: MemberInfo,
    /// The payload.
    pub payload: Arc<[u8]>,
}

/// The error returned when a message was not sent or not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SendError {
    /// The recipient did not acknowledge the message in time. This error is returned early if
    /// the recipient dies or leaves. The message may have arrived, or may still arrive.
    #[error("the recipient did not acknowledge the message in time")]
    TimedOut,
    /// The message is too long.
    #[error("the message is {len} bytes long, but the maximum is {max_len}")]
    TooLong {
        /// The length of the message including its name, in bytes.
        len: usize,
        /// The maximum length, in bytes.
        max_len: usize,
    },
    /// The broadcast buffer is full of recent messages that may not have reached all members yet.
    /// Try again in a few seconds, or raise
    /// [`MessageOptions::max_local_len`](crate::config::MessageOptions::max_local_len).
    #[error("{}", swim_messages::SendError::Full)]
    Full,
    /// Too many direct messages, or too many bytes of them, are awaiting an acknowledgment, or too
    /// many queries are awaiting responses. Send fewer concurrently.
    #[error("{}", swim_messages::SendError::TooManyOpen)]
    TooManyOpen,
    /// No other live member has this ID.
    #[error("{}", swim_messages::SendError::NoSuchMember)]
    NoSuchMember,
    /// The recipient has [messaging](crate::Builder::message_options) disabled.
    #[error("{}", swim_messages::SendError::NotSupported)]
    NotSupported,
    /// This member is leaving, has left or has lost its ID, so no other member would receive the
    /// message.
    #[error("{}", swim_messages::SendError::Leaving)]
    Leaving,
    /// This member has [messaging](crate::Builder::message_options) disabled.
    #[error("messaging is disabled on this member")]
    Disabled,
    /// This member has stopped.
    #[error("this member has stopped")]
    Closed,
}

impl From<Closed> for SendError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}

impl SendError {
    pub(crate) fn from_layer_error(error: swim_messages::SendError) -> Self {
        match error {
            swim_messages::SendError::TooLong { len, max_len } => Self::TooLong { len, max_len },
            swim_messages::SendError::Full => Self::Full,
            swim_messages::SendError::TooManyOpen => Self::TooManyOpen,
            swim_messages::SendError::NoSuchMember => Self::NoSuchMember,
            swim_messages::SendError::Leaving => Self::Leaving,
            // Also covers any variant that a later release of `swim-messages` adds.
            _ => Self::NotSupported,
        }
    }
}

/// Receives the delivery result of a direct message. Dropping the receiver early cancels the
/// message.
pub(crate) type Delivery = oneshot::Receiver<Result<(), SendError>>;

/// Resolves once the member's task has taken a response.
pub(crate) type QueuedResponse<'a> =
    Pin<Box<dyn Future<Output = Result<Delivery, SendError>> + Send + 'a>>;

/// What a query needs from the running member. This is a trait because the driver, which provides
/// it, also creates the queries.
pub(crate) trait QueryEndpoint: fmt::Debug + Send + Sync {
    /// Queues the encoded response to a query from `to`.
    fn respond(&self, to: NodeId, bytes: Vec<u8>) -> QueuedResponse<'_>;

    fn member(&self, id: NodeId) -> Option<MemberInfo>;
}
