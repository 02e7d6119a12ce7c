//! The files of the data directory. A start reads and checks all of them before it changes any.
//! Only the node's user can read them.
//!
//! | file | contents | size limit |
//! |---|---|---|
//! | `log` | votes and entries, as one JSON record on each line | 1 MiB for a record |
//! | `log.length` | how many bytes of the log have been synced | 4 KiB |
//! | `snapshot` | all values, as JSON | 4 GiB |
//!
//! A node refuses to start if another node uses the directory, if the log or snapshot is damaged or
//! lost, if the log lacks records that had been synced, or if a file is too large, belongs to
//! another user or has a later format version.
//!
//! A crash can leave a partial last record, which was never synced. The node prints a warning on
//! standard output, moves the record to `log.torn.N`, and starts.

#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;

use crate::disk::log_file::SavedLog;
use crate::disk::saved_file::{RESTORE, file_error, make_private};
use crate::raft_log_store::{LogContents, LogStore};
use crate::state_machine::{SnapshotFile, StateMachine};

/// The checked contents of a data directory that has not been changed yet.
pub struct SavedData {
    log: SavedLog,
    contents: LogContents,
    snapshot: SnapshotFile,
}

impl SavedData {
    /// Reads the directory. An error names the file, the cause and the remedy.
    pub fn read(directory: &Path) -> io::Result<Self> {
        let mut contents = LogContents::default();
        let log = SavedLog::read(directory, |record| contents.apply_record(record))?;
        let snapshot = SnapshotFile::new(directory);
        let applied = snapshot.read()?.and_then(|state| state.applied());
        if applied < contents.purged() {
            let reason = format!("it is missing, or older than the log; {RESTORE}");
            return Err(file_error(snapshot.path(), reason));
        }
        // Without its log, this node could vote twice in one term.
        if log.is_empty() && applied.is_some() {
            let reason = format!("it is missing, or has lost all of its records; {RESTORE}");
            return Err(file_error(log.path(), reason));
        }
        Ok(Self { log, contents, snapshot })
    }

    /// Describes the data that this node will start without.
    pub fn warnings(&self) -> &[String] {
        self.log.warnings()
    }

    /// Opens the files for writing, and hides them from other users.
    pub fn open(self) -> io::Result<(LogStore, StateMachine)> {
        // A crash of an earlier release can have left the draft behind.
        for path in
            [self.log.path(), self.snapshot.path(), &self.snapshot.path().with_extension("draft")]
        {
            make_private(path)?;
        }
        Ok((LogStore::new(self.log.open()?, self.contents), StateMachine::new(self.snapshot)))
    }
}
