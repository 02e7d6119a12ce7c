//! Addresses for tests.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU8, AtomicU16, Ordering};

/// Ports below the default ephemeral range of Linux. Each process claims one block of them.
const MEMBER_PORTS: Range<u16> = 10_000..32_000;
const BLOCK_LEN: u16 = 1_000;

/// A free address. On Linux, no other process uses the IP address, so it stays free.
pub fn free_address() -> SocketAddr {
    static CALLS: AtomicU8 = AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    let ip = match cfg!(target_os = "linux") {
        true => Ipv4Addr::new(127, high | 128, low, CALLS.fetch_add(1, Ordering::Relaxed)),
        false => Ipv4Addr::LOCALHOST,
    };
    match member_address().port() {
        0 => UdpSocket::bind((ip, 0)).unwrap().local_addr().unwrap(),
        port => (ip, port).into(),
    }
}

/// An address at 127.0.0.1 for a member. On Linux, no other running test gets the port.
///
/// With port 0, the OS can reuse the port of a member that has just stopped. That member's cluster
/// still sends to the port, so the clusters of two tests would merge.
pub fn member_address() -> SocketAddr {
    static BLOCK: LazyLock<Option<TcpListener>> = LazyLock::new(claim_block);
    static CALLS: AtomicU16 = AtomicU16::new(0);
    // Probing the port with a socket is not safe, because a child process spawned by another thread
    // could inherit the socket and briefly hold the port.
    let (Some(block), Ok(mut sockets)) = (&*BLOCK, fs::read_to_string("/proc/net/udp")) else {
        return (Ipv4Addr::LOCALHOST, 0).into();
    };
    sockets += &fs::read_to_string("/proc/net/udp6").unwrap_or_default();
    let first = block.local_addr().unwrap().port();
    let mut ports =
        (0..BLOCK_LEN).map(|_| first + CALLS.fetch_add(1, Ordering::Relaxed) % BLOCK_LEN);
    let port = ports.find(|port| !sockets.contains(&format!(":{port:04X} ")));
    (Ipv4Addr::LOCALHOST, port.unwrap_or(0)).into()
}

/// Claims a block of ports by listening on its first port, which keeps other test processes from
/// using the block. The listener uses a different IP address, so that it does not interfere with
/// any test.
fn claim_block() -> Option<TcpListener> {
    let mut firsts = MEMBER_PORTS.step_by(BLOCK_LEN.into());
    firsts.find_map(|first| TcpListener::bind(("127.0.0.2", first)).ok())
}
