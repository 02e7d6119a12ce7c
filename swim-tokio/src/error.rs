//! The errors of starting a member, and of the methods of its handles.

use std::error::Error as _;
use std::net::SocketAddr;
use std::{fmt, io, iter};

use thiserror::Error;

use crate::network::allow::PUBLIC_ADDRESS_HINT;
use crate::seeds::Seed;
use crate::seeds::status::JoinFailure;

pub use swim_protocol::error::{
    ConfigError, DatagramTooShort, InitError, InvalidAddress, MetadataTooLong, RemoveError,
    SleepError, TagsError, UnknownSeed,
};

/// The error returned when a member cannot be started. No socket is left open.
#[derive(Error)]
#[non_exhaustive]
pub enum StartError {
    /// The port is already in use by another process, or by another member in this process.
    #[error("{address} is in use by another process")]
    PortInUse {
        /// The address that could not be bound.
        address: SocketAddr,
    },
    /// The value passed to [`Builder::bind`](crate::Builder::bind) is not a valid address with a
    /// port.
    #[error("expected an address to listen on, such as 0.0.0.0:7946")]
    Address(#[source] io::Error),
    /// The name passed to [`Swim::builder`](crate::Swim::builder), or one of the tags, is invalid.
    #[error("invalid name or tag")]
    Tags(#[source] TagsError),
    /// A seed passed to [`Builder::seed`](crate::Builder::seed) cannot be used.
    #[error("the seed '{seed}' cannot be used")]
    Seed {
        /// The seed.
        seed: Seed,
        /// Why the seed cannot be used.
        source: JoinFailure,
    },
    /// The socket cannot be bound, for example because this host does not have the address or
    /// permission was denied.
    #[error("cannot listen on {address}")]
    Socket {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A member with a custom [transport](crate::Builder::transport) was given a wildcard IP
    /// address or port 0, which only a socket can fill in.
    #[error(
        "{address} cannot identify a member with a custom transport; \
         bind it to the IP address and port at which other members reach it"
    )]
    TransportAddress {
        /// The incomplete address.
        address: SocketAddr,
    },
    /// The [allowed networks](crate::Builder::allow) do not include this member's own address, so
    /// members with the same list would ignore it.
    #[error("the allowed networks do not include this member's address, {advertised}")]
    NotAllowed {
        /// The address that this member would advertise.
        advertised: SocketAddr,
    },
    /// The member accepts cleartext and would advertise a public address, which is not
    /// [allowed](crate::Builder::allow) by default.
    #[error(
        "this member's address, {advertised}, is public, and cleartext is accepted; \
         use a private or loopback address, {PUBLIC_ADDRESS_HINT}"
    )]
    PublicAddress {
        /// The address that this member would advertise.
        advertised: SocketAddr,
    },
    /// The member's record does not fit in an encrypted datagram.
    #[error("the datagrams are too short for encryption")]
    DatagramTooShort(#[source] DatagramTooShort),
    /// The system's random number generator failed.
    #[error("the system's random number generator failed")]
    NoRandomness(#[source] io::Error),
    /// The protocol configuration, the metadata or the advertised address is invalid.
    #[error(transparent)]
    Node(#[from] InitError),
}

/// Prints the message and its causes, because `main` reports an error with `Debug`.
impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")?;
        for cause in iter::successors(self.source(), |&error| error.source()) {
            write!(f, ": {cause}")?;
        }
        Ok(())
    }
}

/// The error returned when the local member has stopped, because its runner has exited or was
/// dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("this member has stopped")]
pub struct Closed;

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

/// The error returned when a member that is leaving or has left is given seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("this member has left its cluster")]
pub struct NotAlive;

/// The error returned when a seed cannot be added.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SeedRejected {
    /// The seed is malformed, or this member cannot or may not contact it.
    #[error(transparent)]
    Refused(JoinFailure),
    /// This member is leaving or has left.
    #[error("this member has left its cluster; rejoin first")]
    NotAlive,
}

/// The error returned when an address cannot be advertised. The previous one stays in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SetAddressError {
    /// The protocol cannot use the address.
    #[error(transparent)]
    Invalid(#[from] InvalidAddress),
    /// The [allowed networks](crate::Builder::allow) do not include the address.
    #[error("the allowed networks do not include {0}")]
    NotAllowed(SocketAddr),
    /// The address is public, and this member accepts cleartext.
    #[error("{0} is public, and cleartext is accepted; {hint}", hint = PUBLIC_ADDRESS_HINT)]
    PublicAddress(SocketAddr),
}

