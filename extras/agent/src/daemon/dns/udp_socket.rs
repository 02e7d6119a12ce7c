//! The UDP socket of the DNS server.
//!
//! A machine can have several addresses, and clients ignore a response that comes from a different
//! address than the one they queried. On Linux, each response therefore sets its source address
//! explicitly, which also works for addresses added after startup. On other systems the kernel
//! picks the source address, so `--dns` should name a specific address.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::io::Interest;
use tokio::net::UdpSocket;

/// A UDP socket that responds from the local address to which each query was sent.
pub struct DnsSocket(UdpSocket);

/// The source and destination addresses of a query.
#[derive(Clone, Copy, Debug)]
pub struct QueryAddresses {
    pub client: SocketAddr,
    /// The local address to which the query was sent, or `None` if the OS does not report it.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only set on Linux"))]
    local_ip: Option<IpAddr>,
}

impl DnsSocket {
    /// Binds the socket. Must be called from within a tokio runtime.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = UdpSocket::bind(address).await?;
        system::enable_packet_info(&socket)?;
        Ok(Self(socket))
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Receives the next query, and returns its length and addresses. Cancel safe.
    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, QueryAddresses)> {
        self.0.async_io(Interest::READABLE, || system::receive(&self.0, buffer)).await
    }

    /// Sends a response to the client, from the local address that received the query if it is
    /// known.
    pub async fn send_response(&self, bytes: &[u8], path: QueryAddresses) -> io::Result<()> {
        self.0.async_io(Interest::WRITABLE, || system::send(&self.0, bytes, path)).await
    }
}

#[cfg(target_os = "linux")]
mod system {
    use std::io::{self, IoSlice, IoSliceMut};
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
    use std::os::fd::AsRawFd;

    use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
    use nix::sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg,
        setsockopt, sockopt,
    };
    use tokio::net::UdpSocket;

    use super::QueryAddresses;

    /// An aligned buffer for one packet-info control message, which needs at most 40 bytes.
    #[derive(Default)]
    #[repr(align(16))]
    struct ControlBuffer([[u8; 16]; 4]);

    pub fn enable_packet_info(socket: &UdpSocket) -> io::Result<()> {
        if socket.local_addr()?.is_ipv4() {
            return Ok(setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?);
        }
        Ok(setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?)
    }

    pub fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, QueryAddresses)> {
        let mut slices = [IoSliceMut::new(buffer)];
        let mut control = ControlBuffer::default();
        let control = Some(control.0.as_flattened_mut());
        let message = recvmsg::<SockaddrStorage>(
            socket.as_raw_fd(),
            &mut slices,
            control,
            MsgFlags::empty(),
        )?;
        let client = message.address.as_ref().and_then(to_socket_addr);
        let client = client.ok_or(io::ErrorKind::AddrNotAvailable)?;
        let local_ip = message.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                Some(Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()).into())
            }
            ControlMessageOwned::Ipv6PacketInfo(info) => {
                Some(Ipv6Addr::from(info.ipi6_addr.s6_addr).into())
            }
            _ => None,
        });
        // Unspecified and multicast addresses cannot be the source of a response.
        let local_ip = local_ip.filter(|ip: &IpAddr| !ip.is_unspecified() && !ip.is_multicast());
        Ok((message.bytes, QueryAddresses { client, local_ip }))
    }

    pub fn send(socket: &UdpSocket, bytes: &[u8], path: QueryAddresses) -> io::Result<()> {
        let (socket, slices) = (socket.as_raw_fd(), [IoSlice::new(bytes)]);
        let client = SockaddrStorage::from(path.client);
        let send = |control: &[ControlMessage<'_>]| {
            sendmsg(socket, &slices, control, MsgFlags::empty(), Some(&client))
        };
        match path.local_ip {
            Some(IpAddr::V4(ip)) => {
                let ipi_spec_dst = in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
                let info =
                    in_pktinfo { ipi_ifindex: 0, ipi_spec_dst, ipi_addr: in_addr { s_addr: 0 } };
                send(&[ControlMessage::Ipv4PacketInfo(&info)])?;
            }
            Some(IpAddr::V6(ip)) => {
                let ipi6_addr = in6_addr { s6_addr: ip.octets() };
                let info = in6_pktinfo { ipi6_addr, ipi6_ifindex: 0 };
                send(&[ControlMessage::Ipv6PacketInfo(&info)])?;
            }
            None => _ = send(&[])?,
        }
        Ok(())
    }

    fn to_socket_addr(address: &SockaddrStorage) -> Option<SocketAddr> {
        if let Some(&address) = address.as_sockaddr_in() {
            return Some(SocketAddr::V4(address.into()));
        }
        address.as_sockaddr_in6().map(|&address| SocketAddr::V6(address.into()))
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::io;

    use tokio::net::UdpSocket;

    use super::QueryAddresses;

    pub fn enable_packet_info(_socket: &UdpSocket) -> io::Result<()> {
        Ok(())
    }

    pub fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, QueryAddresses)> {
        let (len, client) = socket.try_recv_from(buffer)?;
        Ok((len, QueryAddresses { client, local_ip: None }))
    }

    pub fn send(socket: &UdpSocket, bytes: &[u8], path: QueryAddresses) -> io::Result<()> {
        socket.try_send_to(bytes, path.client).map(drop)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    /// A connected socket only receives packets from the address that it is connected to.
    #[tokio::test]
    async fn a_response_comes_from_the_address_that_was_queried() {
        for (bind, local_ip) in [
            ("0.0.0.0:0", "127.0.0.7"),
            ("[::]:0", "::1"),
            ("[::]:0", "127.0.0.7"),
            ("127.0.0.7:0", "127.0.0.7"),
        ] {
            let server = DnsSocket::bind(bind.parse().unwrap()).await.unwrap();
            let port = server.local_addr().unwrap().port();
            let local_ip = SocketAddr::new(local_ip.parse().unwrap(), port);
            let any = if local_ip.is_ipv4() { "127.0.0.1:0" } else { "[::1]:0" };
            let client = UdpSocket::bind(any).await.unwrap();
            client.connect(local_ip).await.unwrap();
            client.send(b"question").await.unwrap();
            let mut buffer = [0; 100];
            let (len, path) = server.receive(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..len], b"question");
            server.send_response(b"answer", path).await.unwrap();
            let len = timeout(Duration::from_secs(30), client.recv(&mut buffer)).await;
            assert_eq!(&buffer[..len.expect("an answer").unwrap()], b"answer", "{bind} {local_ip}");
        }
    }
}
