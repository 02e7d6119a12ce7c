//! A member's UDP socket, for IPv4 and IPv6.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use socket2::{Domain, Protocol, Type};
use swim_protocol::Capabilities;

use crate::{destination, is_wildcard, normalize_address, platform};

/// The requested size of the socket buffers. 2 MiB holds one second of traffic in a large cluster.
/// The OS grants less if its limit is lower.
const SOCKET_BUFFER_LEN: usize = 2 << 20;
const MIN_SOCKET_BUFFER_LEN: usize = 64 << 10;
/// The maximum number of attempts to send one datagram. A send fails when the kernel reports a
/// pending error from an earlier datagram, and each attempt clears one such error.
const MAX_SEND_ATTEMPTS: usize = 4;

/// The length and addresses of a datagram that was read into a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatagramInfo {
    /// The length.
    pub len: usize,
    /// The source, in its [canonical form](normalize_address).
    pub from: SocketAddr,
    /// The destination, if the socket is on the wildcard address and the system reports it.
    pub to: Option<IpAddr>,
    /// Whether the datagram was sent to a broadcast or multicast address. Do not pass such a one to
    /// `Node::handle_datagram`, or one forged packet makes a whole subnet respond to a victim.
    pub is_broadcast: bool,
}

impl DatagramInfo {
    /// Describes a datagram whose destination is unknown.
    pub const fn unicast((len, from): (usize, SocketAddr)) -> Self {
        Self { len, from, to: None, is_broadcast: false }
    }
}

/// An ICMP "port unreachable" error: the address at which no process is listening, and the first
/// bytes of the datagram that caused the error. A firewall can send the same error.
pub type PortUnreachable = (SocketAddr, Vec<u8>);

/// What a socket is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// Membership packets, which need large buffers and ICMP errors.
    Membership,
    /// A few requests and their responses.
    Requests,
    /// Receiving broadcasts, which all members on a host share.
    Broadcasts,
}

/// A non-blocking UDP socket. On `[::]` it also carries IPv4, if the system allows that. Its
/// methods take and return IPv4 addresses as such, not mapped into IPv6.
#[derive(Debug)]
pub struct Socket {
    udp: UdpSocket,
    local_addr: SocketAddr,
}

impl Socket {
    /// Whether this system reports ICMP errors, which only Linux does.
    pub const READS_ICMP: bool = cfg!(target_os = "linux");
    /// What a node announces if it gets the socket's [ICMP errors](Self::recv_icmp_error).
    pub const CAPABILITIES: Capabilities =
        if Self::READS_ICMP { Capabilities::ICMP } else { Capabilities::NONE };

