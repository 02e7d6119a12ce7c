//! ICMP messages about sent datagrams.
//!
//! Linux puts them into the error queue of the socket, with the destination of the datagram. Other
//! systems do not report them for an unconnected socket, or not with the destination; nothing is
//! read there.

use std::net::SocketAddr;

pub(crate) use system::{ARE_READ, INTEREST, enable, next};
#[cfg(target_os = "linux")]
pub(super) use system::{Control, address};

/// The error of a host that no process listens at an address. A firewall can send
/// the same message. It quotes the beginning of the datagram.
pub(crate) type PortUnreachable = (SocketAddr, Vec<u8>);

#[cfg(target_os = "linux")]
mod system {
    use std::io::{self, IoSliceMut};
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
    use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6, UdpSocket};
    use std::os::fd::AsRawFd;

    use nix::libc::{self, sock_extended_err};
    use nix::sys::socket::{
        ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt,
    };
    use socket2::Socket;
    use swim_protocol::{Address, QUOTE_LEN_MAX};
    use tokio::io::Interest;

    use super::PortUnreachable;
    use crate::network::normalized;

    /// Whether this system reports ICMP messages.
    pub(crate) const ARE_READ: bool = true;
    /// A queue that is not empty is an error to the reactor.
    pub(crate) const INTEREST: Interest = Interest::READABLE.add(Interest::ERROR);

    /// RFC 792 and RFC 4443, section 3.1.
    const DESTINATION_UNREACHABLE_V4: u8 = 3;
    const PORT_UNREACHABLE_V4: u8 = 3;
    const DESTINATION_UNREACHABLE_V6: u8 = 1;
    const PORT_UNREACHABLE_V6: u8 = 4;

    /// A buffer for the control messages of Linux: aligned. An ICMP error takes 64 bytes, and
    /// its destination up to 72 more.
    #[derive(Default)]
    #[repr(align(16))]
    pub(crate) struct Control(pub [[u8; 16]; 12]);

    /// Without ICMP errors, a socket still works, but crashes are detected later.
    pub(crate) fn enable(socket: &Socket) {
        // An IPv6 socket that takes IPv4 too needs both, an IPv4 socket knows only the first.
        let _ = setsockopt(socket, sockopt::Ipv4RecvErr, &true);
        let _ = setsockopt(socket, sockopt::Ipv6RecvErr, &true);
    }

    /// One error that is waiting, or `WouldBlock`. `None`: a datagram was lost on its way, because
    /// there is no route, the host is unreachable, or it was filtered or too long.
    pub(crate) fn next(socket: &UdpSocket) -> io::Result<Option<PortUnreachable>> {
        let mut quote = [0; QUOTE_LEN_MAX];
        let mut beginning = [IoSliceMut::new(&mut quote)];
        let mut control = Control::default();
        let message = recvmsg::<SockaddrStorage>(
            socket.as_raw_fd(),
            &mut beginning,
            Some(control.0.as_flattened_mut()),
            MsgFlags::MSG_ERRQUEUE,
        )?;
        let (to, len) = (message.address.as_ref().and_then(address), message.bytes);
        let is_unreachable = message.cmsgs()?.any(|control| match control {
            ControlMessageOwned::Ipv4RecvErr(error, sender) => {
                let sender = sender.map(|it| Ipv4Addr::from_bits(u32::from_be(it.sin_addr.s_addr)));
                is_port_unreachable(&error, sender.map(IpAddr::from), to)
            }
            ControlMessageOwned::Ipv6RecvErr(error, sender) => {
                let sender = sender.map(|it| Ipv6Addr::from(it.sin6_addr.s6_addr).to_canonical());
                is_port_unreachable(&error, sender, to)
            }
            _ => false,
        });
        let quote = || quote.get(..len).unwrap_or_default().to_vec();
        Ok(to.filter(|_| is_unreachable).map(|to| (to, quote())))
    }

    /// Whether an ICMP message says that the port `to` is closed.
    ///
    /// A ping to a [closed port](Address::closed_port) asks whether the host runs. So any
    /// "destination unreachable" counts, also that of a firewall, but only if the host itself has
    /// sent it: a router also sends it for a host that is down.
    fn is_port_unreachable(
        error: &sock_extended_err,
        sender: Option<IpAddr>,
        to: Option<SocketAddr>,
    ) -> bool {
        let (unreachable, port_unreachable) = match error.ee_origin {
            libc::SO_EE_ORIGIN_ICMP => (DESTINATION_UNREACHABLE_V4, PORT_UNREACHABLE_V4),
            libc::SO_EE_ORIGIN_ICMP6 => (DESTINATION_UNREACHABLE_V6, PORT_UNREACHABLE_V6),
            _ => return false,
        };
        let fits = match to.filter(|to| to.closed_port() == Some(*to)) {
            Some(closed_port) => sender == Some(closed_port.ip()),
            None => error.ee_code == port_unreachable,
        };
        error.ee_type == unreachable && fits
    }

    pub(crate) fn address(address: &SockaddrStorage) -> Option<SocketAddr> {
        let v4 = address.as_sockaddr_in().map(|v4| SocketAddrV4::from(*v4).into());
        let v6 = || address.as_sockaddr_in6().map(|v6| SocketAddrV6::from(*v6).into());
        v4.or_else(v6).map(normalized)
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::io;
    use std::net::UdpSocket;

    use socket2::Socket;
    use tokio::io::Interest;

    use super::PortUnreachable;

    pub(crate) const ARE_READ: bool = false;
    pub(crate) const INTEREST: Interest = Interest::READABLE;

    pub(crate) fn enable(_socket: &Socket) {}

    pub(crate) fn next(_socket: &UdpSocket) -> io::Result<Option<PortUnreachable>> {
        Err(io::ErrorKind::WouldBlock.into())
    }
}
