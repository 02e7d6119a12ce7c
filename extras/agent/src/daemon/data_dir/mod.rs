//! The agent's data directory. [`DataDirArgs::open`] finds the agent's files, and none of them is
//! written until the agent has started and [claims](DataDir::claim) the directory.
//!
//! Each [kind of change](FileKind) has one file, and a change replaces its file as a whole, so that
//! a crash cannot damage it. Changes that arrive during a write share the next one, and TTL updates
//! that keep their status are saved together. The help for `--data-dir` gives the cost.

mod args;
mod cluster;
mod default_location;
mod files;
mod identity;
mod owner;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use serde::Serialize;
use serde::de::DeserializeOwned;
use swim_cluster::file_lock::FileLock;
use swim_cluster::saved_file;
use swim_tokio::unstable::run_on_thread;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::cli_error::CliError;
use crate::daemon::lock;
use crate::stderr;
pub use args::DataDirArgs;
use files::MemberFiles;
pub use files::{FileKind, parse_id};
pub use identity::{AcceptedKeys, ClusterIdentity};
pub use owner::Owner;
use owner::SavedRun;

/// How long a request, or the agent's startup or shutdown, waits for a write to reach the disk.
pub const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Where an agent saves the changes that commands make. Clones share the same state.
#[derive(Clone)]
pub enum DataDir {
    /// The agent was told to keep nothing.
    Disabled,
    /// The agent has no directory, for this reason.
    Unavailable(Arc<str>),
    Open(Arc<OpenDataDir>),
}

pub struct OpenDataDir {
    files: MemberFiles,
    /// The files from before the host was renamed. Claiming the directory takes them over.
    former: Option<SavedRun>,
    /// Locked during a write of its file, so that an older record never replaces a newer one.
    owner: std::sync::Mutex<Owner>,
    is_default: bool,
    /// Whether the default directory was writable before the start.
    was_writable: bool,
    is_claimed: AtomicBool,
    /// A waiting task needs no thread, so a hung disk blocks only one.
    claim: Arc<Mutex<PendingClaim>>,
}

#[derive(Default)]
struct PendingClaim {
    /// Keeps other agents away from `files` and `former`.
    lock: Option<FileLock>,
    former_lock: Option<FileLock>,
    /// The files from which the configuration removes a value.
    overridden: Vec<FileKind>,
    is_released: bool,
}

impl DataDir {
    /// Reads one of the agent's files. This call blocks, so use it only during startup.
    ///
    /// # Errors
    ///
    /// Returns an error with the cause and the remedy if the file exists but cannot be used.
    pub fn read<V: DeserializeOwned>(
        &self,
        kind: FileKind,
    ) -> Result<BTreeMap<String, V>, CliError> {
        let Self::Open(open) = self else { return Ok(BTreeMap::new()) };
        Ok(files::read(&open.source(kind))?.unwrap_or_default())
    }

    /// Returns the error for a file that was read, but has a value that the agent cannot use.
    pub fn unusable_value(&self, kind: FileKind, reason: &str) -> CliError {
        let path = if let Self::Open(open) = self { open.source(kind) } else { PathBuf::new() };
        CliError::Runtime(format!(
            "cannot use {}: {reason}; correct the file or the configuration, or move the file away \
             to start without it",
            path.display()
        ))
    }

    /// Reports that the configuration replaces a saved value, and keeps a copy of its file.
    pub async fn note_override(&self, kind: FileKind, key: &str, option: &str) {
        stderr::print_message(&format!("{option} overrides {key:?} in the saved {kind}"));
        let Self::Open(open) = self else { return };
        let overridden = &mut open.claim.lock().await.overridden;
        if !overridden.contains(&kind) {
            overridden.push(kind);
        }
    }

    /// Returns a function that makes a member keep its own state in this directory.
    pub fn member_settings(
        &self,
    ) -> impl FnOnce(swim_cluster::Builder) -> swim_cluster::Builder + Send + use<> {
        let this = self.clone();
        move |builder| {
            let Self::Open(open) = this else { return builder };
            // The member would refuse to start, and the user has not asked for this directory.
            if open.is_default && !open.was_writable {
                return builder;
            }
            let builder = builder.data_dir(&open.files.directory).save_peers(!open.is_default);
            match &open.former {
                Some(former) => builder.former_id(former.files.id),
                None => builder,
            }
        }
    }

