//! The arguments and results of `recvmsg`.

use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6};

use nix::sys::socket::SockaddrStorage;

use super::normalize_address;

/// An aligned buffer for control messages (cmsg). On Linux, an ICMP error takes 64 bytes, and its
/// destination takes up to 72 more.
#[derive(Default)]
#[repr(align(16))]
pub(super) struct CmsgBuffer([[u8; 16]; 12]);

impl CmsgBuffer {
    pub(super) fn as_mut_bytes(&mut self) -> &mut [u8] {
        self.0.as_flattened_mut()
    }
}

pub(super) fn to_socket_addr(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| SocketAddrV4::from(*v4).into());
    let v6 = || address.as_sockaddr_in6().map(|v6| SocketAddrV6::from(*v6).into());
    v4.or_else(v6).map(normalize_address)
}
