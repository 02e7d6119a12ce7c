//! The types of messaging that handles share with the runner.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use swim_messages::{LamportTime, Queries};
use swim_protocol::NodeId;
use swim_tokio::layer::LayerHandle;
use thiserror::Error;
use tokio::sync::oneshot;

use super::driver::MessageDriver;
use super::query::Response;
use crate::mailbox::{self, Receiver, Sender};
use crate::options::Options;
use crate::shared::{Clock, Closed, MemberInfo};

/// The upper limit of [`subscriber_capacity`](crate::config::MessageOptions::subscriber_capacity).
const MAX_SUBSCRIBER_CAPACITY: usize = 1 << 20;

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
    pub(super) seq: u32,
    pub(super) driver: LayerHandle<MessageDriver>,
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
    pub(super) fn from_layer_error(error: swim_messages::SendError) -> Self {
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

/// The messaging state that handles access without a command.
#[derive(Debug)]
pub(crate) struct SharedMessaging {
    /// Set before the member runs, unless messaging is disabled.
    pub driver: OnceLock<LayerHandle<MessageDriver>>,
    pub subscribers: MessageSubscribers,
    /// How long to wait for message acknowledgments and query responses.
    pub timeout: Duration,
    pub queries: Mutex<Queries<Sender<Response>>>,
    /// Generates the sequence numbers of queries.
    pub rng: Mutex<fastrand::Rng>,
    /// The Lamport clock, on its way from and to the data directory.
    pub lamport_clock: Mutex<u64>,
}

impl SharedMessaging {
    pub(crate) fn new(options: &Options, seed: u64) -> Self {
        let settings = options.messages.unwrap_or_default();
        let capacity = settings.subscriber_capacity.clamp(1, MAX_SUBSCRIBER_CAPACITY);
        Self {
            driver: OnceLock::new(),
            subscribers: MessageSubscribers::new(capacity, options.messages.is_some()),
            timeout: settings.timeout,
            queries: Mutex::default(),
            rng: Mutex::new(fastrand::Rng::with_seed(seed)),
            lamport_clock: Mutex::default(),
        }
    }

    pub(super) fn driver(&self) -> Result<&LayerHandle<MessageDriver>, SendError> {
        self.driver.get().ok_or(SendError::Disabled)
    }

    /// Returns `true` if messaging is disabled or the member has stopped.
    pub(super) fn is_closed(&self) -> bool {
        self.subscribers.inboxes.lock().is_none()
    }

    /// Ends all subscriptions and then all queries, whose callers check `is_closed`.
    pub(crate) fn close(&self) {
        self.subscribers.close();
        self.queries.lock().close_all();
    }
}

/// The local subscribers to incoming messages.
#[derive(Debug)]
pub(crate) struct MessageSubscribers {
    /// One mailbox per subscriber, or `None` if messaging is disabled or the member has stopped.
    inboxes: Mutex<Option<Vec<Sender<Message>>>>,
    max_items: usize,
}

impl MessageSubscribers {
    fn new(max_items: usize, is_open: bool) -> Self {
        let inboxes = Mutex::new(is_open.then(Vec::new));
        Self { inboxes, max_items }
    }

    pub(super) fn subscribe(&self) -> Receiver<Message> {
        let (sender, receiver) = mailbox::mailbox(self.max_items);
        if let Some(inboxes) = self.inboxes.lock().as_mut() {
            inboxes.push(sender);
        }
        receiver
    }

    /// Delivers a message of `len` bytes to all subscribers. The `message` closure is only called
    /// if there is a subscriber.
    pub(super) fn publish(&self, len: usize, message: impl FnOnce() -> Option<Message>) {
        let mut inboxes = self.inboxes.lock();
        let Some(inboxes) = inboxes.as_mut() else { return };
        inboxes.retain(|inbox| !inbox.is_receiver_dropped());
        if inboxes.is_empty() {
            return;
        }
        let Some(message) = message() else { return };
        for inbox in inboxes {
            inbox.push(message.clone(), len);
        }
    }

    fn close(&self) {
        *self.inboxes.lock() = None;
    }
}

/// Returns `found`, or a dead placeholder if the member has been removed from the table.
pub(super) fn or_placeholder(found: Option<MemberInfo>, id: NodeId, clock: Clock) -> MemberInfo {
    found.unwrap_or_else(|| {
        let mut unknown = MemberInfo::placeholder(id);
        unknown.since = clock.system_time();
        unknown
    })
}
