//! Inspects the TCP sockets of all processes on this machine. This is supported only on Linux.

#[cfg(target_os = "linux")]
pub mod proc_net_tcp;
#[cfg(target_os = "linux")]
pub mod sock_diag;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The inodes of the listening sockets on each port. Several sockets can listen on one port at
/// different addresses.
pub type ListeningSockets = BTreeMap<u16, BTreeSet<u64>>;

/// Identifies an accepted TCP connection. It is attached to each HTTP request as an extension.
#[derive(Clone, Copy)]
pub struct ConnectionIdentity {
    pub client: SocketAddr,
    pub server: SocketAddr,
    /// The inode of the accepted socket, which distinguishes it from a later connection with the
    /// same addresses.
    #[cfg(target_os = "linux")]
    pub inode: u64,
}

/// The owner and state of the socket at one end of a TCP connection.
#[cfg(target_os = "linux")]
#[derive(Debug, PartialEq, Eq)]
pub struct TcpSocketStatus {
    uid: u32,
    /// The socket's inode, or 0 if its process has closed the socket.
    inode: u64,
    /// Whether the handshake is complete and neither end has closed or reset the connection.
    is_established: bool,
}

/// Returns `true` if the client of an accepted connection is a local process running as root or as
/// the agent's user.
#[cfg(target_os = "linux")]
pub async fn is_trusted_client(connection: ConnectionIdentity) -> bool {
    use std::sync::atomic::{AtomicBool, Ordering};

    /// Whether `sock_diag` is available. Only success is cached, because a failure can be
    /// temporary.
    static HAS_SOCK_DIAG: AtomicBool = AtomicBool::new(false);
    /// Allows only one thread at a time to read `/proc/net/tcp`, because any user can trigger a
    /// lookup.
    static TABLE_READER: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

    if HAS_SOCK_DIAG.load(Ordering::Relaxed)
        || sock_diag::SockDiag::default().listening_sockets().is_ok()
    {
        HAS_SOCK_DIAG.store(true, Ordering::Relaxed);
        // A `sock_diag` lookup takes microseconds, so it does not need a blocking thread.
        return is_owned_by_root_or_agent_user(connection, |local, remote| {
            sock_diag::find_connected_socket(local, remote).ok()
        });
    }
    let _reader = TABLE_READER.lock().await;
    let lookup =
        move || Ok(is_owned_by_root_or_agent_user(connection, proc_net_tcp::find_connected_socket));
    swim_tokio::unstable::run_on_thread(lookup).await.unwrap_or(false)
}

/// Always returns `false`, because this OS does not report which user owns a client's socket.
#[cfg(not(target_os = "linux"))]
pub async fn is_trusted_client(_connection: ConnectionIdentity) -> bool {
    false
}

/// Returns `true` if root or the agent's user owns the client's socket. `find` looks up a socket by
/// its local and remote addresses.
#[cfg(target_os = "linux")]
fn is_owned_by_root_or_agent_user(
    connection: ConnectionIdentity,
    find: impl Fn(SocketAddr, SocketAddr) -> Option<TcpSocketStatus>,
) -> bool {
    let [client, server] =
        [connection.client, connection.server].map(|it| (it.ip().to_canonical(), it.port()).into());
    let Some(socket) = find(client, server) else { return false };
    // Linux reports root as the owner of a closed socket. Reject closed sockets, because any user
    // can send a request and close immediately.
    if socket.inode == 0 || !socket.is_established {
        return false;
    }
    if ![0, nix::unistd::geteuid().as_raw()].contains(&socket.uid) {
        return false;
    }
    // After a connection reset, a root process could reuse the client's port and be mistaken for
    // the client. Rule that out by checking that the accepted socket is still established, because
    // two connections cannot have the same addresses at once.
    find(server, client)
        .is_some_and(|accepted| accepted.inode == connection.inode && accepted.is_established)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Read;
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use socket2::{Domain, Socket, Type};

    use super::*;

    fn accept(listener: &TcpListener) -> (TcpStream, ConnectionIdentity) {
        let (stream, client) = listener.accept().unwrap();
        let inode = nix::sys::stat::fstat(&stream).unwrap().st_ino as _;
        (stream, ConnectionIdentity { client, server: listener.local_addr().unwrap(), inode })
    }

    /// Attack: registering a service, to take over another service's clients. A closed or reset
    /// socket belongs to no user, even if Linux reports it as root's.
    #[tokio::test]
    async fn a_client_is_trusted_only_while_its_process_holds_the_socket() {
        for (bind, host) in
            [("127.0.0.1:0", "127.0.0.1"), ("127.0.0.1:0", "::ffff:127.0.0.1"), ("[::1]:0", "::1")]
        {
            let listener = TcpListener::bind(bind).expect("this test needs IPv6");
            let server = listener.local_addr().unwrap();
            let stream = TcpStream::connect((host, server.port())).unwrap();
            let (mut accepted, connection) = accept(&listener);
            assert!(is_trusted_client(connection).await, "{host}");
            assert!(
                is_owned_by_root_or_agent_user(connection, proc_net_tcp::find_connected_socket),
                "{host}"
            );
            let listed = proc_net_tcp::find_connected_socket(connection.client, server).unwrap();
            // Sandboxes such as gVisor do not support `sock_diag`.
            if sock_diag::SockDiag::default().listening_sockets().is_ok() {
                assert_eq!(
                    sock_diag::find_connected_socket(connection.client, server).unwrap(),
                    listed,
                    "{host}"
                );
            }
            // A listening socket is not a client.
            let listening = ConnectionIdentity {
                client: server,
                server: (server.ip(), 1).into(),
                ..connection
            };
            assert!(!is_trusted_client(listening).await, "{host}");
            drop(stream);
            // A child process of another test holds the socket until it calls `exec`.
            assert_eq!(accepted.read(&mut [0]).unwrap(), 0);
            assert!(!is_trusted_client(connection).await, "{host}");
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
        let (_accepted, connection) = accept(&listener);
        assert!(is_trusted_client(connection).await);
        assert!(!is_trusted_client(reset_ends).await);
        assert!(!is_owned_by_root_or_agent_user(reset_ends, proc_net_tcp::find_connected_socket));
    }
}