impl From<SetAddressError> for StartError {
    fn from(error: SetAddressError) -> Self {
        match error {
            SetAddressError::Invalid(error) => InitError::Address(error).into(),
            SetAddressError::NotAllowed(advertised) => Self::NotAllowed { advertised },
            SetAddressError::PublicAddress(advertised) => Self::PublicAddress { advertised },
        }
    }
}

/// The error returned when a [`join`](crate::Swim::join) has nothing left to wait for.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JoinError {
    /// No seed has admitted this member. Each is listed with the reason.
    #[error("no seed has admitted this member{}", list_failures(.0))]
    NotAdmitted(Vec<(Seed, JoinFailure)>),
    /// This member is leaving or has left.
    #[error("this member has left its cluster; rejoin first")]
    NotAlive,
    /// This member has stopped.
    #[error("this member has stopped")]
    Closed,
}

impl From<Closed> for JoinError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}

fn list_failures(failures: &[(Seed, JoinFailure)]) -> String {
    failures.iter().map(|(seed, reason)| format!("; {seed}: {reason}")).collect()
}

/// The error returned when this member cannot expect to receive the member list.
#[derive(Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SyncError {
    /// This member has lost its ID to a process that [is staying](crate::IdHolder::is_staying) or
    /// [unreachable](crate::IdHolder::is_unreachable). [`Swim::id_holder`](crate::Swim::id_holder)
    /// says which.
    #[error(
        "this member lost its ID to the node at {other_address}, which is still running or cannot \
         be reached; use another name, or restart this member once that node has stopped"
    )]
    IdLost {
        /// The address of the conflicting node.
        other_address: SocketAddr,
    },
    /// This member has left, and has not [rejoined](crate::Swim::rejoin).
    #[error("this member has left its cluster, so its member list is frozen; rejoin first")]
    Left,
    /// This member has stopped.
    #[error("this member has stopped")]
    Closed,
}

/// Prints the message, because `main` reports an error with `Debug`.
impl fmt::Debug for SyncError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<Closed> for SyncError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}

/// The error returned when the cluster may not know that this member has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// No member has acked the leave in time, or this member is
    /// [isolated](crate::Swim::is_isolated). It has left all the same, and the process may exit.
    #[error("no member has acknowledged the leave, so the cluster may report this member as dead")]
    Unacknowledged,
    /// [`Swim::rejoin`](crate::Swim::rejoin) has canceled the leave, so this member is alive.
    #[error("the leave was canceled, because this member has rejoined")]
    Canceled,
    /// Another live node has taken this member's ID, so the cluster would have applied the leave to
    /// that node. See [`Event::IdLost`](crate::Event::IdLost).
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
    Interval(#[from] swim_protocol::error::InvalidInterval),
    /// The ID belongs to the local member, which cannot monitor itself.
    #[error("a member cannot monitor itself")]
    LocalId,
    /// [`MAX_MONITORS`](crate::MAX_MONITORS) monitors are already running.
    #[error("too many monitors are already running; stop one first")]
    TooMany,
}

/// The error returned when a φ threshold is NaN, not positive, or greater than 100.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a threshold for phi must be greater than 0 and at most 100")]
pub struct InvalidThreshold;

/// The error returned when the encryption keys could not be changed. The old keys remain in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
#[cfg(feature = "crypto")]
pub enum SetKeysError {
    /// The member's record does not fit in an encrypted datagram.
    #[error(transparent)]
    DatagramTooShort(DatagramTooShort),
    /// The system's random number generator failed.
    #[error("the system's random number generator failed: {0}")]
    NoRandomness(io::ErrorKind),
    /// The mode accepts cleartext, and this member advertises a public address, which is then not
    /// [allowed](crate::Builder::allow) by default.
    #[error(
        "this member's address, {advertised}, is public, so it cannot accept cleartext; {hint}",
        hint = PUBLIC_ADDRESS_HINT
    )]
    PublicAddress {
        /// The address that this member advertises.
        advertised: SocketAddr,
    },
}