    /// Makes the directory ready for writes, unless it is ready already.
    ///
    /// # Errors
    ///
    /// Returns the cause and the remedy if changes cannot be saved. The next call tries again.
    pub async fn claim(&self) -> Result<(), String> {
        let reason = match self {
            Self::Disabled => return Ok(()),
            Self::Unavailable(reason) => reason.to_string(),
            Self::Open(open) => match timeout(SAVE_TIMEOUT, open.claim()).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => format!("{}: {error}", open.files.directory.display()),
                Err(_) => format!("{} does not respond", open.files.directory.display()),
            },
        };
        Err(format!(
            "this agent refuses changes, because it cannot save them ({reason}); give it a \
             writable --data-dir, or --no-data-dir to keep changes only until it exits"
        ))
    }

    /// Runs `write` on a blocking thread, once the directory is claimed.
    pub async fn write(
        self,
        write: impl FnOnce(&OpenDataDir) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let Self::Open(open) = self else { return Ok(()) };
        open.claim().await?;
        run_on_thread(move || write(&open)).await
    }

    /// Records the keys of a rotation, so that the next start still recognizes its cluster.
    pub async fn record_key_ids(&self, ids: Vec<String>) -> io::Result<()> {
        let written = self.clone().write(move |open| {
            let mut owner = lock(&open.owner);
            let mut changed = owner.clone();
            if let Some(keys) = &mut changed.cluster.keys {
                // Keys that replace all others may be a mistake, which a restart may undo.
                if keys.ids.iter().any(|id| ids.contains(id)) {
                    keys.ids.clear();
                }
                keys.ids.extend(ids);
            }
            if changed.cluster != owner.cluster {
                open.replace(FileKind::Owner, &changed)?;
                *owner = changed;
            }
            Ok(())
        });
        timeout(SAVE_TIMEOUT, written).await?
    }

    /// Lets the next agent have the directory, while this one still waits for its handlers.
    pub async fn release(&self) {
        let Self::Open(open) = self else { return };
        open.is_claimed.store(false, Ordering::Relaxed);
        if let Ok(mut claim) = timeout(SAVE_TIMEOUT, open.claim.lock()).await {
            *claim = PendingClaim { is_released: true, ..PendingClaim::default() };
        }
    }
}

impl OpenDataDir {
    fn new(directory: &Path, agent: &Owner, previous: Option<SavedRun>) -> Self {
        let files = agent.files_in(directory);
        Self {
            owner: Owner { location: files.location(), ..agent.clone() }.into(),
            former: previous.filter(|run| run.files.id != files.id),
            files,
            is_default: false,
            was_writable: false,
            is_claimed: false.into(),
            claim: Arc::default(),
        }
    }

    /// Atomically and durably replaces one of the agent's files, blocking the thread.
    pub fn replace(&self, kind: FileKind, values: &impl Serialize) -> io::Result<()> {
        files::write(&self.files.path(kind), values)
    }

    /// Returns the file to read. A crash may have interrupted the move of the former files.
    fn source(&self, kind: FileKind) -> PathBuf {
        let own = self.files.path(kind);
        match &self.former {
            Some(former) if !self.files.has(kind) => former.files.path(kind),
            _ => own,
        }
    }

    async fn claim(self: &Arc<Self>) -> io::Result<()> {
        if self.is_claimed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut pending = Arc::clone(&self.claim).lock_owned().await;
        let this = Arc::clone(self);
        run_on_thread(move || this.claim_blocking(&mut pending)).await
    }

    fn claim_blocking(&self, pending: &mut PendingClaim) -> io::Result<()> {
        if pending.is_released {
            return Err(io::Error::other("the agent is shutting down"));
        }
        if self.is_claimed.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.lock(pending)?;
        let owner = lock(&self.owner);
        if let Some(former) = &self.former {
            // After a crash, the next start finds the rest of the files through this record.
            let former_id = Some(former.files.id.to_string());
            self.replace(FileKind::Owner, &Owner { former_id, ..owner.clone() })?;
            self.take_over(former, former.is_movable_to(&owner))?;
            pending.former_lock = None;
        }
        self.replace(FileKind::Owner, &*owner)?;
        while let Some(&kind) = pending.overridden.last() {
            let copy = saved_file::keep_copy(&self.files.path(kind), "overridden")?;
            stderr::print_message(&format!("the former {kind} are kept in {}", copy.display()));
            pending.overridden.pop();
        }
        self.is_claimed.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn lock(&self, pending: &mut PendingClaim) -> io::Result<()> {
        if pending.lock.is_none() {
            files::create_directory(&self.files.directory, self.is_default)?;
            let lock = FileLock::try_acquire(&self.files.path(FileKind::Lock))?;
            pending.lock = Some(lock.ok_or(io::Error::other("another agent is using it"))?);
        }
        Ok(())
    }

    /// Moves or copies the files of the former name. Writing the owner afterwards syncs the
    /// directory.
    fn take_over(&self, run: &SavedRun, is_move: bool) -> io::Result<()> {
        let former = &run.files;
        // The member has written a state file of its own, unless the disk is full.
        for kind in FileKind::CHANGES.into_iter().chain([FileKind::Outages, FileKind::State]) {
            if former.has(kind) && !self.files.has(kind) {
                let (from, to) = (former.path(kind), self.files.path(kind));
                if is_move { fs::rename(from, to)? } else { files::copy(&from, &to)? }
            }
        }
        if let Some(owner) = run.owner.clone().filter(|_| !is_move) {
            // The next host name must find only the copy, which has the later changes.
            let owner = Owner { follows_host: false, ..owner };
            return files::write(&former.path(FileKind::Owner), &owner);
        }
        for kind in [FileKind::State, FileKind::Owner] {
            remove_if_present(&former.path(kind))?;
        }
        // Windows does not remove a file that is locked, and an empty file does no harm.
        let _ = fs::remove_file(former.path(FileKind::Lock));
        Ok(())
    }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
