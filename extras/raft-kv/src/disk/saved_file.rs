//! What all saved files have in common: their owner, their version and their errors.
//!
//! Version 1 of each file has no header. A later version must start with a line such as
//! `raft-kv 2`, so that an earlier release can tell it from a damaged file.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use serde::de::DeserializeOwned;
use swim_cluster::private_file;

pub const RESTORE: &str = "restore the directory, or start with an empty one at a new address";

/// Opens a file of this user for reading. Returns `None` if it does not exist.
pub fn open_file(path: &Path) -> io::Result<Option<File>> {
    match private_file::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            Err(file_error(path, "permission denied; run as its owner, or use chown"))
        }
        opened => opened.map(Some).map_err(|error| file_error(path, error)),
    }
}

pub fn read_file(path: &Path, max_len: u64) -> io::Result<Option<Vec<u8>>> {
    let Some(file) = open_file(path)? else { return Ok(None) };
    if file.metadata()?.len() > max_len {
        return Err(file_error(path, format!("it is larger than {max_len} bytes; {RESTORE}")));
    }
    let mut bytes = Vec::new();
    file.take(max_len).read_to_end(&mut bytes).map_err(|error| file_error(path, error))?;
    Ok(Some(bytes))
}

/// Parses JSON that starts in this line of its file. An error does not quote the stored values.
pub fn parse<T: DeserializeOwned>(bytes: &[u8], line: u64) -> Result<T, String> {
    check_version(bytes)?;
    serde_json::from_slice(bytes).map_err(|_| format!("line {line} is damaged; {RESTORE}"))
}

pub fn check_version(bytes: &[u8]) -> Result<(), String> {
    let header = bytes.strip_prefix(b"raft-kv ").and_then(|it| it.split(|&it| it == b'\n').next());
    match header.and_then(|version| str::from_utf8(version).ok()?.parse::<u32>().ok()) {
        Some(version) => Err(format!("it has format version {version}; run a later release")),
        None => Ok(()),
    }
}

#[cfg(unix)]
pub fn make_private(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let Some(file) = open_file(path)? else { return Ok(()) };
    if file.metadata()?.permissions().mode() & 0o077 == 0 {
        return Ok(());
    }
    file.set_permissions(std::fs::Permissions::from_mode(0o600)).map_err(|it| file_error(path, it))
}

/// Other systems take a file's permissions from its directory.
#[cfg(not(unix))]
pub fn make_private(_: &Path) -> io::Result<()> {
    Ok(())
}

pub fn file_error(path: &Path, reason: impl Display) -> io::Error {
    io::Error::other(format!("cannot use {}: {reason}", path.display()))
}
