//! The socket features that only Linux has, and their substitutes on other systems.
//!
//! Linux puts ICMP errors into the socket's error queue, together with the destination of the
//! original datagram. Other systems either do not report them on an unconnected socket, or omit the
//! destination.

pub(crate) use system::{enable_error_queue, is_send_buffer_half_full, recv_icmp_error};

/// The error for a datagram that the interface's queue has dropped, which has no `ErrorKind`. Linux
/// reports it only on a socket with an error queue.
#[cfg(unix)]
pub(crate) const ENOBUFS: i32 = nix::libc::ENOBUFS;
#[cfg(not(unix))]
pub(crate) const ENOBUFS: i32 = 10_055;

#[cfg(target_os = "linux")]
mod system {
    use std::io::{self, IoSliceMut};
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
    use std::os::fd::{AsFd, AsRawFd};

    use nix::libc::{self, sock_extended_err};
    use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
    use nix::sys::socket::{
        ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt,
    };
    use socket2::Socket;
    use swim_protocol::Address;
    use swim_protocol::driver::MAX_QUOTE_LEN;

    use crate::PortUnreachable;
    use crate::recvmsg::{CmsgBuffer, to_socket_addr};

    /// ICMP types and codes from RFC 792 and RFC 4443, section 3.1.
    const DESTINATION_UNREACHABLE_V4: u8 = 3;
    const PORT_UNREACHABLE_V4: u8 = 3;
    const DESTINATION_UNREACHABLE_V6: u8 = 1;
    const PORT_UNREACHABLE_V6: u8 = 4;

    /// Enables the socket's error queue. Failures are ignored, because without ICMP errors crashes
    /// merely take longer to detect.
    pub(crate) fn enable_error_queue(socket: &Socket) {
        // A dual-stack socket needs both options. An IPv4 socket supports only the first.
        let _ = setsockopt(socket, sockopt::Ipv4RecvErr, &true);
        let _ = setsockopt(socket, sockopt::Ipv6RecvErr, &true);
    }

    /// Reads one error from the error queue, or fails with `WouldBlock` if the queue is empty.
    /// Returns `None` for errors other than "port unreachable": no route, host unreachable, or a
    /// datagram that was filtered or too long.
    pub(crate) fn recv_icmp_error(socket: &UdpSocket) -> io::Result<Option<PortUnreachable>> {
        let mut quote = [0; MAX_QUOTE_LEN];
        let mut beginning = [IoSliceMut::new(&mut quote)];
        let mut control = CmsgBuffer::default();
        let message = recvmsg::<SockaddrStorage>(
            socket.as_raw_fd(),
            &mut beginning,
            Some(control.as_mut_bytes()),
            MsgFlags::MSG_ERRQUEUE,
        )?;
        let to = message.address.as_ref().and_then(to_socket_addr);
        let len = message.bytes;
        let is_unreachable = message.cmsgs()?.any(|control| match control {
            ControlMessageOwned::Ipv4RecvErr(error, sender) => {
                let sender =
                    sender.map(|sender| Ipv4Addr::from_bits(u32::from_be(sender.sin_addr.s_addr)));
                is_port_unreachable(&error, sender.map(IpAddr::from), to)
            }
            ControlMessageOwned::Ipv6RecvErr(error, sender) => {
                let sender =
                    sender.map(|sender| Ipv6Addr::from(sender.sin6_addr.s6_addr).to_canonical());
                is_port_unreachable(&error, sender, to)
            }
            _ => false,
        });
        let quote = || quote.get(..len).unwrap_or_default().to_vec();
        Ok(to.filter(|_| is_unreachable).map(|to| (to, quote())))
    }

    /// Returns `true` if an ICMP error means that the port of `to` is closed.
    ///
    /// A ping to a [closed port](Address::closed_port) tests whether the host is up. For such a
    /// ping, any "destination unreachable" error counts, even one from a firewall. Every error must
    /// come from the host itself, because a router or this host's firewall knows nothing about it.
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
        let Some(to) = to.filter(|to| sender == Some(to.ip())) else { return false };
        error.ee_type == unreachable
            && (error.ee_code == port_unreachable || to.closed_port() == Some(to))
    }

    /// Linux reports a UDP socket as writable only while less than half of its buffer is in use.
    pub(crate) fn is_send_buffer_half_full(socket: &UdpSocket) -> bool {
        let mut sockets = [PollFd::new(socket.as_fd(), PollFlags::POLLOUT)];
        poll(&mut sockets, PollTimeout::ZERO).is_ok()
            && sockets[0].revents().is_some_and(|ready| !ready.contains(PollFlags::POLLOUT))
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::io;
    use std::net::UdpSocket;

    use socket2::Socket;

    use crate::PortUnreachable;

    pub(crate) fn enable_error_queue(_socket: &Socket) {}

    pub(crate) fn recv_icmp_error(_socket: &UdpSocket) -> io::Result<Option<PortUnreachable>> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    pub(crate) fn is_send_buffer_half_full(_socket: &UdpSocket) -> bool {
        false
    }
}
