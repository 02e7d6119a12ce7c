//! The files that one member has in a data directory, which are named `ID.KIND`.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use serde::Serialize;
use serde::de::DeserializeOwned;
use swim_cluster::error::ReadError;
use swim_cluster::file_lock::FileLock;
use swim_cluster::private_file;
use swim_cluster::saved_file::{self, MAX_JSON_LEN};
use swim_tokio::NodeId;

use crate::cli_error::CliError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Tags,
    Entries,
    Services,
    Maintenance,
    Reports,
    /// The seeds of `swim join`.
    Seeds,
    /// The services of dead members.
    Outages,
    /// The [`Owner`](super::owner::Owner).
    Owner,
    /// An empty file that the running agent locks.
    Lock,
    /// The peers and the epoch, which `swim-cluster` writes.
    State,
    /// The votes, which `swim-cluster` writes.
    Votes,
}

impl FileKind {
    /// The files with changes that the agent has confirmed to a client.
    pub const CHANGES: [Self; 6] =
        [Self::Tags, Self::Entries, Self::Services, Self::Maintenance, Self::Reports, Self::Seeds];
}

/// Prints the file's extension.
impl fmt::Display for FileKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tags => "tags",
            Self::Entries => "entries",
            Self::Services => "services",
            Self::Maintenance => "pauses",
            Self::Reports => "reports",
            Self::Seeds => "seeds",
            Self::Outages => "outages",
            Self::Owner => "owner",
            Self::Lock => "lock",
            Self::State => "state",
            Self::Votes => "views",
        })
    }
}

#[derive(Clone, Debug)]
pub struct MemberFiles {
    pub directory: PathBuf,
    pub id: NodeId,
}

/// The result of [`MemberFiles::try_lock`].
pub enum LockState {
    /// No agent uses the files. There is no lock if its file is missing or read-only.
    Free(Option<FileLock>),
    InUse,
}

impl MemberFiles {
    /// Returns the members that have files in `directory`.
    pub fn list(directory: &Path) -> Vec<Self> {
        let files = fs::read_dir(directory).into_iter().flatten().flatten();
        let ids = files.filter_map(|file| parse_id(file.path().file_stem()?.to_str()?));
        let ids: BTreeSet<_> = ids.collect();
        ids.into_iter().map(|id| Self { directory: directory.to_owned(), id }).collect()
    }

    pub fn path(&self, kind: FileKind) -> PathBuf {
        self.directory.join(format!("{}.{kind}", self.id))
    }

    /// Returns the end of the files' path, which does not depend on where the home directory is.
    pub fn location(&self) -> String {
        format!("{}/{}", self.directory.file_name().unwrap_or_default().display(), self.id)
    }

    pub fn has(&self, kind: FileKind) -> bool {
        self.path(kind).symlink_metadata().is_ok()
    }

    pub fn has_changes(&self) -> bool {
        FileKind::CHANGES.into_iter().any(|kind| self.has(kind))
    }

    /// Locks the files, without creating anything.
    pub fn try_lock(&self) -> LockState {
        if !self.has(FileKind::Lock) {
            return LockState::Free(None);
        }
        match FileLock::try_acquire(&self.path(FileKind::Lock)) {
            Ok(None) => LockState::InUse,
            // Claiming the directory reports the error.
            acquired => LockState::Free(acquired.ok().flatten()),
        }
    }

    /// Finds out whether files can be created, and leaves none behind.
    pub fn try_write(&self) -> io::Result<()> {
        let path = self.path(FileKind::Owner).with_extension("owner.new");
        // A crash may have left this temporary file.
        let _ = fs::remove_file(&path);
        private_file::create(&path)?;
        fs::remove_file(path)
    }

    pub fn is_in_use(&self) -> bool {
        matches!(self.try_lock(), LockState::InUse)
    }
}

/// Prints a pattern for all of the files.
impl fmt::Display for MemberFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.*", self.directory.join(self.id.to_string()).display())
    }
}

pub fn parse_id(text: &str) -> Option<NodeId> {
    u64::from_str_radix(text, 16).ok().map(NodeId::new)
}

/// Returns the contents of a file, or `None` if it does not exist.
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, CliError> {
    match saved_file::read_json(path) {
        // Nothing is saved below a regular file. The first write reports it.
        Err(ReadError::Io(error)) if error.kind() == io::ErrorKind::NotADirectory => Ok(None),
        read => read
            .map_err(|error| CliError::Runtime(format!("cannot use {}: {error}", path.display()))),
    }
}

pub fn write(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let text = serde_json::to_string_pretty(value)? + "\n";
    if text.len() as u64 > MAX_JSON_LEN {
        // The next start would refuse the file.
        return Err(io::Error::other(format!("the file would exceed {MAX_JSON_LEN} bytes")));
    }
    private_file::replace(path, text)
}

/// Copies a file atomically and durably.
pub fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let mut contents = Vec::new();
    private_file::open(from)?.read_to_end(&mut contents)?;
    private_file::replace(to, contents)
}

/// Creates a data directory. The default one is never put into the home of another user, as with
/// `sudo -E`, because that user's own agents could then not read it.
pub fn create_directory(path: &Path, is_default: bool) -> io::Result<()> {
    if is_default && belongs_to_another_user(path) {
        return Err(io::Error::other("it belongs to another user"));
    }
    private_file::create_directory(path)
}

#[cfg(unix)]
pub fn belongs_to_another_user(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;

    const ROOT: u32 = 0;
    let nearest = path.ancestors().find_map(|path| path.metadata().ok());
    nearest.is_some_and(|it| ![ROOT, nix::unistd::geteuid().as_raw()].contains(&it.uid()))
}

#[cfg(not(unix))]
pub fn belongs_to_another_user(_path: &Path) -> bool {
    false
}
