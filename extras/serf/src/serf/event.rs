//! What a member reports.

use std::fmt;
use std::net::SocketAddr;

use super::members::Member;
use crate::wire::envelope::Rejected;

/// Something that the program that runs a [`Serf`](super::Serf) should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A member of the cluster has answered: this one belongs to it now.
    Joined {
        /// The member.
        address: SocketAddr,
    },
    /// An attempt to join has failed. It is repeated while no other member is known.
    JoinFailed {
        /// The address that was tried.
        address: SocketAddr,
        /// Why it has failed.
        reason: JoinError,
    },
    /// A member has changed.
    Member(MemberChange, Member),
    /// An event that a member has sent to all.
    User(UserEvent),
    /// A question to this member. [`Serf::respond`](super::Serf::respond) answers it.
    Query(Query),
    /// An answer to an own query.
    Response {
        /// The query.
        id: QueryId,
        /// The name of the member.
        from: String,
        /// The answer; `None` if the member only confirms that the query has arrived.
        payload: Option<Vec<u8>>,
    },
    /// The time for answers to an own query is over.
    QueryEnd(QueryId),
    /// A member has changed the keys of the cluster: [`Serf::keys`](super::Serf::keys).
    KeysChanged,
    /// This member has left. The program can end.
    Left,
}

/// How a member has changed: the events of Serf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// The agent has joined, or is back.
    Join,
    /// The agent has left.
    Leave,
    /// The agent does not answer any more.
    Failed,
    /// The tags of the agent have changed.
    Update,
    /// The agent was forgotten.
    Reap,
}

impl MemberChange {
    /// The name of the event in Serf.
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

/// An event that a member has sent to all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserEvent {
    /// Serf's Lamport time.
    pub time: u64,
    /// Its name.
    pub name: String,
    /// Any bytes.
    pub payload: Vec<u8>,
}

/// A question to members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// Names it in an answer.
    pub id: QueryId,
    /// Its name.
    pub name: String,
    /// Any bytes.
    pub payload: Vec<u8>,
    /// The name of the member that asks.
    pub source: String,
}

/// A query of any member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueryId {
    /// Serf's Lamport time.
    pub time: u64,
    /// Differs for queries of the same time.
    pub number: u32,
}

/// Why a member did not answer a request over TCP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// No process listens on the port.
    #[error("no process listens on the TCP port")]
    Refused,
    /// There was no answer in time, or no way to the address.
    #[error("no answer; a firewall may block the TCP port")]
    TimedOut,
    /// The member has closed the connection without an answer.
    #[error("the member has closed the connection; its label or its key may be another one")]
    Closed,
}

/// Why an attempt to join has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinError {
    /// The request was not answered.
    Connect(ConnectError),
    /// The answer cannot be read.
    Answer(Rejected),
    /// The member refuses the request, for this reason.
    Refused(String),
    /// The live member at this address has the same name. This one has not announced itself.
    NameTaken(SocketAddr),
    /// The agents belong to another datacenter of Consul than this member, and would ignore it.
    /// This one has not announced itself.
    OtherDatacenter {
        /// The datacenter of the agents.
        datacenter: String,
        /// The datacenter of this member.
        own: String,
    },
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect(error) => write!(f, "{error}"),
            Self::Answer(Rejected::Encrypted) => {
                f.write_str("the cluster is encrypted; this member needs its key")
            }
            Self::Answer(Rejected::NotEncrypted) => {
                f.write_str("the member has no key, or refuses the one of this member")
            }
            Self::Answer(Rejected::Key) => {
                f.write_str("the answer is encrypted with a key that this member does not have")
            }
            Self::Answer(error) => write!(f, "the answer cannot be read: {error}"),
            Self::NameTaken(address) => {
                write!(f, "the live member at {address} has the same name: choose another one")
            }
            Self::OtherDatacenter { datacenter, own } => {
                write!(
                    f,
                    "the agents belong to Consul's datacenter {datacenter}, and ignore members of \
                     {own}: set the datacenter {datacenter}"
                )
            }
            Self::Refused(reason) => write!(f, "the member refuses the request: {reason}"),
        }
    }
}
impl std::error::Error for JoinError {}
