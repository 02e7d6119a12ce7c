//! The file in which a voter persists its votes, and the lock that prevents a second process from
//! using it.

use std::io;
use std::path::{Path, PathBuf};

use swim_protocol::NodeId;
use swim_tokio::unstable::run_on_thread;

use crate::disk::file_lock::FileLock;
use crate::disk::{private_file, saved_file};
use crate::options::StartError;

/// The maximum size of a voter file. It leaves ample space for the largest membership view.
const MAX_FILE_LEN: u64 = 1 << 20;

/// Exclusive access to the saved votes of one member.
#[derive(Debug)]
pub(super) struct VoterFile {
    path: PathBuf,
    /// Prevents two processes from sharing the file, since they would act as the same voter and
    /// could vote for different views.
    _lock: FileLock,
}

impl VoterFile {
    /// Locks the voter file of member `id`, and returns it together with its contents, if the file
    /// exists. Blocks the thread.
    pub(super) fn open(
        directory: &Path,
        id: NodeId,
    ) -> Result<(Self, Option<Vec<u8>>), StartError> {
        let unusable = |source| StartError::DataDir { directory: directory.to_owned(), source };
        private_file::create_directory(directory).map_err(unusable)?;
        // Lock a separate file, because every save replaces the voter file itself.
        let lock = FileLock::try_acquire(&directory.join(format!("{id}.views.lock")));
        let locked = || StartError::DataDirLocked { directory: directory.to_owned() };
        let lock = lock.map_err(unusable)?.ok_or_else(locked)?;
        let path = directory.join(format!("{id}.views"));
        let content = saved_file::read(&path, MAX_FILE_LEN)
            .map_err(|source| StartError::SavedFile { path: path.clone(), source })?;
        if content.is_some() {
            // The previous process may have been killed between renaming the file and syncing the
            // directory. This process treats the contents as durable, so a power failure must not
            // bring back the older file.
            private_file::sync_parent_directory(&path)
                .map_err(|source| StartError::VoterFile { path: path.clone(), source })?;
        }
        Ok((Self { path, _lock: lock }, content))
    }

    /// Keeps a copy of a damaged file, which the first save replaces.
    pub(super) async fn keep_damaged_copy(&self) -> Result<(), StartError> {
        let path = self.path.clone();
        let kept = run_on_thread(move || saved_file::keep_copy(&path, "damaged")).await;
        kept.map(drop).map_err(|source| StartError::VoterFile { path: self.path.clone(), source })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces the contents atomically and durably. Blocks the thread.
    pub(super) fn save(&self, content: &[u8]) -> io::Result<()> {
        private_file::replace(&self.path, content)
    }
}
