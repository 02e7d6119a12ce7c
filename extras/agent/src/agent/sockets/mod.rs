//! The TCP sockets of all programs of this machine. Only Linux shows them.

#[cfg(target_os = "linux")]
pub mod sock_diag;
#[cfg(target_os = "linux")]
pub mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The sockets that listen on each port. Several can, at different addresses.
pub type Sockets = BTreeMap<u16, BTreeSet<u64>>;

/// One end of a connection.
#[cfg(target_os = "linux")]
#[derive(Debug, PartialEq, Eq)]
pub struct Connected {
    user: u32,
    /// 0 if its program has closed it.
    inode: u64,
}

/// Whether this client of `server` is a program of root or of the user of the agent. It can take
/// milliseconds.
#[cfg(target_os = "linux")]
pub fn is_trusted(client: SocketAddr, server: SocketAddr) -> bool {
    let [client, server] = [client, server].map(|it| (it.ip().to_canonical(), it.port()).into());
    let socket = sock_diag::connected(client, server).ok();
    let Some(socket) = socket.or_else(|| tables::connected(client, server)) else { return false };
    // Linux shows a closed socket as one of root. Any user can send a request and close at once.
    socket.inode != 0 && [0, nix::unistd::geteuid().as_raw()].contains(&socket.user)
}

/// The system does not say which user a client has.
#[cfg(not(target_os = "linux"))]
pub fn is_trusted(_client: SocketAddr, _server: SocketAddr) -> bool {
    false
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_client_is_trusted_only_while_its_program_has_the_socket() {
        for (bind, host) in
            [("127.0.0.1:0", "127.0.0.1"), ("127.0.0.1:0", "::ffff:127.0.0.1"), ("[::1]:0", "::1")]
        {
            let listener = TcpListener::bind(bind).expect("this test needs IPv6");
            let server = listener.local_addr().unwrap();
            let stream = TcpStream::connect((host, server.port())).unwrap();
            let (_accepted, client) = listener.accept().unwrap();
            assert!(is_trusted(client, server), "{host}");
            let listed = tables::connected(client, server).unwrap();
            // Sandboxes such as gVisor do not answer.
            if sock_diag::SockDiag::default().listening().is_ok() {
                assert_eq!(sock_diag::connected(client, server).unwrap(), listed, "{host}");
            }
            // The socket that listens is no client.
            assert!(!is_trusted(server, (server.ip(), 1).into()), "{host}");
            drop(stream);
            // A child of another test has the socket until it runs its program.
            let is_refused = (0..1_000).any(|_| {
                std::thread::sleep(std::time::Duration::from_millis(5));
                !is_trusted(client, server)
            });
            assert!(is_refused, "{host}");
        }
    }
}
