//! Errors returned by the methods of a handle.

use std::net::SocketAddr;

use thiserror::Error;

/// The error returned when the local member has stopped, because its runner has exited or was
/// dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("this member has stopped")]
pub struct Closed;

/// The error returned when a message was not sent or not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
#[cfg(feature = "messages")]
pub enum SendError {
    /// The recipient did not acknowledge the message in time. The message may have arrived, or may
    /// still arrive.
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
    /// [`MessageOptions::max_local_len`](crate::MessageOptions::max_local_len).
    #[error("{}", swim_messages::SendError::Full)]
    Full,
    /// Too many direct messages, or too many bytes of them, are awaiting an acknowledgment, or too
    /// many queries are awaiting responses. Send fewer concurrently.
    #[error("{}", swim_messages::SendError::TooManyOpen)]
    TooManyOpen,
    /// No other live member has this ID.
    #[error("{}", swim_messages::SendError::NoSuchMember)]
    NoSuchMember,
    /// The recipient has [messaging](crate::Options::messages) disabled.
    #[error("{}", swim_messages::SendError::NotSupported)]
    NotSupported,
    /// This member is leaving, has left or has lost its ID, so no other member would receive the
    /// message.
    #[error("{}", swim_messages::SendError::Leaving)]
    Leaving,
    /// This member has [messaging](crate::Options::messages) disabled.
    #[error("messaging is disabled on this member")]
    Disabled,
    /// This member has stopped.
    #[error("this member has stopped")]
    Closed,
}

#[cfg(feature = "messages")]
impl From<Closed> for SendError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}

#[cfg(feature = "messages")]
impl SendError {
    pub(crate) fn from_layer_error(error: swim_messages::SendError) -> Self {
        match error {
            swim_messages::SendError::TooLong { len, max_len } => Self::TooLong { len, max_len },
            swim_messages::SendError::Full => Self::Full,
            swim_messages::SendError::TooManyOpen => Self::TooManyOpen,
            swim_messages::SendError::NoSuchMember => Self::NoSuchMember,
            // Also covers any variant that a later release of `swim-messages` adds.
            _ => Self::NotSupported,
        }
    }
}

/// The error returned by operations on state [`Entries`](crate::Entries). No entry was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
#[cfg(feature = "state")]
pub enum EntryError {
    /// A key is invalid, for example because it starts with `=` or is too long, or the entries
    /// would exceed their size limit.
    #[error(transparent)]
    Update(swim_state::UpdateError),
    /// This member has [entries](crate::Options::entries) disabled.
    #[error("state entries are disabled on this member")]
    Disabled,
    /// This member has stopped.
    #[error("this member has stopped")]
    Closed,
}

#[cfg(feature = "state")]
impl From<Closed> for EntryError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}

/// The error returned by operations on the KV store. The store is unchanged, except after
/// [`NotAcknowledged`](Self::NotAcknowledged) and [`NotSaved`](Self::NotSaved).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
#[cfg(feature = "state")]
pub enum KvError {
    /// A key is empty or too long, the store is full, or the system clock is implausible.
    #[error(transparent)]
    Update(swim_state::KvUpdateError),
    /// This member has [entries](crate::Options::entries) disabled, and the KV store depends on
    /// them.
    #[error("the KV store is unavailable because state entries are disabled on this member")]
    Disabled,
    /// This member is leaving or has left, so no other member would receive the write.
    #[error("this member is leaving or has left; write to another member instead")]
    Leaving,
    /// This member has neither synchronized with the cluster nor restored saved values, so a write
    /// could overwrite a value that it has never seen. Nothing was changed.
    #[error(
        "this member has not synchronized the KV store yet; check that its seeds are \
         reachable, or bootstrap a new cluster"
    )]
    NotSynchronized,
    /// The write has taken effect locally, but would be lost if this process exited now. It is
    /// still replicated as soon as other members become reachable, and is safe to retry. If the
    /// other members are permanently gone, call [`Swim::bootstrap`](crate::Swim::bootstrap).
    #[error(
        "the write was applied on this node only: within 2 s, no other member has acknowledged \
         it, and it was not saved to disk; it is lost if this node stops now"
    )]
    NotAcknowledged,
    /// Like [`NotAcknowledged`](Self::NotAcknowledged), but this member has a data directory, and
    /// writing to it fails with the given error.
    #[error(
        "the write was applied on this node only: no other member has acknowledged it, and the \
         data directory cannot be written ({0}); it is lost if this node stops now"
    )]
    NotSaved(std::io::ErrorKind),
    /// This member has stopped.
    #[error("this member has stopped")]
    Closed,
}

#[cfg(feature = "state")]
impl From<Closed> for KvError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}

/// The error returned when the encryption keys could not be changed. The old keys remain in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
#[cfg(feature = "crypto")]
pub enum SetKeysError {
    /// The metadata does not fit in an encrypted datagram.
    #[error(transparent)]
    MetadataTooLong(swim_protocol::MetadataTooLong),
    /// The system's random number generator failed.
    #[error("the system's random number generator failed: {0}")]
    NoRandomness(std::io::ErrorKind),
}

/// The error returned when the cluster could not be informed that this member is leaving.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// Another live node has taken this member's ID, so the cluster would have applied the leave to
    /// that node. See [`Event::Conflict`](crate::Event::Conflict).
    #[error("the cluster was not informed: the node at {other_address} has this member's ID")]
    IdLost {
        /// The address of the conflicting node.
        other_address: SocketAddr,
    },
    /// This member has stopped.
    #[error("this member has stopped")]
    Closed,
}

impl From<Closed> for LeaveError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}

/// The error returned when a [monitor](crate::Swim::monitor) cannot be started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MonitorError {
    /// The interval is out of range.
    #[error(transparent)]
    Interval(#[from] swim_protocol::InvalidInterval),
    /// The ID belongs to the local member, which cannot monitor itself.
    #[error("a member cannot monitor itself")]
    LocalId,
    /// [`MAX_MONITORS`](crate::MAX_MONITORS) monitors are already running.
    #[error("{} monitors are already running; stop one first", super::MAX_MONITORS)]
    TooMany,
}

/// The error returned when a call is rejected or the member has stopped. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CallError<E> {
    /// The protocol rejected the call because of its arguments.
    #[error(transparent)]
    Rejected(E),
    /// This member has stopped.
    #[error("this member has stopped")]
    Closed,
}

impl<E> From<Closed> for CallError<E> {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}
