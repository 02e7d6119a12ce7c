//! The wire format of the views layer: one frame per packet, encoded with postcard. See `WIRE.md`.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use swim_protocol::NodeId;

use crate::membership_view::{DiskId, View, ViewChange};

/// The frame kind that identifies this layer's frames in a packet.
pub const FRAME_KIND: u8 = 58;

/// The maximum number of bytes that the seats (member and candidate entries) in a view change or a
/// view page may use. The rest of the smallest supported datagram is reserved for encryption, the
/// header, the voters and two ballots.
pub(crate) const MAX_SEATS_LEN: usize = 864;

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(crate) struct Frame {
    /// The lineage and number of the sender's view.
    #[serde(with = "postcard::fixint::le")]
    pub lineage: u32,
    pub number: u64,
    pub body: FrameBody,
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(crate) enum FrameBody {
    /// Asks a voter whether the sender's view is still the latest, and states what the sender wants
    /// from the next view.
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
    /// Confirms that the voter has the same view and has not accepted a successor to it.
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
    /// Requests the changes that follow the sender's view. While the sender is loading a view in
    /// pages, `loading` holds that view's number and the number of seats received so far.
    Fetch {
        cookie: u32,
        loading: (u64, u16),
    },
    /// Announces the change that Paxos chose to follow the view numbered `parent`.
    Chosen {
        parent: u64,
        change: ViewChange,
    },
    Page(ViewPage),
    Paxos(PaxosMessage),
}

/// The change that a process requests for itself in the next view.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum MembershipIntent {
    /// The process requests no change.
    Stay,
    /// The process wants to be a member with exactly these candidacies.
    Request(CandidacyRequest),
    /// The process wants to be removed because its connection to the voters is unreliable.
    Withdraw,
    /// The process is leaving and wants to be removed permanently.
    Leave { is_released: bool },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct CandidacyRequest {
    pub disk: Option<DiskId>,
    /// The ticket number and role of each candidacy.
    pub candidacies: Vec<(u32, String)>,
    /// The sequence number (ticket) of the process's latest candidacy. The process has resigned
    /// from every ticket up to this one that is not in `candidacies`. Tickets are never reused, so
    /// even a delayed request cannot cancel a newer candidacy.
    pub last_ticket: u32,
}

/// One page of a view, containing the view's seats from `offset` onward.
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
    Accepted(Ballot),
    /// Rejects a ballot because the sender has already promised this higher one.
    Reject(Ballot),
}

/// The ballot that a voter has promised, and the proposal that it has accepted, for the next view.
#[derive(Clone, Debug, Default, Hash, Serialize, Deserialize)]
pub(crate) struct AcceptorState {
    pub promised: Ballot,
    pub accepted: Option<(Ballot, ViewChange)>,
}
