//! A [`Transport`] on an ordinary embassy-net socket.

use core::fmt;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};

use embassy_futures::select::select;
use embassy_net::udp::{BindError, SendError, UdpSocket};
use embassy_net::{IpEndpoint, Stack};
use embassy_time::{Duration, Instant};
use swim_protocol::{Address, Ipv4Endpoint};

use crate::clock;
use crate::transport::{Remote, Transport, TransportError};

const DEFAULT_SEND_TIMEOUT: Duration = Duration::from_millis(50);

/// A [`Transport`] on an embassy-net [`UdpSocket`], for IPv4 or IPv6.
///
/// Give the socket buffers for one outgoing datagram and for several incoming ones. A datagram to
/// a dead neighbor would block the socket forever, so after a [timeout](Self::set_send_timeout) the
/// socket is reopened, which also discards its unread datagrams. For IPv4 on Ethernet and Wi-Fi,
/// prefer the `demux` module.
pub struct UdpTransport<'d, A = Ipv4Endpoint> {
    stack: Stack<'d>,
    socket: UdpSocket<'d>,
    /// The destination of broadcasts, which has the IP version and the port of the socket.
    broadcast: A,
    send_timeout: Duration,
}

#[cfg(feature = "proto-ipv4")]
impl<'d> UdpTransport<'d, Ipv4Endpoint> {
    /// Binds `socket` to `port`, for IPv4. Discovery uses 255.255.255.255 and the same port.
    ///
    /// # Errors
    ///
    /// Returns a [`BindError`] if the socket is already bound.
    pub fn bind_v4(
        stack: Stack<'d>,
        mut socket: UdpSocket<'d>,
        port: u16,
    ) -> Result<Self, BindError> {
        socket.bind(port)?;
        let broadcast = Ipv4Endpoint::new(Ipv4Addr::BROADCAST, socket.endpoint().port);
        Ok(Self { stack, socket, broadcast, send_timeout: DEFAULT_SEND_TIMEOUT })
    }
}

#[cfg(feature = "proto-ipv6")]
impl<'d> UdpTransport<'d, SocketAddr> {
    /// Binds `socket` to `port`, for IPv6. Discovery uses ff02::1 and the same port.
    ///
    /// All members and seeds need IPv6 addresses. Datagrams to IPv4 addresses are dropped.
    ///
    /// Public addresses are not filtered, so a device with a global address needs encryption keys
    /// or a firewall. Otherwise, any host can join it, or use it to amplify traffic at a victim.
    ///
    /// # Errors
    ///
    /// Returns a [`BindError`] if the socket is already bound.
    pub fn bind_v6(
        stack: Stack<'d>,
        mut socket: UdpSocket<'d>,
        port: u16,
    ) -> Result<Self, BindError> {
        socket.bind(port)?;
        let broadcast = ([0xff02, 0, 0, 0, 0, 0, 0, 1], socket.endpoint().port).into();
        Ok(Self { stack, socket, broadcast, send_timeout: DEFAULT_SEND_TIMEOUT })
    }
}

impl<A: Copy + Into<SocketAddr>> UdpTransport<'_, A> {
    /// Sets how long a datagram may wait in the socket. The default of 50 ms suits Ethernet. Use
    /// about a second on PPP and 6LoWPAN, where the link itself is slower than that.
    pub fn set_send_timeout(&mut self, timeout: Duration) {
        self.send_timeout = timeout;
    }

    fn is_broadcast(&self, ip: IpAddr) -> bool {
        #[cfg(feature = "proto-ipv4")]
        if self
            .stack
            .config_v4()
            .and_then(|config| config.address.broadcast())
            .is_some_and(|broadcast| broadcast == ip)
        {
            return true;
        }
        ip.is_multicast() || ip == Ipv4Addr::BROADCAST
    }

    fn destination(&self, to: Remote<A>) -> Option<IpEndpoint> {
        let broadcast = self.broadcast.into();
        let to = match to {
            Remote::Unicast(to) => Some(to.into()).filter(|to| !self.is_broadcast(to.ip()))?,
            Remote::Broadcast => broadcast,
        };
        match to {
            #[cfg(feature = "proto-ipv4")]
            SocketAddr::V4(to) if broadcast.is_ipv4() => Some(to.into()),
            #[cfg(feature = "proto-ipv6")]
            SocketAddr::V6(to) if broadcast.is_ipv6() => Some(to.into()),
            _ => None,
        }
    }
}

impl<A: Address + From<SocketAddr> + Into<SocketAddr>> Transport for UdpTransport<'_, A> {
    type Address = A;

    fn local_address(&self) -> Option<A> {
        let mut address = self.broadcast.into();
        #[cfg(feature = "proto-ipv4")]
        if address.is_ipv4() {
            address.set_ip(self.stack.config_v4()?.address.address().into());
        }
        #[cfg(feature = "proto-ipv6")]
        if address.is_ipv6() {
            address.set_ip(self.stack.config_v6()?.address.address().into());
        }
        self.stack.is_link_up().then(|| address.into())
    }

    async fn receive(&mut self, buffer: &mut [u8]) -> Result<(usize, Remote<A>), TransportError> {
        let received = self.socket.recv_from(buffer).await;
        let (len, metadata) = received.map_err(|_| TransportError::Truncated)?;
        if metadata.local_address.is_none_or(|to| self.is_broadcast(to.into())) {
            return Ok((len, Remote::Broadcast));
        }
        let from = SocketAddr::new(metadata.endpoint.addr.into(), metadata.endpoint.port);
        Ok((len, Remote::Unicast(from.into())))
    }

    async fn send(&mut self, to: Remote<A>, datagram: &[u8]) -> Result<(), TransportError> {
        let to = self.destination(to).ok_or(TransportError::Unroutable)?;
        // This does not wait, because the previous datagram has been sent or discarded.
        self.socket.send_to(datagram, to).await.map_err(|error| match error {
            SendError::PacketTooLarge => TransportError::Oversized,
            SendError::NoRoute | SendError::SocketNotBound => TransportError::Unroutable,
        })?;
        let deadline = clock::from_embassy(Instant::now().saturating_add(self.send_timeout));
        if select(self.socket.flush(), clock::time_out_at(deadline)).await.is_first() {
            return Ok(());
        }
        warn!("a neighbor does not respond, or the driver is busy; reopening the socket");
        self.socket.close();
        self.socket.bind(self.broadcast.into().port()).map_err(|_| TransportError::Link)?;
        Err(TransportError::TimedOut)
    }

    fn supports_broadcast(&self) -> bool {
        true
    }

    fn is_unicast(address: A) -> bool {
        match address.into() {
            SocketAddr::V4(address) => Ipv4Endpoint::from(address).is_valid_unicast(),
            SocketAddr::V6(address) => {
                address.port() != 0
                    && !address.ip().is_unspecified()
                    && !address.ip().is_multicast()
            }
        }
    }
}

impl<A> fmt::Debug for UdpTransport<'_, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UdpTransport").finish_non_exhaustive()
    }
}