    /// Opens a socket for membership packets, whose traffic no later socket can take.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be bound.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::bind_for(address, Purpose::Membership)
    }

    /// Like [`bind`](Self::bind), for any purpose.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be bound.
    pub fn bind_for(address: SocketAddr, purpose: Purpose) -> io::Result<Self> {
        let udp = new_udp_socket(address)?;
        if purpose == Purpose::Membership {
            prepare_for_membership(&udp);
        }
        if purpose == Purpose::Broadcasts {
            udp.set_reuse_address(true)?;
            udp.bind(&address.into())?;
        } else {
            bind_exclusively(&udp, address)?;
        }
        let udp = UdpSocket::from(udp);
        Ok(Self { local_addr: udp.local_addr()?, udp })
    }

    /// Returns the bound address.
    pub const fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Returns the underlying socket, for further options.
    pub const fn as_std(&self) -> &UdpSocket {
        &self.udp
    }

    /// Returns a second handle, to register with `mio` or a runtime. Wait for errors as well as for
    /// reads, which `mio` always does.
    ///
    /// # Errors
    ///
    /// Fails if the process has no free file descriptor.
    pub fn clone_std(&self) -> io::Result<UdpSocket> {
        let clone = self.udp.try_clone()?;
        // Disable inheritance, or child processes would inherit the cloned socket and keep the port
        // open (rust-lang/rust#70719).
        #[cfg(windows)]
        socket2::SockRef::from(&clone).set_no_inherit(true)?;
        Ok(clone)
    }

    /// Receives one datagram.
    ///
    /// # Errors
    ///
    /// Fails with `WouldBlock` if none is queued. Any other error usually reports the fate of an
    /// earlier datagram, so keep reading.
    pub fn recv(&self, buffer: &mut [u8]) -> io::Result<DatagramInfo> {
        let datagram = if is_wildcard(self.local_addr) {
            destination::recv_with_pktinfo(&self.udp, buffer)?
        } else {
            DatagramInfo::unicast(self.udp.recv_from(buffer)?)
        };
        Ok(DatagramInfo { from: normalize_address(datagram.from), ..datagram })
    }

    /// Reads one ICMP error, for `Node::handle_port_unreachable`. Returns `None` for an error that
    /// proves nothing about a process, such as "no route" or one from a router.
    ///
    /// # Errors
    ///
    /// Fails with `WouldBlock` if none is queued.
    pub fn recv_icmp_error(&self) -> io::Result<Option<PortUnreachable>> {
        platform::recv_icmp_error(&self.udp)
    }

    /// Sends one datagram.
    ///
    /// # Errors
    ///
    /// Fails with `WouldBlock` if the send buffer is full. The protocol tolerates the loss,
    /// whatever the error.
    pub fn send_to(&self, packet: &[u8], mut to: SocketAddr) -> io::Result<()> {
        if let SocketAddr::V4(v4) = to
            && self.local_addr.is_ipv6()
        {
            to.set_ip(v4.ip().to_ipv6_mapped().into());
        }
        let mut attempts = 1;
        while let Err(error) = self.udp.send_to(packet, to) {
            let is_congested =
                error.kind() == io::ErrorKind::WouldBlock || Self::is_queue_full(&error);
            if is_congested || attempts == MAX_SEND_ATTEMPTS {
                return Err(error);
            }
            attempts += 1;
        }
        Ok(())
    }

    /// Returns whether half of the send buffer is in use. Only Linux tells.
    pub fn is_send_buffer_half_full(&self) -> bool {
        platform::is_send_buffer_half_full(&self.udp)
    }

    /// Returns whether a send has failed with `ENOBUFS`, because the interface's queue is full. The
    /// socket stays writable then.
    pub fn is_queue_full(error: &io::Error) -> bool {
        error.raw_os_error() == Some(platform::ENOBUFS)
    }
}

fn new_udp_socket(bind: SocketAddr) -> io::Result<socket2::Socket> {
    let udp = socket2::Socket::new(Domain::for_address(bind), Type::DGRAM, Some(Protocol::UDP))?;
    if bind.is_ipv6() {
        // Some systems do not support dual-stack sockets, in which case `[::]` means IPv6 only.
        let _ = udp.set_only_v6(false);
    }
    if is_wildcard(bind) {
        destination::enable_pktinfo(&udp);
    }
    udp.set_nonblocking(true)?;
    Ok(udp)
}

/// Binds a socket so that no later one can take its traffic. Unix does that by default, whereas
/// Windows lets the same user bind one address while the wildcard address is bound.
fn bind_exclusively(udp: &socket2::Socket, bind: SocketAddr) -> io::Result<()> {
    #[cfg(windows)]
    crate::winsock::set_exclusive_address_use(udp)?;
    udp.bind(&bind.into()).map_err(|error| match error.kind() {
        // Windows has no privileged ports, and denies those that are held exclusively or reserved.
        io::ErrorKind::PermissionDenied if cfg!(windows) => {
            io::Error::new(io::ErrorKind::AddrInUse, error)
        }
        _ => error,
    })
}

fn prepare_for_membership(udp: &socket2::Socket) {
    enlarge_socket_buffer(|len| udp.set_recv_buffer_size(len));
    enlarge_socket_buffer(|len| udp.set_send_buffer_size(len));
    platform::enable_error_queue(udp);
}

/// Requests a large socket buffer, halving the size until `set` succeeds. Linux silently caps the
/// size, whereas other systems reject a size that is too large.
fn enlarge_socket_buffer(set: impl Fn(usize) -> io::Result<()>) {
    let mut len = SOCKET_BUFFER_LEN;
    while len >= MIN_SOCKET_BUFFER_LEN && set(len).is_err() {
        len /= 2;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejected_buffer_size_is_retried_with_a_smaller_one() {
        let requested = std::cell::RefCell::new(Vec::new());
        enlarge_socket_buffer(|len| {
            requested.borrow_mut().push(len);
            if len > 1 << 20 { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(()) }
        });
        assert_eq!(*requested.borrow(), [2 << 20, 1 << 20]);
    }
}
