//! The Unix socket listener of the control interface.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::Path;

use tokio::net::{UnixListener, UnixSocket};

use super::authorization::AccessPolicy;
use super::http_server::{BACKLOG, Listener};

/// Binds a Unix socket at `path`, replacing a stale socket left by an agent that was killed.
pub fn bind(path: &Path) -> io::Result<(Listener, AccessPolicy)> {
    let listener = match listen_owner_only(path) {
        Err(error) if error.kind() == ErrorKind::AddrInUse && is_stale_socket(path) => {
            remove_socket(path)?;
            listen_owner_only(path)?
        }
        opened => opened?,
    };
    Ok((Listener::Unix(listener), AccessPolicy::All))
}

/// Returns `true` if no process is listening on the socket. Returns `false` if this user is not
/// permitted to connect.
fn is_stale_socket(path: &Path) -> bool {
    UnixStream::connect(path).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

/// Binds the socket and restricts it to its owner before listening, so that no other user can
/// connect in between.
fn listen_owner_only(path: &Path) -> io::Result<UnixListener> {
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    socket.listen(BACKLOG)
}

/// Removes `path` if it is a socket, and fails for any other kind of file.
fn remove_socket(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path)?.file_type().is_socket() {
        true => fs::remove_file(path),
        false => Err(io::Error::new(ErrorKind::AlreadyExists, "the file is not a socket")),
    }
}
