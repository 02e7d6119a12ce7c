//! The problems with a data directory that do not stop a member.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

/// A non-fatal error with a file in [`Builder::data_dir`](crate::Builder::data_dir). The member
/// keeps running without the affected saved state.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DataError {
    /// The state file was corrupt or owned by another user, so this member started without saved
    /// state.
    #[error(
        "the saved state {} is ignored{}: {reason}; join through a seed",
        path.display(),
        describe_moved_file(path, moved_to)
    )]
    StateIgnored {
        /// The path of the state file.
        path: PathBuf,
        /// Where the file was moved, replacing any older file at that path. Equal to `path` if the
        /// move failed.
        moved_to: PathBuf,
        /// Why the file was ignored.
        reason: String,
    },
    /// The KV snapshot was corrupt or owned by another user, so this member started with an empty
    /// KV store and fetches the values from its peers.
    #[error(
        "the saved values {} are ignored{}: {reason}; this member fetches them from its peers",
        path.display(),
        describe_moved_file(path, moved_to)
    )]
    KvSnapshotIgnored {
        /// The path of the KV snapshot.
        path: PathBuf,
        /// Where the file was moved, replacing any older file at that path. Equal to `path` if the
        /// move failed.
        moved_to: PathBuf,
        /// Why the file was ignored.
        reason: String,
    },
    /// The KV snapshot belongs to another cluster: its label differs, or it shares no encryption
    /// key with this member. Its values were not merged into the KV store.
    #[error(
        "the saved values {} belong to another cluster (different label or no shared key), so \
         they are ignored and moved to {}; if this cluster should have them, import that file",
        path.display(),
        moved_to.display()
    )]
    ForeignKvSnapshot {
        /// The path of the KV snapshot.
        path: PathBuf,
        /// Where the file was moved, replacing any older file at that path.
        moved_to: PathBuf,
    },
    /// The cluster deleted some of the values in the KV snapshot while this member was stopped.
    /// This is normal, unless the snapshot was a backup that was meant to restore those values.
    #[error(
        "the cluster has deleted {deleted} of the saved values, and they stay deleted; to restore \
         them, import the backup copy {}",
        copy.display()
    )]
    KvSnapshotSuperseded {
        /// The number of deleted values.
        deleted: usize,
        /// The path of a copy of the snapshot as it was at startup. The copy replaces any older
        /// one.
        copy: PathBuf,
    },
    /// The latest state could not be written. The write is retried automatically.
    #[error("cannot write the state to {}: {reason}", path.display())]
    WriteFailed {
        /// The path of the state file.
        path: PathBuf,
        /// The kind of the I/O error.
        kind: io::ErrorKind,
        /// The message of the I/O error.
        reason: String,
    },
}

/// Returns the part of an error message that says where an ignored file was moved.
fn describe_moved_file(path: &Path, moved_to: &Path) -> String {
    if moved_to == path { String::new() } else { format!(" and moved to {}", moved_to.display()) }
}
