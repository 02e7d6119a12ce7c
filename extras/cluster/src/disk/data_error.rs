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
    /// The directory has files of the key-value store that development versions had. They are
    /// neither read nor changed.
    #[error(
        "ignoring the *.values* files in {}, because there is no KV store any more; export them \
         from a copy of the directory with the version that wrote them, or delete them",
        directory.display()
    )]
    ObsoleteFiles {
        /// The data directory.
        directory: PathBuf,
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
