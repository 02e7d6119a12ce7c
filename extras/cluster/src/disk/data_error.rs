//! The problems with a data directory that do not stop a member.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

/// A non-fatal error with a file in [`Builder::data_dir`](crate::Builder::data_dir). The member
/// keeps running.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DataError {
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
