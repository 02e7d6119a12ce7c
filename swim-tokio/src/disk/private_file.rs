//! Files that only their owner may read.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

/// Creates a file that only its owner may read, and opens it for writing.
///
/// # Errors
///
/// The file exists, or cannot be created.
pub fn create(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// Opens a file that [`replace`] has written, for reading.
///
/// # Errors
///
/// There is no such file, or it cannot be opened. The kind of the error is `InvalidData` if it is
/// no file of this user or of root: where other users can write, they could put their own there.
pub fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true);
    // Without this, a pipe in the place of the file would stop the process.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::custom_flags(
        &mut options,
        nix::libc::O_NONBLOCK | nix::libc::O_NOFOLLOW,
    );
    let file = options.open(path);
    #[cfg(unix)]
    if file.as_ref().is_err_and(|error| error.raw_os_error() == Some(nix::libc::ELOOP)) {
        return Err(refused("it is a symbolic link".to_owned()));
    }
    let file = file?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(refused("it is no regular file".to_owned()));
    }
    #[cfg(unix)]
    refuse_foreign(
        std::os::unix::fs::MetadataExt::uid(&metadata),
        nix::unistd::geteuid().as_raw(),
    )?;
    Ok(file)
}

/// Whether the process of `user` can use a file of `owner`.
#[cfg(unix)]
fn refuse_foreign(owner: u32, user: u32) -> io::Result<()> {
    const ROOT: u32 = 0;
    if [user, ROOT].contains(&owner) {
        return Ok(());
    }
    Err(refused(format!(
        "it belongs to the user {owner}, and this process runs as the user {user}; if you trust \
         the file, change its owner with chown"
    )))
}

fn refused(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// Creates a directory and those above it, as far as they are missing. Other users can neither read
/// nor write them.
///
/// # Errors
///
/// A directory cannot be created.
pub fn create_directory(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)
}

/// Replaces a file, or creates it. After a crash or a power failure, it has either the old content
/// or the new one.
///
/// # Errors
///
/// The file cannot be written. The old one is unchanged, unless only its directory cannot be
/// synced.
pub fn replace(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    let mut fresh = path.as_os_str().to_owned();
    fresh.push(".new");
    let fresh = Path::new(&fresh);
    let replaced = write_synced(fresh, content.as_ref())
        .and_then(|()| fs::rename(fresh, path))
        .and_then(|()| sync_directory(path));
    if replaced.is_err() {
        // A partial file would occupy space on a full disk.
        let _ = fs::remove_file(fresh);
    }
    replaced
}

fn write_synced(path: &Path, content: &[u8]) -> io::Result<()> {
    // Left by a killed process, or a link to another file.
    let _ = fs::remove_file(path);
    let mut file = create(path)?;
    file.write_all(content)?;
    file.sync_all()
}

/// Makes the new name survive a power failure.
#[cfg(unix)]
pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|path| !path.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

/// Other systems cannot open a directory.
#[cfg(not(unix))]
pub(super) fn sync_directory(_path: &Path) -> io::Result<()> {
    Ok(())
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use nix::sys::stat::Mode;
    use nix::unistd::mkfifo;

    use super::*;

    #[test]
    fn a_file_of_another_user_is_refused() {
        for (owner, user, is_used) in
            [(1000, 1000, true), (0, 1000, true), (0, 0, true), (65534, 0, false), (7, 8, false)]
        {
            assert_eq!(refuse_foreign(owner, user).is_ok(), is_used, "{owner} {user}");
        }
    }

    #[test]
    fn only_regular_files_in_private_directories_are_used() {
        let parent = std::env::temp_dir().join(format!("swim-private-{}", std::process::id()));
        let directory = parent.join("data");
        create_directory(&directory).unwrap();
        for path in [&parent, &directory] {
            assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o700);
        }
        let [file, link, pipe] = ["file", "link", "pipe"].map(|name| directory.join(name));
        replace(&file, "text").unwrap();
        symlink(&file, &link).unwrap();
        mkfifo(&pipe, Mode::S_IRWXU).unwrap();
        assert_eq!(io::read_to_string(open(&file).unwrap()).unwrap(), "text");
        for path in [&link, &pipe, &directory] {
            assert_eq!(open(path).unwrap_err().kind(), io::ErrorKind::InvalidData, "{path:?}");
        }
        // Only root can do this.
        if chown(&file, Some(65_534), None).is_ok() {
            let error = open(&file).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            assert!(error.to_string().contains("belongs to the user 65534"), "{error}");
        }
        fs::remove_dir_all(parent).unwrap();
    }
}
