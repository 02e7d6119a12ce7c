//! The wire format of the views layer: one frame per packet, encoded with postcard. See `WIRE.md`.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use swim_protocol::NodeId;

use crate::membership_view::{DiskId, View, ViewChange};

/// The frame kind that identifies this layer's frames in a packet.
pub const FRAME_KIND: u8 = 58;

/// The maximum size, in bytes, of the member and candidate entries (seats) in one frame. The rest
/// of the smallest supported datagram is reserved for encryption, the header, the voters and two
/// ballots.
pub(crate) const MAX_SEATS_LEN: usize = 864;

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(crate) struct Frame {
    /// Identifies the sender's membership view: the random ID chosen at bootstrap (lineage),
    /// followed by the view number.
    #[serde(with = "postcard::fixint::le")]
    pub lineage: u32,
    pub number: u64,
    pub body: FrameBody,
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(crate) enum FrameBody {
    /// A lease renewal request. Asks a voter whether the sender's membership view is still the
    /// latest, and states whether the sender wants to be in the next view and in which roles.
    Renew {
        #[serde(with = "postcard::fixint::le")]
        timestamp: u32,
        #[serde(with = "postcard::fixint::le")]
        run: u32,
        /// The generation of the sender's node, which lets a voter recognize delayed frames from a
        /// previous process.
        #[serde(with = "postcard::fixint::le")]
        generation: u16,
        intent: MembershipIntent,
    },
    /// Grants a lease renewal: the voter has the same membership view as the requester and has not
    /// accepted a proposal for the next one.
    Grant {
        #[serde(with = "postcard::fixint::le")]
        timestamp: u32,
        /// Whether the sender has saved the view to disk.
        is_saved: bool,
    },
    /// Tells the receiver which view the sender has, and the cookie needed to fetch that view.
    Hint {
        cookie: u32,
    },
    /// Requests the membership view changes that the sender has missed. While the sender is
    /// downloading a whole view in pages, `loading` holds that view's number and the number of its
    /// entries (seats) received so far.
    Fetch {
        cookie: u32,
        loading: Option<(u64, u16)>,
    },
    /// Announces the change that Paxos chose to follow the view numbered `parent`.
    Chosen {
        parent: u64,
        change: ViewChange,
        lease_age: LeaseAge,
    },
    Page(ViewPage),
    Paxos(PaxosMessage),
    /// Tells another voter which members the sender has granted nothing for a whole lease. Bit
    /// `n % 8` of byte `n / 8` stands for seat `n`.
    Expired(Vec<u8>),
    /// Asks which roles the receiver leads.
    Probe,
    /// Responds to a probe with the tickets of the candidacies that hold a leader's lease.
    Leading(Vec<u32>),
}

/// A lower bound on the age of the leases that a change takes away, in milliseconds.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct LeaseAge(pub u16);

impl LeaseAge {
    pub(crate) const MAX: Self = Self(u16::MAX);
}

/// The change that a process requests for itself in the next view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum MembershipIntent {
    /// The process requests no change.
    #[default]
    Stay,
    /// The process wants to be in the membership view, as a candidate for exactly these roles.
    Request(CandidacyRequest),
    /// The process wants to be removed because its connection to the voters is unreliable.
    Withdraw,
    /// The process is leaving and wants to be removed permanently.
    Leave { is_released: bool },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct CandidacyRequest {
    pub disk: Option<DiskId>,
    /// The roles that the process is campaigning for, each with the sequence number (ticket) of
    /// that candidacy.
    pub candidacies: Vec<(u32, String)>,
    /// The sequence number (ticket) of the process's latest candidacy. Any candidacy up to this
    /// number that is missing from `candidacies` has been resigned. Tickets are never reused, so
    /// even a delayed request cannot cancel a newer candidacy.
    pub last_ticket: u32,
}

/// A part of a membership view that fits in one datagram, with the member and candidate entries
/// (seats) from `offset` onward.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(crate) struct ViewPage {
    pub offset: u16,
    pub total: u16,
    pub part: View,
}

/// A Paxos ballot: a round number, and the proposer's ID to break ties.
pub(crate) type Ballot = (u32, NodeId);

/// The messages of single-decree Paxos (Lamport, "Paxos Made Simple", section 2.2).
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(crate) enum PaxosMessage {
    Prepare(Ballot),
    Promise(Ballot, Option<(Ballot, ViewChange)>),
    Accept(Ballot, ViewChange),
    Accepted(Ballot, LeaseAge),
    /// Rejects a ballot because the sender has already promised this higher one.
    Reject(Ballot),
}

/// The ballot that a voter has promised, and the proposal that it has accepted, for the next view.
#[derive(Clone, Debug, Default, Hash, Serialize, Deserialize)]
pub(crate) struct AcceptorState {
    pub promised: Ballot,
    pub accepted: Option<(Ballot, ViewChange)>,
}
