//! The directories with the sockets of agents.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

#[cfg(unix)]
pub use unix::{directories, is_trusted, prepare};
#[cfg(not(unix))]
pub use windows::{directories, is_trusted, prepare};

#[cfg(unix)]
mod unix {
    use std::fs::{DirBuilder, File};
    use std::io::ErrorKind;
    use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};

    use nix::fcntl::{Flock, FlockArg};
    use nix::unistd::geteuid;

    use super::*;

    /// The directory of services. All others belong to one user.
    const SYSTEM_DIRECTORY: &str = "/run/swim";

    /// In the order in which an agent tries them.
    pub fn directories() -> Vec<PathBuf> {
        let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
        let runtime = runtime.filter(|path| path.is_absolute()).map(|path| path.join("swim"));
        let temporary = std::env::temp_dir().join(format!("swim-{}", geteuid().as_raw()));
        runtime.into_iter().chain([SYSTEM_DIRECTORY.into(), temporary]).collect()
    }

    /// Whether a client can use what is in this directory.
    pub fn is_trusted(directory: &Path) -> bool {
        directory == Path::new(SYSTEM_DIRECTORY) || is_private(directory).is_ok()
    }

    /// Creates the directory, if it is missing, and locks a file in it. Otherwise an agent could
    /// replace the socket that another one is about to open. Other users cannot open the file, so
    /// they cannot hold the lock.
    pub fn prepare(directory: &Path) -> io::Result<Flock<File>> {
        match DirBuilder::new().mode(0o700).create(directory) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => is_private(directory)?,
        }
        let mut options = File::options();
        let options = options.write(true).create(true).truncate(false).mode(0o600);
        let lock = Flock::lock(options.open(directory.join("lock"))?, FlockArg::LockExclusive);
        lock.map_err(|(_, error)| error.into())
    }

    /// Other users could put their own socket into a directory that they may write.
    fn is_private(directory: &Path) -> io::Result<()> {
        let found = fs::symlink_metadata(directory)?;
        match found.is_dir() && found.uid() == geteuid().as_raw() && found.mode() & 0o022 == 0 {
            true => Ok(()),
            false => Err(io::Error::new(
                ErrorKind::PermissionDenied,
                "it belongs to another user, or others may write there",
            )),
        }
    }

    #[cfg(test)]
    mod tests {
        use std::os::unix::fs::PermissionsExt;

        use super::*;

        /// Any user can open a directory that all may read, and lock it.
        #[test]
        fn a_lock_of_the_directory_stops_no_agent() {
            let directory = std::env::temp_dir().join(format!("swim-lock-{}", std::process::id()));
            drop(prepare(&directory).unwrap());
            let lock = Flock::lock(File::open(&directory).unwrap(), FlockArg::LockExclusive);
            let own = prepare(&directory).unwrap();
            assert_eq!(own.metadata().unwrap().permissions().mode() & 0o777, 0o600);
            drop((lock, own));
            fs::remove_dir_all(directory).unwrap();
        }
    }
}

#[cfg(not(unix))]
mod windows {
    use super::*;

    /// In the profile of the user, which others cannot read.
    pub fn directories() -> Vec<PathBuf> {
        let local = std::env::var_os("LOCALAPPDATA").map(PathBuf::from);
        vec![local.unwrap_or_else(std::env::temp_dir).join("swim")]
    }

    /// The system protects the directory.
    pub fn is_trusted(_: &Path) -> bool {
        true
    }

    /// Creates the directory, if it is missing.
    pub fn prepare(directory: &Path) -> io::Result<()> {
        fs::create_dir_all(directory)
    }
}
