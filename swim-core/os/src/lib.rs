//! The system calls of a SWIM member, for an event loop of your own around [`swim_protocol`]: a
//! [`Socket`], this [`host`]'s routes, and a `StateFile`. None of them needs an async runtime.
//!
//! ```
//! use swim_os::Socket;
//! use swim_protocol::{Clock, Node};
//!
//! let (clock, socket) = (Clock::start(), Socket::bind("127.0.0.1:0".parse()?)?);
//! let builder = Node::builder("db-1", socket.local_addr()).capabilities(Socket::CAPABILITIES);
//! let node = builder.build(clock.now())?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The loop then passes the results of [`Socket::recv`] and [`Socket::recv_icmp_error`] to the
//! node, and its packets to [`Socket::send_to`]. `examples/event_loop.rs` of `swim-protocol` does
//! that with `mio`.

#![cfg_attr(docsrs, feature(doc_cfg))]
#![deny(unsafe_code)]

mod destination;
pub mod host;
mod platform;
#[cfg(any(target_os = "linux", target_vendor = "apple"))]
mod recvmsg;
mod socket;
#[cfg(feature = "state-file")]
mod state_file;
#[cfg(windows)]
#[allow(unsafe_code, reason = "socket2 lacks these calls")]
mod winsock;

pub use socket::{DatagramInfo, PortUnreachable, Purpose, Socket};
#[cfg(feature = "state-file")]
pub use state_file::StateFile;
#[cfg(windows)]
pub use winsock::set_exclusive_address_use;

use std::net::{SocketAddr, SocketAddrV6};

/// Returns the canonical form of an address: IPv4-mapped addresses become plain IPv4, and the IPv6
/// flow label is cleared.
pub fn normalize_address(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V4(_) => address,
        SocketAddr::V6(v6) => match v6.ip().to_ipv4_mapped() {
            Some(v4) => SocketAddr::new(v4.into(), v6.port()),
            None => SocketAddrV6::new(*v6.ip(), v6.port(), 0, v6.scope_id()).into(),
        },
    }
}

/// Returns whether the IP address is `0.0.0.0` or `::`, in any form.
pub fn is_wildcard(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_unspecified()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use super::*;

    #[test]
    fn ipv4_mapped_addresses_are_normalized() {
        let address = |text: &str| text.parse::<SocketAddr>().unwrap();
        assert_eq!(normalize_address(address("[::ffff:10.1.2.3]:7")), address("10.1.2.3:7"));
        assert_eq!(normalize_address(address("[fd00::1]:7")), address("[fd00::1]:7"));
        let labelled = SocketAddrV6::new(Ipv6Addr::LOCALHOST, 7, 99, 0);
        assert_eq!(normalize_address(labelled.into()), address("[::1]:7"));
    }
}
