//! A [`Snapshot`] in a JSON file.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{self, Path, PathBuf};

use swim_protocol::{Address, Snapshot};

/// A snapshot of a million members takes less than half of this.
const MAX_FILE_LEN: u64 = 256 << 20;

/// The file in which a node keeps its [`Snapshot`], in the format of `swim-tokio`'s state file.
///
/// Open it once the socket is bound, because the previous process writes it until then. Pass the
/// snapshot to `Builder::restore`, and save a new one at the start and after members have changed.
/// The methods block, so a loop with a slow disk should save on another thread.
#[derive(Debug)]
pub struct StateFile(PathBuf);

impl StateFile {
    /// Reads the file, and changes nothing. A missing or empty file means a first start, and has
    /// no snapshot.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, or with `InvalidData` if it is not a snapshot.
    pub fn open<A: Address>(path: impl AsRef<Path>) -> io::Result<(Self, Option<Snapshot<A>>)> {
        let path = path.as_ref();
        let metadata = match fs::metadata(path) {
            // A link without a target may lead to a volume that is not mounted.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {
                return Ok((Self(path::absolute(path)?), None));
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
            "" => Ok((Self(path), None)),
            text => Ok((Self(path), Some(serde_json::from_str(text).map_err(not_a_snapshot)?))),
        }
    }

    /// Returns the path, which is absolute and not a symbolic link.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Replaces the file atomically, by way of `PATH.new`.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written. It then keeps its contents.
    pub fn save<A: Address>(&self, snapshot: &Snapshot<A>) -> io::Result<()> {
        replace(&self.0, &serde_json::to_vec(snapshot)?)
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
