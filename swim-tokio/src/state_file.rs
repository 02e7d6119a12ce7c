//! The state file, a [`Snapshot`] in JSON. `runner/saver.rs` decides when it is written.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{self, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::error::StartError;
use crate::snapshot::Snapshot;
use crate::sync::{NonPoisoningMutex, run_on_thread};

/// How long a leave or a stop waits for the disk.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// A snapshot of a million members takes less than half of this.
const MAX_FILE_LEN: u64 = 256 << 20;

/// A state file, and the snapshot that it should have.
#[derive(Debug)]
pub(crate) struct StateFile {
    /// Absolute, and not a symbolic link, which a rename would replace.
    path: PathBuf,
    /// Whether to use the disk from the calling task. A paused clock would race ahead of a thread.
    is_deterministic: bool,
    latest: NonPoisoningMutex<Arc<Snapshot>>,
    /// What this process has last written. The lock is held during a write, so that an older
    /// snapshot never replaces a newer one.
    written: NonPoisoningMutex<Option<Arc<Snapshot>>>,
}

impl StateFile {
    /// Reads the file, and changes nothing. A first start gets no snapshot.
    pub(crate) async fn open(
        path: PathBuf,
        is_deterministic: bool,
    ) -> Result<(Arc<Self>, Option<Snapshot>), StartError> {
        let given = path.clone();
        let found = run_blocking(is_deterministic, move || read(&given)).await;
        let (path, saved) = found.map_err(|source| StartError::StateFile { path, source })?;
        let (latest, written) = Default::default();
        Ok((Arc::new(Self { path, is_deterministic, latest, written }), saved))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Sets the snapshot for the next [`flush`](Self::flush), and returns whether it has changed.
    pub(crate) fn set(&self, snapshot: Snapshot) -> bool {
        let mut latest = self.latest.lock();
        let has_changed = **latest != snapshot;
        *latest = Arc::new(snapshot);
        has_changed
    }

    pub(crate) fn has_same_peers(&self, snapshot: &Snapshot) -> bool {
        self.latest.lock().has_same_peers(snapshot)
    }

    /// Writes the latest snapshot, unless the file has it already.
    pub(crate) async fn flush(self: Arc<Self>) -> io::Result<()> {
        run_blocking(self.is_deterministic, move || {
            let mut written = self.written.lock();
            let latest = Arc::clone(&self.latest.lock());
            if written.as_ref() != Some(&latest) {
                replace(&self.path, &serde_json::to_vec(&*latest)?)?;
                *written = Some(latest);
            }
            Ok(())
        })
        .await
    }

    /// Like [`flush`](Self::flush), but a disk that hangs does not keep the process from exiting.
    pub(crate) async fn flush_before_exit(self: Arc<Self>) -> io::Result<()> {
        timeout(FINAL_WRITE_TIMEOUT, self.flush()).await?
    }
}

async fn run_blocking<T: Send + 'static>(
    is_deterministic: bool,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    if is_deterministic { work() } else { run_on_thread(work).await }
}

/// Returns the path to write to, and the saved snapshot.
fn read(path: &Path) -> io::Result<(PathBuf, Option<Snapshot>)> {
    let metadata = match fs::metadata(path) {
        // A link without a target may lead to a volume that is not mounted.
        Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {
            return Ok((path::absolute(path)?, None));
        }
        metadata => metadata?,
    };
    // A device such as /dev/null must not be replaced, and a pipe would block.
    if !metadata.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file"));
    }
    let path = fs::canonicalize(path)?;
    if metadata.len() > MAX_FILE_LEN {
        return Err(not_a_snapshot("it is larger than 256 MiB"));
    }
    let text =
        String::from_utf8(fs::read(&path)?).map_err(|_| not_a_snapshot("it is not UTF-8"))?;
    match text.trim_start_matches('\u{feff}').trim() {
        "" => Ok((path, None)),
        text => Ok((path, Some(serde_json::from_str(text).map_err(not_a_snapshot)?))),
    }
}

fn not_a_snapshot(reason: impl Display) -> io::Error {
    let remedy = "restore it, or remove it and give the member a seed";
    io::Error::new(io::ErrorKind::InvalidData, format!("it is not a snapshot ({reason}); {remedy}"))
}

/// Replaces a file atomically, so that a crash leaves either the old or the new contents.
fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    // The suffix is appended, because the files of two members may differ only in their extension.
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    // A crash may have left this file. Creating it anew does not follow a link in its place.
    let _ = fs::remove_file(&temporary);
    let mut file = File::create_new(&temporary)?;
    if let Ok(previous) = fs::metadata(path) {
        // Some file systems have no permissions.
        let _ = file.set_permissions(previous.permissions());
    }
    file.write_all(contents)?;
    file.sync_all()?;
    drop(file);
    fs::rename(&temporary, path)?;
    // Not every system can sync a directory. At worst, a power failure then undoes the rename.
    if let Some(Ok(directory)) = path.parent().map(File::open) {
        let _ = directory.sync_all();
    }
    Ok(())
}
