//! The wire format of the layer: one frame in a packet, encoded with postcard. See `WIRE.md`.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use swim_protocol::NodeId;

use crate::view::{Change, DiskId, View};

/// The kind of this layer's frames.
pub const FRAME_KIND: u8 = 58;

/// Bytes of a frame that the seats of a change or a page may take. The rest of the shortest
/// supported datagram is for encryption, the header, the voters and two ballots.
pub(crate) const MAX_SEATS_LEN: usize = 864;

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(crate) struct Frame {
    /// The sender's view.
    #[serde(with = "postcard::fixint::le")]
    pub lineage: u32,
    pub number: u64,
    pub body: Body,
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(crate) enum Body {
    /// Asks whether the sender's view is the latest, and says what it wants of the next one.
    Renew {
        #[serde(with = "postcard::fixint::le")]
        stamp: u32,
        #[serde(with = "postcard::fixint::le")]
        run: u32,
        /// That of the sender's node, by which a voter recognizes late frames of a former process.
        #[serde(with = "postcard::fixint::le")]
        generation: u16,
        intent: Intent,
    },
    /// The view is the sender's too, and it has not accepted a successor.
    Grant {
        #[serde(with = "postcard::fixint::le")]
        stamp: u32,
        /// The sender has the view on disk.
        is_saved: bool,
    },
    /// Only tells the receiver the sender's view, and the cookie to fetch it with.
    Hint {
        cookie: u32,
    },
    /// Requests what follows the sender's view. If it is loading a view in pages, `loading` has its
    /// number and the count of seats received so far.
    Fetch {
        cookie: u32,
        loading: (u64, u16),
    },
    /// The change that was chosen for the view `parent`.
    Chosen {
        parent: u64,
        change: Change,
    },
    Page(Page),
    Paxos(Paxos),
}

/// What a process wants of the next view.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Intent {
    /// No change.
    Stay,
    /// To be a member with exactly these candidacies.
    Request(Request),
    /// To be removed, because it reaches the voters badly.
    Withdraw,
    /// To be removed for good.
    Leave { is_released: bool },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Request {
    pub disk: Option<DiskId>,
    /// Tickets and roles.
    pub candidacies: Vec<(u32, String)>,
    /// The process has resigned from all unlisted tickets up to this one. Tickets are never reused,
    /// so that stays true however late the request arrives.
    pub last_ticket: u32,
}

/// A view with the part of its seats that begins at `offset`.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(crate) struct Page {
    pub offset: u16,
    pub total: u16,
    pub part: View,
}

/// A round number, and the proposer to break ties.
pub(crate) type Ballot = (u32, NodeId);

/// The messages of single-decree Paxos (Lamport, "Paxos Made Simple", section 2.2).
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(crate) enum Paxos {
    Prepare(Ballot),
    Promise(Ballot, Option<(Ballot, Change)>),
    Accept(Ballot, Change),
    Accepted(Ballot),
    /// The sender has promised this higher ballot.
    Reject(Ballot),
}

/// What a voter has promised and accepted for the successor of its view.
#[derive(Clone, Debug, Default, Hash, Serialize, Deserialize)]
pub(crate) struct Vote {
    pub promised: Ballot,
    pub accepted: Option<(Ballot, Change)>,
}
