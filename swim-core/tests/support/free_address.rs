//! Addresses for tests.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU8, AtomicU16, Ordering};

/// Ports below the default ephemeral ranges. Each process claims one block of them.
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
    (ip, member_address().port()).into()
}

/// An address at 127.0.0.1 for a member or its service, with a port that no other running test
/// gets.
///
/// With port 0, the OS can give the port of a stopped member or service to another test. The two
/// tests' clusters would then merge, or the service would look healthy. The OS therefore chooses
/// the port only if all blocks are taken, or all ports of this process's block.
pub fn member_address() -> SocketAddr {
    match next_port_in_block() {
        Some(port) => (Ipv4Addr::LOCALHOST, port).into(),
        None => UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap(),
    }
}

fn next_port_in_block() -> Option<u16> {
    static BLOCK: LazyLock<Option<TcpListener>> = LazyLock::new(claim_block);
    static CALLS: AtomicU16 = AtomicU16::new(0);
    let first = BLOCK.as_ref()?.local_addr().unwrap().port();
    (0..BLOCK_LEN)
        .map(|_| first + CALLS.fetch_add(1, Ordering::Relaxed) % BLOCK_LEN)
        .find(|&port| port != first && is_free(port))
}

/// Claims a block of ports by listening on its first port, which keeps other test processes from
/// using the block.
fn claim_block() -> Option<TcpListener> {
    let mut firsts = MEMBER_PORTS.step_by(BLOCK_LEN.into());
    firsts.find_map(|first| TcpListener::bind((Ipv4Addr::LOCALHOST, first)).ok())
}

/// Probes the port with a socket only on systems without `/proc`, because a child process spawned
/// by another thread could inherit the socket and briefly hold the port.
fn is_free(port: u16) -> bool {
    if cfg!(target_os = "linux")
        && let Ok(mut sockets) = fs::read_to_string("/proc/net/udp")
    {
        sockets += &fs::read_to_string("/proc/net/udp6").unwrap_or_default();
        return !sockets.contains(&format!(":{port:04X} "));
    }
    UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}
