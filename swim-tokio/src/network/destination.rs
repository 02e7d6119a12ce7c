//! Whether a datagram was sent to a broadcast or multicast address.
//!
//! A socket that is bound to all addresses receives those too. If members answered them, one
//! spoofed packet would make a whole subnet answer a victim. Only Linux is asked for the
//! destination; on other systems, every datagram counts as a unicast.

use std::net::SocketAddr;

pub(super) use system::{IS_KNOWN, enable, receive};

/// A datagram that was read into a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Datagram {
    pub len: usize,
    pub from: SocketAddr,
    /// It was sent to a broadcast or multicast address.
    pub is_broadcast: bool,
}

impl Datagram {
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

    use super::Datagram;
    use crate::network::icmp_errors::{Control, address};

    pub(crate) const IS_KNOWN: bool = true;

    /// Call this before the socket is bound, so that it applies to all datagrams.
    pub(crate) fn enable(socket: &Socket) {
        // A dual-stack socket needs both options. An IPv4 socket rejects the second.
        let _ = setsockopt(socket, sockopt::Ipv4PacketInfo, &true);
        let _ = setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true);
    }

    pub(crate) fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Datagram> {
        let mut slices = [IoSliceMut::new(buffer)];
        let mut control = Control::default();
        let message = recvmsg::<SockaddrStorage>(
            socket.as_raw_fd(),
            &mut slices,
            Some(control.0.as_flattened_mut()),
            MsgFlags::empty(),
        )?;
        let from = message.address.as_ref().and_then(address);
        let from = from.ok_or(io::ErrorKind::AddrNotAvailable)?;
        let is_broadcast = message.cmsgs()?.any(|control| is_broadcast_destination(&control));
        Ok(Datagram { len: message.bytes, from, is_broadcast })
    }

    fn is_broadcast_destination(control: &ControlMessageOwned) -> bool {
        match control {
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                let to = Ipv4Addr::from(info.ipi_addr.s_addr.to_ne_bytes());
                // The address that a reply would come from (ip(7)). For a unicast it equals the
                // destination, so the netmasks of the interfaces need not be known.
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

    use super::Datagram;

    pub(crate) const IS_KNOWN: bool = false;

    pub(crate) fn enable(_socket: &Socket) {}

    pub(crate) fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Datagram> {
        socket.recv_from(buffer).map(Datagram::unicast)
    }
}
