//! Addresses for tests.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU8, AtomicU16, Ordering};

/// Below the ports that Linux gives out by default. Each process takes one block of them.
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
/// With port 0, the system can give out the port of a member that has just ended. The cluster of
/// that member still sends to it, so two tests would become one cluster.
pub fn member_address() -> SocketAddr {
    static BLOCK: LazyLock<Option<TcpListener>> = LazyLock::new(claim_block);
    static CALLS: AtomicU16 = AtomicU16::new(0);
    // A trial with a socket would not do: a child that another thread starts could inherit it, and
    // hold the port for a moment.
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

/// While the listener at the first port of a block exists, no other process of tests takes that
/// block. It is at another IP address, so that it is in the way of no test.
fn claim_block() -> Option<TcpListener> {
    let mut firsts = MEMBER_PORTS.step_by(BLOCK_LEN.into());
    firsts.find_map(|first| TcpListener::bind(("127.0.0.2", first)).ok())
}
