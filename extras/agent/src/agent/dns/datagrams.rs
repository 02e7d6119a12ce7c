//! The UDP socket of the server.
//!
//! A machine has several addresses, and clients ignore an answer that comes from another one than
//! they have asked. So on Linux each answer names its source, also if the address is new. On other
//! systems the kernel selects it: use an address of its own in `--dns` there.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::io::Interest;
use tokio::net::UdpSocket;

/// A socket that knows which address was asked.
pub struct Datagrams(UdpSocket);

/// Where a query comes from, and where it went.
#[derive(Clone, Copy, Debug)]
pub struct Path {
    pub client: SocketAddr,
    /// The address of this machine that was asked. `None` if the system does not tell.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux tells"))]
    asked: Option<IpAddr>,
}

impl Datagrams {
    /// Must be called inside a runtime.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = UdpSocket::bind(address).await?;
        system::enable(&socket)?;
        Ok(Self(socket))
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// The length of the next query, and its path. Cancel safe.
    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Path)> {
        self.0.async_io(Interest::READABLE, || system::receive(&self.0, buffer)).await
    }

    /// Answers a query that came on this path.
    pub async fn answer(&self, bytes: &[u8], path: Path) -> io::Result<()> {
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

    use super::Path;

    /// A buffer for one control message with an address: aligned, and at most 40 bytes are needed.
    #[derive(Default)]
    #[repr(align(16))]
    struct Control([[u8; 16]; 4]);

    pub fn enable(socket: &UdpSocket) -> io::Result<()> {
        if socket.local_addr()?.is_ipv4() {
            return Ok(setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?);
        }
        Ok(setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?)
    }

    pub fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, Path)> {
        let mut slices = [IoSliceMut::new(buffer)];
        let mut control = Control::default();
        let control = Some(control.0.as_flattened_mut());
        let message = recvmsg::<SockaddrStorage>(
            socket.as_raw_fd(),
            &mut slices,
            control,
            MsgFlags::empty(),
        )?;
        let client = message.address.as_ref().and_then(socket_addr);
        let client = client.ok_or(io::ErrorKind::AddrNotAvailable)?;
        let asked = message.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                Some(Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()).into())
            }
            ControlMessageOwned::Ipv6PacketInfo(info) => {
                Some(Ipv6Addr::from(info.ipi6_addr.s6_addr).into())
            }
            _ => None,
        });
        // No packet can come from these.
        let asked = asked.filter(|ip: &IpAddr| !ip.is_unspecified() && !ip.is_multicast());
        Ok((message.bytes, Path { client, asked }))
    }

    pub fn send(socket: &UdpSocket, bytes: &[u8], path: Path) -> io::Result<()> {
        let (socket, slices) = (socket.as_raw_fd(), [IoSlice::new(bytes)]);
        let client = SockaddrStorage::from(path.client);
        let send = |control: &[ControlMessage<'_>]| {
            sendmsg(socket, &slices, control, MsgFlags::empty(), Some(&client))
        };
        match path.asked {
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

    fn socket_addr(address: &SockaddrStorage) -> Option<SocketAddr> {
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

    use super::Path;

    pub fn enable(_socket: &UdpSocket) -> io::Result<()> {
        Ok(())
    }

    pub fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, Path)> {
        let (len, client) = socket.try_recv_from(buffer)?;
        Ok((len, Path { client, asked: None }))
    }

    pub fn send(socket: &UdpSocket, bytes: &[u8], path: Path) -> io::Result<()> {
        socket.try_send_to(bytes, path.client).map(drop)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    /// A connected socket gets packets from the address that it has asked, and no others.
    #[tokio::test]
    async fn an_answer_comes_from_the_address_that_was_asked() {
        for (bind, asked) in [
            ("0.0.0.0:0", "127.0.0.7"),
            ("[::]:0", "::1"),
            ("[::]:0", "127.0.0.7"),
            ("127.0.0.7:0", "127.0.0.7"),
        ] {
            let server = Datagrams::bind(bind.parse().unwrap()).await.unwrap();
            let port = server.local_addr().unwrap().port();
            let asked = SocketAddr::new(asked.parse().unwrap(), port);
            let any = if asked.is_ipv4() { "127.0.0.1:0" } else { "[::1]:0" };
            let client = UdpSocket::bind(any).await.unwrap();
            client.connect(asked).await.unwrap();
            client.send(b"question").await.unwrap();
            let mut buffer = [0; 100];
            let (len, path) = server.receive(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..len], b"question");
            server.answer(b"answer", path).await.unwrap();
            let len = timeout(Duration::from_secs(30), client.recv(&mut buffer)).await;
            assert_eq!(&buffer[..len.expect("an answer").unwrap()], b"answer", "{bind} {asked}");
        }
    }
}
