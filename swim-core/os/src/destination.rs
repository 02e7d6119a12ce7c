//! Tells broadcasts and multicasts from datagrams that were sent to this host.
//!
//! A socket on the wildcard address receives all of them. If members responded, one spoofed packet
//! could make a whole subnet send responses to a victim. Linux, macOS and Windows report the
//! destination of each datagram. On other systems, every datagram is treated as unicast.

pub(crate) use system::{enable_pktinfo, recv_with_pktinfo};

#[cfg(any(target_os = "linux", target_vendor = "apple"))]
mod system {
    use std::io::{self, IoSliceMut};
    use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
    use std::os::fd::AsRawFd;

    use nix::libc::in_pktinfo;
    use nix::sys::socket::{
        ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt,
    };
    use socket2::Socket;

    use crate::DatagramInfo;
    use crate::recvmsg::{CmsgBuffer, to_socket_addr};

    /// Makes the kernel report the destination address of each datagram. Call this before binding
    /// the socket, so that no datagram is missed.
    pub(crate) fn enable_pktinfo(socket: &Socket) {
        // A dual-stack socket needs both options. An IPv4 socket rejects the second.
        let _ = setsockopt(socket, sockopt::Ipv4PacketInfo, &true);
        let _ = setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true);
    }

    /// Receives one datagram.
    pub(crate) fn recv_with_pktinfo(
        socket: &UdpSocket,
        buffer: &mut [u8],
    ) -> io::Result<DatagramInfo> {
        let mut slices = [IoSliceMut::new(buffer)];
        let mut control = CmsgBuffer::default();
        let message = recvmsg::<SockaddrStorage>(
            socket.as_raw_fd(),
            &mut slices,
            Some(control.as_mut_bytes()),
            MsgFlags::empty(),
        )?;
        let from = message.address.as_ref().and_then(to_socket_addr);
        let from = from.ok_or(io::ErrorKind::AddrNotAvailable)?;
        let mut datagram = DatagramInfo::unicast((message.bytes, from));
        for control in message.cmsgs()? {
            let (to, is_broadcast) = match control {
                ControlMessageOwned::Ipv4PacketInfo(info) => {
                    let to = Ipv4Addr::from(info.ipi_addr.s_addr.to_ne_bytes());
                    (to.into(), is_ipv4_broadcast(to, &info))
                }
                ControlMessageOwned::Ipv6PacketInfo(info) => {
                    let to = Ipv6Addr::from(info.ipi6_addr.s6_addr);
                    (to.to_canonical(), is_ipv6_broadcast(to))
                }
                _ => continue,
            };
            datagram.to = Some(to);
            datagram.is_broadcast |= is_broadcast;
        }
        Ok(datagram)
    }

    #[cfg(target_os = "linux")]
    fn is_ipv4_broadcast(to: Ipv4Addr, info: &in_pktinfo) -> bool {
        // `ipi_spec_dst` is the local address that a reply would come from (see ip(7)). It equals
        // the destination of a unicast datagram, so the interface netmasks are not needed.
        let local = Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes());
        to.is_broadcast() || to.is_multicast() || (to != local && !local.is_unspecified())
    }

    #[cfg(target_os = "linux")]
    fn is_ipv6_broadcast(to: Ipv6Addr) -> bool {
        to.is_multicast()
    }

    #[cfg(not(target_os = "linux"))]
    fn is_ipv4_broadcast(to: Ipv4Addr, _: &in_pktinfo) -> bool {
        super::subnets::is_broadcast(to.into())
    }

    /// A dual-stack socket may report an IPv4 destination only in its mapped form.
    #[cfg(not(target_os = "linux"))]
    fn is_ipv6_broadcast(to: Ipv6Addr) -> bool {
        super::subnets::is_broadcast(to.into())
    }
}

#[cfg(windows)]
mod system {
    use std::io;
    use std::net::UdpSocket;

    pub(crate) use crate::winsock::enable_pktinfo;

    use crate::DatagramInfo;

    /// Receives one datagram.
    pub(crate) fn recv_with_pktinfo(
        socket: &UdpSocket,
        buffer: &mut [u8],
    ) -> io::Result<DatagramInfo> {
        let (len, from, to) = crate::winsock::recv_with_destination(socket, buffer)?;
        let is_broadcast = to.is_some_and(super::subnets::is_broadcast);
        Ok(DatagramInfo { len, from, to: to.map(|to| to.to_canonical()), is_broadcast })
    }
}

#[cfg(not(any(target_os = "linux", target_vendor = "apple", windows)))]
mod system {
    use std::io;
    use std::net::UdpSocket;

    use socket2::Socket;

    use crate::DatagramInfo;

    pub(crate) fn enable_pktinfo(_socket: &Socket) {}

    /// Receives one datagram.
    pub(crate) fn recv_with_pktinfo(
        socket: &UdpSocket,
        buffer: &mut [u8],
    ) -> io::Result<DatagramInfo> {
        socket.recv_from(buffer).map(DatagramInfo::unicast)
    }
}

/// Only the netmask shows that an address such as 10.0.0.255 is a broadcast address.
#[cfg(any(target_vendor = "apple", windows))]
mod subnets {
    use std::collections::BTreeMap;
    use std::net::{IpAddr, Ipv4Addr};
    use std::sync::{LazyLock, Mutex, PoisonError};
    use std::time::Instant;

    use if_addrs::IfAddr;
    use ipnet::Ipv4Net;

    use crate::host::LISTING_MAX_AGE;

    pub(super) fn is_broadcast(to: IpAddr) -> bool {
        match to.to_canonical() {
            IpAddr::V4(to) => to.is_broadcast() || to.is_multicast() || is_subnet_broadcast(to),
            to => to.is_multicast(),
        }
    }

    fn is_subnet_broadcast(to: Ipv4Addr) -> bool {
        // The system delivers only datagrams for this host's own networks, so peers cannot fill the
        // map. A new subnet has a new broadcast address, which is looked up at once.
        static RESULTS: LazyLock<Mutex<BTreeMap<Ipv4Addr, (bool, Instant)>>> =
            LazyLock::new(Default::default);
        let mut results = RESULTS.lock().unwrap_or_else(PoisonError::into_inner);
        results.retain(|_, (_, listed_at)| listed_at.elapsed() < LISTING_MAX_AGE);
        results.entry(to).or_insert_with(|| (is_listed_broadcast(to), Instant::now())).0
    }

    fn is_listed_broadcast(to: Ipv4Addr) -> bool {
        let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
        let is_broadcast_of = |address: &IfAddr| match address {
            // On Windows, `netmask` may be that of a host route, so use the prefix length.
            IfAddr::V4(v4) if v4.prefixlen < 31 => {
                // BSD also takes a host part of all zeros for a broadcast.
                let ends =
                    Ipv4Net::new(v4.ip, v4.prefixlen).map(|it| [it.network(), it.broadcast()]);
                ends.is_ok_and(|ends| ends.contains(&to)) || v4.broadcast == Some(to)
            }
            _ => false,
        };
        interfaces.iter().all(|interface| interface.ip() != to)
            && interfaces.iter().any(|interface| is_broadcast_of(&interface.addr))
    }

    #[test]
    fn broadcasts_and_multicasts_are_recognized_in_every_form() {
        for ip in ["255.255.255.255", "224.0.0.1", "ff02::1", "::ffff:255.255.255.255"] {
            assert!(is_broadcast(ip.parse().unwrap()), "{ip}");
        }
        for ip in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
            assert!(!is_broadcast(ip.parse().unwrap()), "{ip}");
        }
    }
}
