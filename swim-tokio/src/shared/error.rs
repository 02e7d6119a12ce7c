//! Errors of calls on a handle.

use std::net::SocketAddr;

use thiserror::Error;

/// The member has ended: its runner returned or was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("this member has ended")]
pub struct Closed;

/// A message was not sent, or not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
#[cfg(feature = "messages")]
pub enum SendError {
    /// The receiver has not confirmed the message in time. It may have arrived, or still arrive.
    #[error("the receiver has not confirmed the message in time")]
    Late,
    /// The message is too long.
    #[error("the message has {len} bytes, the maximum is {len_max}")]
    TooLong {
        /// Length of the message with its name, in bytes.
        len: usize,
        /// Maximum length, in bytes.
        len_max: usize,
    },
    /// Too many messages to all members in a short time: the latest ones may not have reached them.
    /// Try again in some seconds.
    /// [`MessageOptions::own_len_max`](crate::MessageOptions::own_len_max) is the limit.
    #[error("{}", swim_messages::SendError::Full)]
    Full,
    /// Too many messages to single members wait for a confirmation, or too many of their bytes, or
    /// too many queries for answers. Send fewer at the same time.
    #[error("{}", swim_messages::SendError::TooManyOpen)]
    TooManyOpen,
    /// No other living member has this id.
    #[error("{}", swim_messages::SendError::NoSuchMember)]
    NoSuchMember,
    /// The receiver has [no messages](crate::Options::messages).
    #[error("{}", swim_messages::SendError::NotSupported)]
    NotSupported,
    /// This member has [no messages](crate::Options::messages).
    #[error("messages are switched off for this member")]
    SwitchedOff,
    /// This member has ended.
    #[error("this member has ended")]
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
    pub(crate) fn of(error: swim_messages::SendError) -> Self {
        match error {
            swim_messages::SendError::TooLong { len, len_max } => Self::TooLong { len, len_max },
            swim_messages::SendError::Full => Self::Full,
            swim_messages::SendError::TooManyOpen => Self::TooManyOpen,
            swim_messages::SendError::NoSuchMember => Self::NoSuchMember,
            // Also a reason that a later release of the layer has added.
            _ => Self::NotSupported,
        }
    }
}

/// An entry of this member was not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
#[cfg(feature = "state")]
pub enum EntryError {
    /// A key begins with `=`, or a key or the state is too long.
    #[error(transparent)]
    Update(swim_state::UpdateError),
    /// This member has [no entries](crate::Options::entries).
    #[error("entries are switched off for this member")]
    SwitchedOff,
    /// This member has ended.
    #[error("this member has ended")]
    Closed,
}

#[cfg(feature = "state")]
impl From<Closed> for EntryError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}

/// Values of the cluster were not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
#[cfg(feature = "state")]
pub enum ValueError {
    /// A key is empty or too long, there is no room, or the clock of this machine is absurd.
    #[error(transparent)]
    Update(swim_state::ValueUpdateError),
    /// This member has [no entries](crate::Options::entries), which carry the values.
    #[error("entries are switched off for this member, and so are values")]
    SwitchedOff,
    /// This member is leaving or has left, so no other one would get the change.
    #[error("this member is leaving or has left; change the value at another one")]
    Leaving,
    /// This member has neither the values of the cluster nor saved ones, so a write could replace a
    /// value that it has never seen. Nothing has changed.
    #[error(
        "this member does not have the values of the cluster yet; check that its seeds are \
         reachable, or bootstrap a new cluster"
    )]
    NotSynchronised,
    /// The write has taken effect here, but would not survive this process. It still spreads to
    /// other members as soon as they can be reached, so it is safe to try again. If they are gone
    /// for good, call [`Swim::bootstrap`](crate::Swim::bootstrap).
    #[error(
        "the write was applied on this node only: within 2 s, no other member has acknowledged \
         it, and it was not saved to disk; it is lost if this node stops now"
    )]
    NotAcknowledged,
    /// This member has ended.
    #[error("this member has ended")]
    Closed,
}

#[cfg(feature = "state")]
impl From<Closed> for ValueError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}

/// The keys could not be changed. The old ones are still in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
#[cfg(feature = "crypto")]
pub enum KeyFailure {
    /// The metadata does not fit into an encrypted datagram.
    #[error(transparent)]
    MetadataTooLong(swim_protocol::MetadataTooLong),
    /// The random number generator of the system failed.
    #[error("the random number generator of the system failed: {0}")]
    NoRandomness(std::io::ErrorKind),
}

/// The cluster was not informed that this member left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// Another living node has the id of this member: see
    /// [`Event::Conflict`](crate::Event::Conflict). The cluster would have applied the leave to
    /// that node.
    #[error("the cluster was not informed: the node at {rival} has the id of this member")]
    IdLost {
        /// The address of that node.
        rival: SocketAddr,
    },
    /// The runner has ended.
    #[error("this member has ended")]
    Closed,
}

impl From<Closed> for LeaveError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}

/// A [monitor](crate::Swim::monitor) was not started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MonitorError {
    /// The interval is out of range.
    #[error(transparent)]
    Interval(#[from] swim_protocol::InvalidInterval),
    /// The id is that of this member.
    #[error("a member cannot monitor itself")]
    OwnId,
    /// [`MONITORS_MAX`](crate::MONITORS_MAX) monitors are running.
    #[error("{} monitors are running already; stop one first", super::MONITORS_MAX)]
    TooMany,
}

/// A call failed. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CallError<E> {
    /// The protocol rejected it: the caller must change the arguments.
    #[error(transparent)]
    Rejected(E),
    /// The member has ended.
    #[error("this member has ended")]
    Closed,
}

impl<E> From<Closed> for CallError<E> {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}
