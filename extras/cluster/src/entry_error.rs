//! The error of operations on state entries.

use swim_tokio::error::Closed;
use thiserror::Error;

/// The error returned by operations on state [`Entries`](crate::state::Entries). No entry was
/// changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EntryError {
    /// A key is empty or too long, or the entries would exceed their size limit.
    #[error(transparent)]
    Update(swim_state::UpdateError),
    /// This member has [entries](crate::Builder::entry_options) disabled.
    #[error("state entries are disabled on this member")]
    Disabled,
    /// Another process [has this member's ID](swim_tokio::Lifecycle::IdLost), so this member cannot
    /// [bootstrap](crate::Cluster::bootstrap) the cluster or become synchronized.
    #[error("this member has lost its ID to another process; use another member or another name")]
    IdLost,
    /// This member has left, and has not [rejoined](swim_tokio::Swim::rejoin).
    #[error("this member has left its cluster, so it receives no entries; rejoin first")]
    Left,
    /// This member has stopped.
    #[error("this member has stopped")]
    Closed,
}

impl From<Closed> for EntryError {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}
