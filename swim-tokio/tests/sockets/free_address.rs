//! Addresses for tests.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};

/// A free address. On Linux, no other process uses the IP address, so it stays free.
pub fn free_address() -> SocketAddr {
    static CALLS: AtomicU8 = AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    let ip = match cfg!(target_os = "linux") {
        true => Ipv4Addr::new(127, high | 128, low, CALLS.fetch_add(1, Ordering::Relaxed)),
        false => Ipv4Addr::LOCALHOST,
    };
    UdpSocket::bind((ip, 0)).unwrap().local_addr().unwrap()
}

/// An address at 127.0.0.1 for a member. On Linux, no other test of this process gets the port.
///
/// With port 0, the system can give out the port of a member that has just ended. The cluster of
/// that member still sends to it, so two tests would become one cluster.
pub fn member_address() -> SocketAddr {
    /// Below the ports that Linux gives out.
    const PORTS: std::ops::Range<u32> = 10_000..30_000;
    static CALLS: AtomicU32 = AtomicU32::new(0);
    // A trial with a socket would not do: a child that another thread starts could inherit it, and
    // hold the port for a moment.
    let Ok(mut sockets) = fs::read_to_string("/proc/net/udp") else {
        return (Ipv4Addr::LOCALHOST, 0).into();
    };
    sockets += &fs::read_to_string("/proc/net/udp6").unwrap_or_default();
    // Processes that start one after the other begin far from each other.
    let first = std::process::id() % 20_000 * 997;
    loop {
        let port =
            PORTS.start + (first + CALLS.fetch_add(1, Ordering::Relaxed)) % PORTS.len() as u32;
        if !sockets.contains(&format!(":{port:04X} ")) {
            return (Ipv4Addr::LOCALHOST, port as u16).into();
        }
    }
}
