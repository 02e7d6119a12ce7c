//! The address that a member announces, and when it changes.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use super::{AllowList, normalized};

/// How many members [`Advertised::check`] checks routes to.
const PEERS_CHECKED_MAX: usize = 4;

/// The address that this member announces.
///
/// An address set by the operator stays. Otherwise it is the source address of packets to other
/// members: as this machine sends them, or behind NAT as they arrive.
#[derive(Clone, Debug)]
pub(crate) struct Advertised {
    /// The first one. [`note_peer`](Self::note_peer) and [`check`](Self::check) return later ones,
    /// with the same port.
    pub address: SocketAddr,
    /// The operator set the address.
    is_set: bool,
    /// The address of this machine behind it, if the socket listens on all addresses.
    pub source: Option<IpAddr>,
    allow: AllowList,
}

impl Advertised {
    /// For a socket bound to `local` and [`Options::advertise`](crate::Options::advertise). Port 0
    /// stands for the bound port, an unspecified address for the default one.
    pub(crate) fn new(local: SocketAddr, advertise: Option<SocketAddr>, allow: AllowList) -> Self {
        let wanted = normalized(advertise.unwrap_or(local));
        let port = if wanted.port() == 0 { local.port() } else { wanted.port() };
        let is_open = wanted.ip().is_unspecified();
        let ip = if is_open { default_ip(wanted.ip(), &allow) } else { wanted.ip() };
        Self {
            address: SocketAddr::new(ip, port),
            is_set: advertise.is_some() && !is_open,
            source: is_open.then_some(ip),
            allow,
        }
    }

    /// Call this before a packet is sent to `peer`. A member that is alone announces the source
    /// address of packets to its first peer. Later peers change it only if it cannot be reached
    /// from other machines. Returns the new address, if it changed.
    pub(crate) fn note_peer(&mut self, peer: SocketAddr, is_alone: bool) -> Option<SocketAddr> {
        let source = self.source?;
        if peer.ip().is_loopback() || !(is_alone || source.is_loopback()) {
            return None;
        }
        self.change_source(source_ip(peer)?)
    }

    /// Checks whether this machine still has the announced address and sends from it to other
    /// `members`. Returns the new address, if it changed.
    pub(crate) fn check(
        &mut self,
        members: impl Iterator<Item = SocketAddr>,
    ) -> Option<SocketAddr> {
        let source = self.source?;
        let is_lost = is_gone(source);
        let others = members.filter(|member| !member.ip().is_loopback());
        let mut sources = others.take(PEERS_CHECKED_MAX).filter_map(source_ip);
        let first = sources.find(|ip| is_lost || ip.is_ipv4() == source.is_ipv4())?;
        // If the machine has several networks, no address is right for all members.
        let is_unanimous = sources.all(|ip| ip == first);
        if is_lost || is_unanimous { self.change_source(first) } else { None }
    }

    /// The other members cannot reach the announced address, and see packets from `observed`.
    /// Returns whether `observed` is announced from now on: not if the operator set an address.
    pub(crate) fn observe(&self, observed: SocketAddr) -> bool {
        !self.is_set && !observed.ip().is_loopback() && self.allow.permits(observed)
    }

    /// The operator has set another address.
    pub(crate) fn set(&mut self) {
        self.is_set = true;
        self.source = None;
    }

    fn change_source(&mut self, ip: IpAddr) -> Option<SocketAddr> {
        let address = SocketAddr::new(ip, self.address.port());
        if self.source == Some(ip) || !self.allow.permits(address) {
            return None;
        }
        self.source = Some(ip);
        Some(address)
    }
}

/// The address to announce before another member is known: the source address of packets to the
/// internet, or that of an interface, or loopback.
fn default_ip(unspecified: IpAddr, allow: &AllowList) -> IpAddr {
    // Reserved for documentation, so never local.
    let world_v4 = SocketAddr::from((Ipv4Addr::new(198, 51, 100, 1), 9));
    let world_v6 = SocketAddr::from((Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1), 9));
    let is_v4 = unspecified.is_ipv4();
    let (worlds, loopback) = match is_v4 {
        true => (&[world_v4][..], IpAddr::from(Ipv4Addr::LOCALHOST)),
        false => (&[world_v4, world_v6][..], IpAddr::from(Ipv6Addr::LOCALHOST)),
    };
    let routed = worlds.iter().copied().filter_map(source_ip);
    let of_interfaces = interface_ips().into_iter().filter(|ip| !is_v4 || ip.is_ipv4());
    let mut candidates = routed.chain(of_interfaces);
    candidates.find(|ip| allow.permits(SocketAddr::new(*ip, 0))).unwrap_or(loopback)
}

