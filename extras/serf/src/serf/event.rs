//! The events and errors that a member reports to the application.

use std::fmt;
use std::net::SocketAddr;

use super::member_table::Member;
use crate::wire::envelope::DecodeError;

/// An event that a [`Serf`](super::Serf) reports to the application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A join attempt succeeded, and this member is now part of the cluster.
    Joined {
        /// The address of the member that accepted the join.
        address: SocketAddr,
    },
    /// A join attempt failed. Attempts are retried for as long as no other live member is known.
    JoinFailed {
        /// The address that was tried.
        address: SocketAddr,
        /// The reason for the failure.
        reason: JoinError,
    },
    /// A member joined, left, failed, changed its tags or was reaped.
    Member(MemberChange, Member),
    /// A member broadcast a user event.
    User(UserEvent),
    /// This member received a query. Respond to it with [`Serf::respond`](super::Serf::respond).
    Query(Query),
    /// A member acked or responded to a query that this member sent.
    Response {
        /// The ID of the query.
        id: QueryId,
        /// The name of the responding member.
        from: String,
        /// The response payload, or `None` if the member only acked the query.
        payload: Option<Vec<u8>>,
    },
    /// A query that this member sent has reached its deadline, and accepts no more responses.
    QueryEnd(QueryId),
    /// A member changed the cluster's keyring. [`Serf::keys`](super::Serf::keys) returns the new
    /// keys.
    KeysChanged,
    /// This member has left the cluster, so the application can exit.
    Left,
}

/// The kind of a membership change. The variants correspond to Serf's member events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// The member joined or rejoined.
    Join,
    /// The member left gracefully.
    Leave,
    /// The member stopped responding.
    Failed,
    /// The member's tags changed.
    Update,
    /// The member was removed from the member table.
    Reap,
}

impl MemberChange {
    /// Returns Serf's name for the event, such as `member-join`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Join => "member-join",
            Self::Leave => "member-leave",
            Self::Failed => "member-failed",
            Self::Update => "member-update",
            Self::Reap => "member-reap",
        }
    }
}

/// A custom event that is broadcast to all members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserEvent {
    /// The Lamport time of the event.
    pub time: u64,
    /// The event name.
    pub name: String,
    /// The application-defined payload.
    pub payload: Vec<u8>,
}

/// A query that this member has received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// The ID to pass to [`Serf::respond`](super::Serf::respond).
    pub id: QueryId,
    /// The query name.
    pub name: String,
    /// The application-defined payload.
    pub payload: Vec<u8>,
    /// The name of the member that sent the query.
    pub source: String,
}

/// The cluster-wide identifier of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueryId {
    /// The Lamport time of the query.
    pub time: u64,
    /// A random number that distinguishes queries with the same Lamport time.
    pub number: u32,
}

/// The reason why a TCP request got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TcpRequestError {
    /// The connection was refused, because no process is listening on the port.
    #[error("connection refused; no process is listening on the TCP port")]
    Refused,
    /// The request timed out, or the address is unreachable.
    #[error("no response; a firewall may be blocking the TCP port")]
    TimedOut,
    /// The peer closed the connection without responding.
    #[error("the peer closed the connection; it may use a different label or key")]
    Closed,
}

/// The reason why a join attempt failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinError {
    /// The join request got no response.
    Connect(TcpRequestError),
    /// The response could not be decrypted or decoded.
    InvalidResponse(DecodeError),
    /// The peer rejected the request with this error message.
    RejectedByPeer(String),
    /// The live member at this address has the same name. This member has not announced itself to
    /// the cluster.
    NameTaken(SocketAddr),
    /// The Consul agents belong to a different datacenter and would ignore this member. This member
    /// has not announced itself to the cluster.
    DatacenterMismatch {
        /// The datacenter of the Consul agents.
        datacenter: String,
        /// The datacenter of this member.
        local: String,
    },
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect(error) => write!(f, "{error}"),
            Self::InvalidResponse(DecodeError::Encrypted) => {
                f.write_str("the cluster is encrypted; this member needs its key")
            }
            Self::InvalidResponse(DecodeError::NotEncrypted) => {
                f.write_str("the peer has no key, or rejected this member's key")
            }
            Self::InvalidResponse(DecodeError::UnknownKey) => {
                f.write_str("the response is encrypted with a key that this member does not have")
            }
            Self::InvalidResponse(error) => write!(f, "cannot decode the response: {error}"),
            Self::NameTaken(address) => {
                write!(f, "the live member at {address} has the same name; choose a different name")
            }
            Self::DatacenterMismatch { datacenter, local } => {
                write!(
                    f,
                    "the agents belong to Consul datacenter {datacenter} and ignore members of \
                     {local}; set the datacenter to {datacenter}"
                )
            }
            Self::RejectedByPeer(reason) => write!(f, "the peer rejected the request: {reason}"),
        }
    }
}
impl std::error::Error for JoinError {}
