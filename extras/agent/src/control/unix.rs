//! Unix sockets.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::Path;

use tokio::net::{UnixListener, UnixSocket};

use super::access::Access;
use super::server::{BACKLOG, Listener};

/// Replaces the socket of an agent that was killed.
pub fn claim(path: &Path) -> io::Result<(Listener, Access)> {
    let listener = match listen(path) {
        Err(error) if error.kind() == ErrorKind::AddrInUse && is_abandoned(path) => {
            remove_socket(path)?;
            listen(path)?
        }
        opened => opened?,
    };
    Ok((Listener::Unix(listener), Access::All))
}

/// False also if this user may not connect.
fn is_abandoned(path: &Path) -> bool {
    UnixStream::connect(path).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

/// No client can connect before its owner is the only one who may.
fn listen(path: &Path) -> io::Result<UnixListener> {
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    socket.listen(BACKLOG)
}

/// Does not remove other files.
fn remove_socket(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path)?.file_type().is_socket() {
        true => fs::remove_file(path),
        false => Err(io::Error::new(ErrorKind::AlreadyExists, "a file that is no socket exists")),
    }
}
