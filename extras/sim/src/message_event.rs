//! What a node's messaging layer reports to the simulated application.

use swim_messages::LamportTime;
use swim_protocol::{Instant, NodeId};

/// An event that a node's messaging layer reported to the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageEvent {
    /// The simulation time of the event.
    pub at: Instant,
    /// The peer that the event concerns: the sender of a received or lost message, or the recipient
    /// of a direct message.
    pub from: NodeId,
    /// The kind of event.
    pub kind: MessageEventKind,
    /// The Lamport time of a received broadcast.
    pub time: Option<LamportTime>,
}

/// The kinds of [`MessageEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageEventKind {
    /// A message was received. Holds its length and the FNV-1a hash of its bytes.
    Message(usize, u64),
    /// Messages were lost. Holds their total length in bytes, if known.
    Missed(Option<u64>),
    /// A direct message was delivered to its recipient.
    Delivered,
    /// A direct message was not acknowledged in time.
    TimedOut,
}
