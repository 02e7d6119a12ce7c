//! The TCP sockets of all programs of this machine. Only Linux shows them.

#[cfg(target_os = "linux")]
pub mod sock_diag;
#[cfg(target_os = "linux")]
pub mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The sockets that listen on each port. Several can, at different addresses.
pub type Sockets = BTreeMap<u16, BTreeSet<u64>>;

/// The addresses of a connection over TCP. Its request has them as an extension.
#[derive(Clone, Copy)]
pub struct Ends {
    pub client: SocketAddr,
    pub server: SocketAddr,
    /// Identifies the accepted socket, because a later connection can have the same addresses.
    #[cfg(target_os = "linux")]
    pub inode: u64,
}

/// One end of a connection.
#[cfg(target_os = "linux")]
#[derive(Debug, PartialEq, Eq)]
pub struct Connected {
    user: u32,
    /// 0 if its program has closed it.
    inode: u64,
    /// The handshake is complete, and neither end has closed or reset the connection.
    is_established: bool,
}

/// Whether the client of an accepted connection is a program of root or of the agent's user.
#[cfg(target_os = "linux")]
pub async fn is_trusted(ends: Ends) -> bool {
    use std::sync::atomic::{AtomicBool, Ordering};

    /// Only a success is remembered, because a failure can be temporary.
    static HAS_SOCK_DIAG: AtomicBool = AtomicBool::new(false);
    /// Any user can cause a lookup, so only one thread at a time reads the tables.
    static TABLE_READER: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

    if HAS_SOCK_DIAG.load(Ordering::Relaxed) || sock_diag::SockDiag::default().listening().is_ok() {
        HAS_SOCK_DIAG.store(true, Ordering::Relaxed);
        // This takes microseconds, so it needs no thread.
        return has_trusted_owner(ends, |local, remote| sock_diag::connected(local, remote).ok());
    }
    let _reader = TABLE_READER.lock().await;
    let lookup = move || Ok(has_trusted_owner(ends, tables::connected));
    swim_tokio::blocking::run(lookup).await.unwrap_or(false)
}

/// The system does not say which user a client has.
#[cfg(not(target_os = "linux"))]
pub async fn is_trusted(_ends: Ends) -> bool {
    false
}

/// `find` looks up a socket by its local and its remote address.
#[cfg(target_os = "linux")]
fn has_trusted_owner(
    ends: Ends,
    find: impl Fn(SocketAddr, SocketAddr) -> Option<Connected>,
) -> bool {
    let [client, server] =
        [ends.client, ends.server].map(|it| (it.ip().to_canonical(), it.port()).into());
    let Some(socket) = find(client, server) else { return false };
    // Linux shows a closed socket as one of root. Any user can send a request and close at once.
    if socket.inode == 0 || !socket.is_established {
        return false;
    }
    if ![0, nix::unistd::geteuid().as_raw()].contains(&socket.user) {
        return false;
    }
    // After a reset, a program of root can get the same port. If the accepted socket is still
    // established after the lookup above, no other connection can have had its addresses.
    find(server, client).is_some_and(|own| own.inode == ends.inode && own.is_established)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Read;
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use socket2::{Domain, Socket, Type};

    use super::*;

    fn accept(listener: &TcpListener) -> (TcpStream, Ends) {
        let (stream, client) = listener.accept().unwrap();
        let inode = nix::sys::stat::fstat(&stream).unwrap().st_ino as _;
        (stream, Ends { client, server: listener.local_addr().unwrap(), inode })
    }

    #[tokio::test]
    async fn a_client_is_trusted_only_while_its_program_has_the_socket() {
        for (bind, host) in
            [("127.0.0.1:0", "127.0.0.1"), ("127.0.0.1:0", "::ffff:127.0.0.1"), ("[::1]:0", "::1")]
        {
            let listener = TcpListener::bind(bind).expect("this test needs IPv6");
            let server = listener.local_addr().unwrap();
            let stream = TcpStream::connect((host, server.port())).unwrap();
            let (mut accepted, ends) = accept(&listener);
            assert!(is_trusted(ends).await, "{host}");
            assert!(has_trusted_owner(ends, tables::connected), "{host}");
            let listed = tables::connected(ends.client, server).unwrap();
            // Sandboxes such as gVisor do not answer.
            if sock_diag::SockDiag::default().listening().is_ok() {
                assert_eq!(sock_diag::connected(ends.client, server).unwrap(), listed, "{host}");
            }
            // The socket that listens is no client.
            let listening = Ends { client: server, server: (server.ip(), 1).into(), ..ends };
            assert!(!is_trusted(listening).await, "{host}");
            drop(stream);
            // A child of another test has the socket until it runs its program.
            assert_eq!(accepted.read(&mut [0]).unwrap(), 0);
            assert!(!is_trusted(ends).await, "{host}");
        }
    }

    #[tokio::test]
    async fn a_reset_connection_is_not_trusted_when_its_port_is_reused() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let connect_from = |address: SocketAddr| {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            socket.set_reuse_address(true).unwrap();
            socket.set_linger(Some(Duration::ZERO)).unwrap();
            socket.bind(&address.into()).unwrap();
            socket.connect(&server.into()).unwrap();
            socket
        };
        // No other test uses this address, so none can take the port.
        let attacker = connect_from("127.0.77.1:0".parse().unwrap());
        let (mut reset, reset_ends) = accept(&listener);
        drop(attacker);
        assert!(reset.read(&mut [0]).is_err());

        let _reader = connect_from(reset_ends.client);
        let (_accepted, ends) = accept(&listener);
        assert!(is_trusted(ends).await);
        assert!(!is_trusted(reset_ends).await);
        assert!(!has_trusted_owner(reset_ends, tables::connected));
    }
}
