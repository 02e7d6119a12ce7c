//! The error types of the views layer. An operation that fails leaves the state unchanged.

use swim_protocol::NodeId;

use crate::limits::{MAX_CANDIDACIES, MIN_DATAGRAM_LEN};
use crate::membership_view::MAX_ROLE_LEN;

/// The error returned by [`Views::new`](crate::Views::new) when the node or the configuration is
/// unsuitable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The node accepts unencrypted packets.
    #[error(
        "views require encryption, because one forged packet could take over a lease; \
         give the member a key and require encryption"
    )]
    EncryptionRequired,
    /// The node's maximum datagram length is too small to carry a change to the membership view.
    #[error("views need datagrams of {MIN_DATAGRAM_LEN} bytes; raise `max_datagram_len`")]
    DatagramTooShort,
    /// [`ViewsConfig::lease_duration`](crate::ViewsConfig::lease_duration) is out of range.
    #[error("the lease duration must be between 500 ms and one minute")]
    InvalidLeaseDuration,
    /// The saved votes belong to another member, or to a cluster with another label or key.
    /// Starting would overwrite them.
    #[error("the votes were saved with another ID, label or key; restore that setting")]
    ForeignVotes,
    /// A later release saved the votes. Starting would overwrite them.
    #[error("the votes have format version {version}; run the release that saved them")]
    LaterVersion {
        /// The format version of the saved votes.
        version: u32,
    },
}

/// The error returned when [`Views::bootstrap`](crate::Views::bootstrap) is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BootstrapError {
    /// The cluster is already bootstrapped: this member or a peer has an agreed membership view.
    #[error(
        "view {number} already exists; force a bootstrap only if a majority of its voters is \
         permanently lost"
    )]
    ViewExists {
        /// The number of the existing view.
        number: u64,
    },
    /// The cluster may already be bootstrapped: a seed is not a live member, or the member list is
    /// not complete yet.
    #[error(
        "cannot tell whether the cluster already has a view, because a seed has not responded; \
         check that all seeds are running with the same key"
    )]
    PeersUnknown,
    /// A member has not confirmed that it has no view. It has now been asked, so try again within a
    /// second.
    #[error("member {id} has not confirmed that it has no view; check that it is running")]
    Unconfirmed {
        /// The first such member.
        id: NodeId,
    },
    /// [`ViewsConfig::may_vote`](crate::ViewsConfig::may_vote) is `false`.
    #[error("this member may not vote; bootstrap on a member that may")]
    NotAVoter,
    /// The member has not been able to save its state to disk.
    #[error("this member cannot save its votes; check its disk, and try again")]
    DiskUnavailable,
    /// The member is leaving, has left or has lost its ID.
    #[error("this member is leaving the cluster or has lost its ID; bootstrap on another one")]
    Leaving,
}

/// The error returned when [`Views::campaign`](crate::Views::campaign) is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CampaignError {
    /// The name of the role is not valid.
    #[error("a role must have 1 to {MAX_ROLE_LEN} ASCII letters, digits, '-', '_', '.' or '/'")]
    InvalidRole,
    /// The member already has [`MAX_CANDIDACIES`] candidacies.
    #[error(
        "a member can be a candidate at most {MAX_CANDIDACIES} times; resign from a role first"
    )]
    TooMany,
}
