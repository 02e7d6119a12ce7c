//! Reads TCP sockets from `/proc/net/tcp`, as a fallback for kernels that do not support
//! [`sock_diag`]. Each call takes milliseconds, because it reads the whole connection table.
//!
//! [`sock_diag`]: super::sock_diag

use std::io;
use std::net::{IpAddr, SocketAddr};

use procfs::ProcError;
use procfs::net::{TcpNetEntry, TcpState};

use super::{ListeningSockets, TcpSocketStatus};

/// Returns the listening TCP sockets.
///
/// # Errors
///
/// Returns an error if a socket table cannot be read. A missing IPv6 table is not an error.
pub fn listening_sockets() -> io::Result<ListeningSockets> {
    let mut sockets = ListeningSockets::new();
    for entry in read_tables().map_err(io::Error::other)? {
        if entry.state == TcpState::Listen {
            sockets.entry(entry.local_address.port()).or_default().insert(entry.inode);
        }
    }
    Ok(sockets)
}

/// Looks up the socket that is bound to `local` and connected to `remote`.
pub fn find_connected_socket(local: SocketAddr, remote: SocketAddr) -> Option<TcpSocketStatus> {
    let ends = [local, remote].map(canonical);
    let entry = read_tables()
        .ok()?
        .into_iter()
        .find(|entry| [entry.local_address, entry.remote_address].map(canonical) == ends)?;
    let is_established = entry.state == TcpState::Established;
    Some(TcpSocketStatus { uid: entry.uid, inode: entry.inode, is_established })
}

/// Unmaps IPv4-mapped addresses, because Java uses IPv6 sockets to connect to IPv4 addresses.
fn canonical(address: SocketAddr) -> (IpAddr, u16) {
    (address.ip().to_canonical(), address.port())
}

fn read_tables() -> Result<Vec<TcpNetEntry>, ProcError> {
    let mut entries = procfs::net::tcp()?;
    match procfs::net::tcp6() {
        Ok(more) => entries.extend(more),
        // The kernel has no IPv6 support.
        Err(ProcError::NotFound(_)) => {}
        Err(error) => return Err(error),
    }
    Ok(entries)
}