/// The address from which this machine sends to `peer`. `None` without a route.
fn source_ip(peer: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match peer {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    // A seed may be a broadcast address. IPv6 has none, and may reject the option.
    let _ = socket.set_broadcast(true);
    // With UDP, this sends nothing.
    socket.connect(peer).ok()?;
    let source = socket.local_addr().ok()?.ip();
    (!source.is_unspecified() && !source.is_loopback()).then_some(source)
}

/// Whether no interface has the address any more. False for link-local addresses, which cannot be
/// tested without their interface.
fn is_gone(ip: IpAddr) -> bool {
    let is_of_link = matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local());
    !is_of_link && UdpSocket::bind((ip, 0)).is_err()
}

/// The addresses of this machine: IPv4 first, link-local ones last.
#[cfg(target_os = "linux")]
fn interface_ips() -> Vec<IpAddr> {
    use nix::net::if_::InterfaceFlags;

    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let up = interfaces.filter(|interface| {
        let is_up = InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING;
        interface.flags.contains(is_up) && !interface.flags.contains(InterfaceFlags::IFF_LOOPBACK)
    });
    let ip = |interface: nix::ifaddrs::InterfaceAddress| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))
    };
    let mut ips: Vec<IpAddr> = up.filter_map(ip).collect();
    ips.sort_by_key(|ip| match ip {
        IpAddr::V4(v4) => (v4.is_link_local(), 0),
        IpAddr::V6(v6) => (v6.is_unicast_link_local(), 1),
    });
    ips
}

/// On other systems, the first known member decides.
#[cfg(not(target_os = "linux"))]
fn interface_ips() -> Vec<IpAddr> {
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn advertised(local: &str, advertise: Option<&str>) -> Advertised {
        Advertised::new(address(local), advertise.map(address), AllowList::default())
    }

    #[test]
    fn an_advertised_port_defaults_to_the_bound_one() {
        for (advertise, announced) in [
            (None, "10.0.0.1:7946"),
            (Some("1.2.3.4:0"), "1.2.3.4:7946"),
            (Some("1.2.3.4:80"), "1.2.3.4:80"),
        ] {
            let advertised = advertised("10.0.0.1:7946", advertise);
            assert_eq!(advertised.address, address(announced));
        }
    }

    #[test]
    fn a_socket_bound_to_all_addresses_advertises_a_real_one() {
        for local in ["0.0.0.0:7946", "[::]:7946"] {
            let announced = advertised(local, None).address;
            assert!(!announced.ip().is_unspecified(), "{announced}");
            assert_eq!(announced.port(), 7946);
        }
    }

    #[test]
    fn what_others_see_is_announced_unless_the_operator_says_otherwise() {
        let observed = address("192.0.2.7:4711");
        for (local, advertise, changes) in [
            ("10.0.0.1:7946", None, true),
            ("0.0.0.0:7946", None, true),
            ("0.0.0.0:7946", Some("0.0.0.0:80"), true),
            ("0.0.0.0:7946", Some("1.2.3.4:80"), false),
        ] {
            let advertised = advertised(local, advertise);
            assert_eq!(advertised.observe(observed), changes, "{local} {advertise:?}");
            assert!(!advertised.observe(address("127.0.0.1:7946")), "of no use to others");
        }
    }

    #[test]
    fn only_an_address_chosen_by_default_follows_the_routes() {
        let peer = address("127.0.0.2:7946");
        for (local, advertise) in [("127.0.0.1:1", None), ("0.0.0.0:1", Some("1.2.3.4:1"))] {
            let mut advertised = advertised(local, advertise);
            assert_eq!(advertised.source, None);
            assert_eq!(advertised.note_peer(address("192.0.2.1:1"), true), None);
            assert_eq!(advertised.check([peer].into_iter()), None);
        }
    }
}
