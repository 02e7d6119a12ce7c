//! Detects whether a received datagram was sent to a broadcast or multicast address.
//!
//! A socket bound to the wildcard address also receives broadcasts and multicasts. If members
//! responded to those, one spoofed packet could make a whole subnet send responses to a victim. The
//! destination address is queried only on Linux; on other systems, every datagram is treated as
//! unicast.

use std::net::SocketAddr;

pub(super) use system::{IS_SUPPORTED, enable_pktinfo, recv_with_pktinfo};

/// The length and origin of a datagram that was read into a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DatagramInfo {
    pub len: usize,
    pub from: SocketAddr,
    /// Whether the datagram was sent to a broadcast or multicast address.
    pub is_broadcast: bool,
}

impl DatagramInfo {
    pub(super) const fn unicast((len, from): (usize, SocketAddr)) -> Self {
        Self { len, from, is_broadcast: false }
    }
}

#[cfg(target_os = "linux")]
mod system {
    use std::io::{self, IoSliceMut};
    use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
    use std::os::fd::AsRawFd;

    use nix::sys::socket::{
        ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt,
    };
    use socket2::Socket;

    use super::DatagramInfo;
    use crate::network::icmp_errors::{CmsgBuffer, to_socket_addr};

    pub(crate) const IS_SUPPORTED: bool = true;

    /// Makes the kernel report the destination address of each datagram. Call this before binding
    /// the socket, so that no datagram is missed.
    pub(crate) fn enable_pktinfo(socket: &Socket) {
        // A dual-stack socket needs both options. An IPv4 socket rejects the second.
        let _ = setsockopt(socket, sockopt::Ipv4PacketInfo, &true);
        let _ = setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true);
    }

    pub(crate) fn recv_with_pktinfo(
        socket: &UdpSocket,
        buffer: &mut [u8],
    ) -> io::Result<DatagramInfo> {
        let mut slices = [IoSliceMut::new(buffer)];
        let mut control = CmsgBuffer::default();
        let message = recvmsg::<SockaddrStorage>(
            socket.as_raw_fd(),
            &mut slices,
            Some(control.0.as_flattened_mut()),
            MsgFlags::empty(),
        )?;
        let from = message.address.as_ref().and_then(to_socket_addr);
        let from = from.ok_or(io::ErrorKind::AddrNotAvailable)?;
        let is_broadcast = message.cmsgs()?.any(|control| is_broadcast_destination(&control));
        Ok(DatagramInfo { len: message.bytes, from, is_broadcast })
    }

    fn is_broadcast_destination(control: &ControlMessageOwned) -> bool {
        match control {
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                let to = Ipv4Addr::from(info.ipi_addr.s_addr.to_ne_bytes());
                // `ipi_spec_dst` is the local address that a reply would come from (see ip(7)). It
                // equals the destination of a unicast datagram, so the interface netmasks are not
                // needed.
                let local = Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes());
                to.is_broadcast() || to.is_multicast() || (to != local && !local.is_unspecified())
            }
            ControlMessageOwned::Ipv6PacketInfo(info) => {
                Ipv6Addr::from(info.ipi6_addr.s6_addr).is_multicast()
            }
            _ => false,
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::io;
    use std::net::UdpSocket;

    use socket2::Socket;

    use super::DatagramInfo;

    pub(crate) const IS_SUPPORTED: bool = false;

    pub(crate) fn enable_pktinfo(_socket: &Socket) {}

    pub(crate) fn recv_with_pktinfo(
        socket: &UdpSocket,
        buffer: &mut [u8],
    ) -> io::Result<DatagramInfo> {
        socket.recv_from(buffer).map(DatagramInfo::unicast)
    }
}
