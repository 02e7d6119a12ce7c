//! The directories in which agents create their control sockets.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

#[cfg(unix)]
pub use unix::{candidate_directories, create_and_lock, is_trusted};
#[cfg(not(unix))]
pub use windows::{candidate_directories, create_and_lock, is_trusted};

#[cfg(unix)]
mod unix {
    use std::fs::{DirBuilder, File};
    use std::io::ErrorKind;
    use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};

    use nix::fcntl::{Flock, FlockArg};
    use nix::unistd::geteuid;

    use super::*;

    /// The socket directory of agents that run as system services. The other directories are per
    /// user.
    const SYSTEM_DIRECTORY: &str = "/run/swim";

    /// Returns the candidate socket directories, in the order in which an agent tries them.
    pub fn candidate_directories() -> Vec<PathBuf> {
        let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
        let runtime = runtime.filter(|path| path.is_absolute()).map(|path| path.join("swim"));
        let temporary = std::env::temp_dir().join(format!("swim-{}", geteuid().as_raw()));
        runtime.into_iter().chain([SYSTEM_DIRECTORY.into(), temporary]).collect()
    }

    /// Returns whether a client can trust the sockets in `directory`.
    pub fn is_trusted(directory: &Path) -> bool {
        directory == Path::new(SYSTEM_DIRECTORY) || ensure_private(directory).is_ok()
    }

    /// Creates the socket directory if it is missing, and takes an exclusive lock on a file in it.
    ///
    /// The lock prevents one agent from replacing a socket that another agent is about to open.
    /// Other users cannot open the lock file, so they cannot block an agent by holding the lock.
    pub fn create_and_lock(directory: &Path) -> io::Result<Flock<File>> {
        match DirBuilder::new().mode(0o700).create(directory) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => ensure_private(directory)?,
        }
        let mut options = File::options();
        let options = options.write(true).create(true).truncate(false).mode(0o600);
        let lock = Flock::lock(options.open(directory.join("lock"))?, FlockArg::LockExclusive);
        lock.map_err(|(_, error)| error.into())
    }

    /// Checks that the current user owns `directory` and that other users cannot write to it.
    /// Otherwise, another user could plant a socket there and impersonate an agent.
    fn ensure_private(directory: &Path) -> io::Result<()> {
        let metadata = fs::symlink_metadata(directory)?;
        match metadata.is_dir()
            && metadata.uid() == geteuid().as_raw()
            && metadata.mode() & 0o022 == 0
        {
            true => Ok(()),
            false => Err(io::Error::new(
                ErrorKind::PermissionDenied,
                "the directory belongs to another user, or is writable by other users",
            )),
        }
    }

    #[cfg(test)]
    mod tests {
        use std::os::unix::fs::PermissionsExt;

        use super::*;

        /// Any user can open and lock a world-readable directory.
        #[test]
        fn locking_the_directory_itself_does_not_block_an_agent() {
            let directory = std::env::temp_dir().join(format!("swim-lock-{}", std::process::id()));
            drop(create_and_lock(&directory).unwrap());
            let lock = Flock::lock(File::open(&directory).unwrap(), FlockArg::LockExclusive);
            let agent_lock = create_and_lock(&directory).unwrap();
            assert_eq!(agent_lock.metadata().unwrap().permissions().mode() & 0o777, 0o600);
            drop((lock, agent_lock));
            fs::remove_dir_all(directory).unwrap();
        }
    }
}

#[cfg(not(unix))]
mod windows {
    use super::*;

    /// Returns the socket directory, which is in the user's profile and not readable by other
    /// users.
    pub fn candidate_directories() -> Vec<PathBuf> {
        let local = std::env::var_os("LOCALAPPDATA").map(PathBuf::from);
        vec![local.unwrap_or_else(std::env::temp_dir).join("swim")]
    }

    /// Always returns `true`, because Windows protects the user's profile directory.
    pub fn is_trusted(_: &Path) -> bool {
        true
    }

    /// Creates the socket directory if it is missing.
    pub fn create_and_lock(directory: &Path) -> io::Result<()> {
        fs::create_dir_all(directory)
    }
}
