//! The file in which a voter keeps its votes, and the lock that keeps a second process out.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use swim_protocol::NodeId;

use super::private_file;
use crate::options::BindError;

/// Several times the length of the largest view. A longer file counts as damaged.
const MAX_LEN: u64 = 1 << 20;

#[cfg(unix)]
type FileLock = nix::fcntl::Flock<File>;
#[cfg(not(unix))]
type FileLock = File;

/// Exclusive access to the saved votes of one member.
#[derive(Debug)]
pub(crate) struct VoterFile {
    path: PathBuf,
    /// Two processes with one file would be the same voter, and could vote for different views.
    _lock: FileLock,
}

impl VoterFile {
    /// Locks the file of `id`, and returns it with its content if it exists. Blocks.
    pub(crate) fn open(directory: &Path, id: NodeId) -> Result<(Self, Option<Vec<u8>>), BindError> {
        let unusable = |source| BindError::Data { directory: directory.to_owned(), source };
        private_file::create_directory(directory).map_err(unusable)?;
        // The file itself cannot carry the lock, because each save replaces it.
        let lock = try_lock(&directory.join(format!("{id}.views.lock"))).map_err(unusable)?;
        let lock = lock.ok_or_else(|| BindError::DataLocked { directory: directory.to_owned() })?;
        let path = directory.join(format!("{id}.views"));
        match read(&path) {
            Ok(content) => Ok((Self { path, _lock: lock }, content)),
            Err(source) => Err(BindError::VoterFile { path, source }),
        }
    }

    /// Replaces the content atomically and durably. Blocks.
    pub(crate) fn save(&self, content: &[u8]) -> io::Result<()> {
        private_file::replace(&self.path, content)
    }
}

/// `None` if another process holds the lock.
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
    file.take(MAX_LEN).read_to_end(&mut content)?;
    // The previous process may have been killed between its rename and its sync. This one treats
    // the content as durable, so a power failure must not bring the older file back.
    private_file::sync_directory(path)?;
    Ok(Some(content))
}
