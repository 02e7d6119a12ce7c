//! The file in which a voter persists its votes, and the lock that prevents a second process from
//! using it.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use swim_protocol::NodeId;

use crate::disk::private_file;
use crate::options::StartError;

/// The maximum size of a voter file. It leaves ample space for the largest membership view. A
/// larger file is treated as corrupt.
const MAX_FILE_LEN: u64 = 1 << 20;

#[cfg(unix)]
type FileLock = nix::fcntl::Flock<File>;
#[cfg(not(unix))]
type FileLock = File;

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
        let lock = try_lock(&directory.join(format!("{id}.views.lock"))).map_err(unusable)?;
        let lock =
            lock.ok_or_else(|| StartError::DataDirLocked { directory: directory.to_owned() })?;
        let path = directory.join(format!("{id}.views"));
        match read(&path) {
            Ok(content) => Ok((Self { path, _lock: lock }, content)),
            Err(source) => Err(StartError::VoterFile { path, source }),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces the contents atomically and durably. Blocks the thread.
    pub(super) fn save(&self, content: &[u8]) -> io::Result<()> {
        private_file::replace(&self.path, content)
    }
}

/// Tries to take an exclusive file lock. Returns `None` if another process holds the lock.
#[cfg(unix)]
fn try_lock(path: &Path) -> io::Result<Option<FileLock>> {
    use std::os::unix::fs::OpenOptionsExt;

    use nix::errno::Errno;
    use nix::fcntl::FlockArg;

    let mut options = OpenOptions::new();
    options.write(true).create(true).mode(0o600);
    options.custom_flags(nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK);
    match FileLock::lock(options.open(path)?, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => Ok(Some(lock)),
        Err((_, Errno::EWOULDBLOCK)) => Ok(None),
        Err((_, errno)) => Err(errno.into()),
    }
}

#[cfg(windows)]
fn try_lock(path: &Path) -> io::Result<Option<FileLock>> {
    use std::os::windows::fs::OpenOptionsExt;

    const ERROR_SHARING_VIOLATION: i32 = 32;
    match OpenOptions::new().write(true).create(true).truncate(false).share_mode(0).open(path) {
        Err(error) if error.raw_os_error() == Some(ERROR_SHARING_VIOLATION) => Ok(None),
        opened => opened.map(Some),
    }
}

fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match private_file::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let mut content = Vec::new();
    file.take(MAX_FILE_LEN).read_to_end(&mut content)?;
    // The previous process may have been killed between renaming the file and syncing the
    // directory. This process treats the contents as durable, so a power failure must not bring
    // back the older file.
    private_file::sync_parent_directory(path)?;
    Ok(Some(content))
}
