//! A [`Transport`] on an ordinary embassy-net socket.

use core::fmt;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};

use embassy_futures::select::select;
use embassy_net::udp::{BindError, SendError, UdpSocket};
use embassy_net::{IpEndpoint, Stack};
use embassy_time::{Duration, Instant};
use smoltcp::config::IFACE_NEIGHBOR_CACHE_COUNT;
use swim_protocol::{Address, Ipv4Endpoint};

use crate::clock;
use crate::error::InitError;
use crate::transport::{Remote, Transport, TransportError};

const ETHERNET_SEND_TIMEOUT: Duration = Duration::from_millis(50);
/// PPP and 6LoWPAN can take longer than [`ETHERNET_SEND_TIMEOUT`] to transmit a datagram.
const SLOW_SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// If the cluster is larger than its table, a node also talks to members that it does not list.
const NEIGHBORS_PER_MEMBER: usize = 2;

/// The longest datagram in a 6LoWPAN frame whose header omits both IP addresses. It leaves seven
/// bytes for fields that smoltcp omits, but other stacks may send.
const MAX_SIXLOWPAN_DATAGRAM_LEN: usize = 88;

/// A [`Transport`] on an embassy-net [`UdpSocket`], for IPv4 or IPv6.
///
/// Give the socket buffers for one outgoing datagram and for several incoming ones. A datagram to a
/// dead neighbor would block the socket forever, so after a [timeout](Self::set_send_timeout) the
/// socket is reopened, which also discards its unread datagrams. On Ethernet and Wi-Fi, prefer the
/// `demux` module.
///
/// Except on bare IP links, the socket depends on the stack's neighbor cache. A node starts only if
/// that has two entries for each row of its member table, so set
/// `SMOLTCP_IFACE_NEIGHBOR_CACHE_COUNT` in the build's environment. For 32 rows, add this to
/// `.cargo/config.toml`:
///
/// ```toml
/// [env]
/// SMOLTCP_IFACE_NEIGHBOR_CACHE_COUNT = "64"
/// ```
///
/// smoltcp still looks up only one neighbor per second, and keeps a replaced host's MAC address for
/// a minute.
///
/// # 6LoWPAN
///
/// Use link-local addresses that are derived from the MAC address, and
/// `Config::radio().with_max_datagram_len(88)`. Each datagram then fits in one frame, which `start`
/// checks. That is too short for a key, which needs 111 bytes plus the metadata, so rely on
/// link-layer security, or call `allow_fragments`.
pub struct UdpTransport<'d, A = Ipv4Endpoint> {
    stack: Stack<'d>,
    socket: UdpSocket<'d>,
    /// The destination of broadcasts, which has the IP version and the port of the socket.
    broadcast: A,
    send_timeout: Duration,
    allows_fragments: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Medium {
    BareIp,
    Ethernet,
    /// With the interface identifier that is derived from the MAC address.
    Sixlowpan([u8; 8]),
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
        Ok(Self::new(stack, socket, broadcast))
    }
}

#[cfg(feature = "proto-ipv6")]
impl<'d> UdpTransport<'d, SocketAddr> {
    /// Binds `socket` to `port`, for IPv6. Discovery uses ff02::1 and the same port.
    ///
    /// All members and seeds need IPv6 addresses. Datagrams to IPv4 addresses are dropped.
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
        Ok(Self::new(stack, socket, broadcast))
    }
}

impl<'d, A: Copy + Into<SocketAddr>> UdpTransport<'d, A> {
    /// Sets how long a datagram may wait in the socket. The default is 50 ms on Ethernet, and a
    /// second on PPP and 6LoWPAN.
    pub fn set_send_timeout(&mut self, timeout: Duration) {
        self.send_timeout = timeout;
    }

    /// Lets a node start on 6LoWPAN although its datagrams do not fit into one frame, which holds
    /// 88 bytes between link-local addresses that are derived from the MAC addresses, 72 between
    /// other link-local addresses, and otherwise 56.
    ///
    /// Call this only if the firmware enables smoltcp's feature `proto-sixlowpan-fragmentation`,
    /// without which the stack drops longer datagrams.
    ///
    /// Fragments cause slow joins and false deaths, because smoltcp has a single reassembly buffer,
    /// which a datagram that has lost a fragment holds for 60 s. Raise
    /// `SMOLTCP_REASSEMBLY_BUFFER_COUNT` in the build's environment, at 1.5 KB of RAM per buffer.
    pub fn allow_fragments(&mut self) {
        self.allows_fragments = true;
    }

    fn new(stack: Stack<'d>, socket: UdpSocket<'d>, broadcast: A) -> Self {
        let is_ethernet = Medium::of(stack) == Medium::Ethernet;
        let send_timeout = if is_ethernet { ETHERNET_SEND_TIMEOUT } else { SLOW_SEND_TIMEOUT };
        Self { stack, socket, broadcast, send_timeout, allows_fragments: false }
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

    fn check_settings(&self, max_members: usize, max_len: u16) -> Result<(), InitError> {
        let medium = Medium::of(self.stack);
        if let Medium::Sixlowpan(derived_id) = medium
            && !self.allows_fragments
        {
            let ip = self.local_address().map(|address| address.into().ip());
            let capacity = max_sixlowpan_datagram_len(ip, derived_id);
            if usize::from(max_len) > capacity {
                return Err(InitError::FrameTooShort { max_len, capacity });
            }
        }
        let capacity = IFACE_NEIGHBOR_CACHE_COUNT;
        let required = max_members.saturating_mul(NEIGHBORS_PER_MEMBER);
        if medium != Medium::BareIp && capacity < required {
            return Err(InitError::NeighborCacheTooSmall { capacity, required });
        }
        Ok(())
    }
}

impl<A> fmt::Debug for UdpTransport<'_, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UdpTransport").finish_non_exhaustive()
    }
}

impl Medium {
    fn of(stack: Stack<'_>) -> Self {
        // The address cannot be matched, because the firmware's features select its variants.
        let address = stack.hardware_address();
        match address.as_eui_64() {
            None => Self::BareIp,
            Some(id) if address.as_bytes().len() == id.len() => Self::Sixlowpan(id),
            Some(_) => Self::Ethernet,
        }
    }
}

/// Returns the longest datagram that fits into a frame between `ip` and an address of the same
/// kind (RFC 6282, 3.1.1). An unknown address is assumed to be of the shortest kind.
fn max_sixlowpan_datagram_len(ip: Option<IpAddr>, derived_id: [u8; 8]) -> usize {
    let Some(IpAddr::V6(ip)) = ip else { return MAX_SIXLOWPAN_DATAGRAM_LEN };
    match ip.octets() {
        [0xfe, 0x80, 0, 0, 0, 0, 0, 0, id @ ..] if id == derived_id => MAX_SIXLOWPAN_DATAGRAM_LEN,
        [0xfe, 0x80, 0, 0, 0, 0, 0, 0, ..] => MAX_SIXLOWPAN_DATAGRAM_LEN - 2 * 8,
        _ => MAX_SIXLOWPAN_DATAGRAM_LEN - 2 * 16,
    }
}
