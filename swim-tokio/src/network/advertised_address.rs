//! Selects the address that a member advertises, and updates it when the routes change.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use super::{IpAllowList, normalize_address};

/// The maximum number of peers whose routes [`AdvertisedAddress::update_from_routes`] examines.
const MAX_PEERS_CHECKED: usize = 4;

/// The address that this member advertises to its peers.
///
/// An address configured by the operator never changes automatically. Without a configured address,
/// the member advertises the source address of its packets: the local source address or, behind
/// NAT, the address that peers observe.
#[derive(Clone, Debug)]
pub(crate) struct AdvertisedAddress {
    /// The initial address. [`update_for_peer`](Self::update_for_peer) and
    /// [`update_from_routes`](Self::update_from_routes) return later addresses, which have the same
    /// port.
    pub address: SocketAddr,
    /// Whether the operator configured the address.
    is_configured: bool,
    /// The local source IP address that corresponds to the advertised address. Only set if the
    /// socket is bound to the wildcard address.
    pub source: Option<IpAddr>,
    allow: IpAllowList,
}

impl AdvertisedAddress {
    /// Selects the initial address for a socket bound to `local`, given
    /// [`Builder::advertise`](crate::Builder::advertise). Port 0 is replaced with the bound port,
    /// and an unspecified IP address with the host's default address.
    pub(crate) fn new(
        local: SocketAddr,
        advertise: Option<SocketAddr>,
        allow: IpAllowList,
    ) -> Self {
        let wanted = normalize_address(advertise.unwrap_or(local));
        let port = if wanted.port() == 0 { local.port() } else { wanted.port() };
        let is_wildcard = wanted.ip().is_unspecified();
        let ip =
            if is_wildcard { choose_ip(wanted.ip(), &host_ips(), &allow) } else { wanted.ip() };
        Self {
            address: SocketAddr::new(ip, port),
            is_configured: advertise.is_some() && !is_wildcard,
            source: is_wildcard.then_some(ip),
            allow,
        }
    }

    /// Updates the address before a packet is sent to `peer`, and returns the new address if it
    /// changed. A member without peers advertises the source address of its packets to the first
    /// peer. For later peers, the address changes only if other hosts cannot reach the current one.
    pub(crate) fn update_for_peer(
        &mut self,
        peer: SocketAddr,
        is_alone: bool,
    ) -> Option<SocketAddr> {
        let source = self.source?;
        if peer.ip().is_loopback() || !(is_alone || source.is_loopback()) {
            return None;
        }
        self.change_source_ip(source_ip_for(peer)?)
    }

    /// Checks that this host still has the advertised address and uses it as the source address for
    /// packets to `members`. Returns the new address if it changed.
    pub(crate) fn update_from_routes(
        &mut self,
        members: impl Iterator<Item = SocketAddr>,
    ) -> Option<SocketAddr> {
        let source = self.source?;
        let is_lost = is_ip_unassigned(source);
        let others = members.filter(|member| !member.ip().is_loopback());
        let mut sources = others.take(MAX_PEERS_CHECKED).filter_map(source_ip_for);
        let first = sources.find(|ip| is_lost || ip.is_ipv4() == source.is_ipv4())?;
        // On a multihomed host, no single address may be right for all members.
        let is_unanimous = sources.all(|ip| ip == first);
        if is_lost || is_unanimous { self.change_source_ip(first) } else { None }
    }

    /// Returns whether to advertise `observed`, the source address that peers see when they cannot
    /// reach the advertised address. Always returns `false` if the operator configured the address.
    pub(crate) fn should_adopt_observed(&self, observed: SocketAddr) -> bool {
        !self.is_configured && !observed.ip().is_loopback() && self.allow.permits(observed)
    }

    /// Records that the operator has configured a new address, which disables automatic updates.
    pub(crate) fn disable_auto_update(&mut self) {
        self.is_configured = true;
        self.source = None;
    }

    fn change_source_ip(&mut self, ip: IpAddr) -> Option<SocketAddr> {
        let address = SocketAddr::new(ip, self.address.port());
        if self.source == Some(ip) || !self.allow.permits(address) {
            return None;
        }
        self.source = Some(ip);
        Some(address)
    }
}

/// Returns the IP address to advertise before any peer is known: the first of the host's addresses
/// that is allowed, or else loopback. If the default filter rejects them all, the result is one of
/// them, so that the start fails instead of leaving a member that no other host can reach.
fn choose_ip(unspecified: IpAddr, host_ips: &[IpAddr], allow: &IpAllowList) -> IpAddr {
    let is_v4 = unspecified.is_ipv4();
    let loopback: IpAddr =
        if is_v4 { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
    let mut candidates = host_ips.iter().copied().filter(|ip| !is_v4 || ip.is_ipv4());
    let rejected = candidates.clone().next().filter(|_| allow.is_socket_default());
    candidates.find(|ip| allow.permits(SocketAddr::new(*ip, 0))).or(rejected).unwrap_or(loopback)
}

/// Returns the addresses of this host except loopback. The source addresses of the default routes
/// come first.
pub(super) fn host_ips() -> Vec<IpAddr> {
    // These addresses are reserved for documentation, so they are never on a local network.
    let external_v4 = SocketAddr::from((Ipv4Addr::new(198, 51, 100, 1), 9));
    let external_v6 = SocketAddr::from((Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1), 9));
    let routed = [external_v4, external_v6].into_iter().filter_map(source_ip_for);
    routed.chain(interface_ips()).collect()
}

/// Returns the source address that this host uses for packets to `peer`, or `None` if there is no
/// route.
pub(crate) fn source_ip_for(peer: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match peer {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    // A seed may be a broadcast address. IPv6 has no broadcast, so its sockets may reject the
    // option.
    let _ = socket.set_broadcast(true);
    // Connecting a UDP socket sends no packets.
    socket.connect(peer).ok()?;
    let source = socket.local_addr().ok()?.ip();
    (!source.is_unspecified() && !source.is_loopback()).then_some(source)
}

/// Returns `true` if `ip` is no longer assigned to any interface. Always returns `false` for IPv6
/// link-local addresses, which cannot be tested without knowing their interface.
fn is_ip_unassigned(ip: IpAddr) -> bool {
    let is_link_local = matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local());
    !is_link_local && UdpSocket::bind((ip, 0)).is_err()
}

/// Returns the interface addresses of this host, with IPv4 first and link-local addresses last.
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

/// Returns no addresses. On systems other than Linux, the route to the first peer determines the
/// advertised address.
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

    fn advertised(local: &str, advertise: Option<&str>) -> AdvertisedAddress {
        AdvertisedAddress::new(address(local), advertise.map(address), IpAllowList::default())
    }

    #[test]
    fn an_advertised_port_defaults_to_the_bound_one() {
        for (advertise, expected) in [
            (None, "10.0.0.1:7946"),
            (Some("1.2.3.4:0"), "1.2.3.4:7946"),
            (Some("1.2.3.4:80"), "1.2.3.4:80"),
        ] {
            let advertised = advertised("10.0.0.1:7946", advertise);
            assert_eq!(advertised.address, address(expected));
        }
    }

    #[test]
    fn a_socket_bound_to_all_addresses_advertises_a_real_one() {
        for local in ["0.0.0.0:7946", "[::]:7946"] {
            let chosen = advertised(local, None).address;
            assert!(!chosen.ip().is_unspecified(), "{chosen}");
            assert_eq!(chosen.port(), 7946);
        }
    }

    #[test]
    fn the_automatic_address_is_the_first_allowed_one() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let (any, public, private) = (ip("0.0.0.0"), ip("11.0.0.1"), ip("10.0.0.1"));
        let choose = |host_ips: &[IpAddr], accepts_cleartext| {
            choose_ip(any, host_ips, &IpAllowList::for_socket((any, 0).into(), accepts_cleartext))
        };
        assert_eq!(choose(&[public, private], true), private);
        assert_eq!(choose(&[public, private], false), public);
        assert_eq!(choose(&[public], true), public, "the start fails with this address");
        assert_eq!(choose(&[], true), Ipv4Addr::LOCALHOST);
    }

    #[test]
    fn a_public_observed_address_is_adopted_only_if_encryption_is_required() {
        let local = address("10.0.0.1:7946");
        for accepts_cleartext in [false, true] {
            let allow = IpAllowList::for_socket(local, accepts_cleartext);
            let advertised = AdvertisedAddress::new(local, None, allow);
            assert_eq!(advertised.should_adopt_observed(address("11.0.0.1:1")), !accepts_cleartext);
        }
    }

    #[test]
    fn the_observed_address_is_advertised_unless_one_is_configured() {
        let observed = address("192.0.2.7:4711");
        for (local, advertise, changes) in [
            ("10.0.0.1:7946", None, true),
            ("0.0.0.0:7946", None, true),
            ("0.0.0.0:7946", Some("0.0.0.0:80"), true),
            ("0.0.0.0:7946", Some("1.2.3.4:80"), false),
        ] {
            let advertised = advertised(local, advertise);
            assert_eq!(
                advertised.should_adopt_observed(observed),
                changes,
                "{local} {advertise:?}"
            );
            assert!(
                !advertised.should_adopt_observed(address("127.0.0.1:7946")),
                "of no use to others"
            );
        }
    }

    #[test]
    fn only_an_address_chosen_by_default_follows_the_routes() {
        let peer = address("127.0.0.2:7946");
        for (local, advertise) in [("127.0.0.1:1", None), ("0.0.0.0:1", Some("1.2.3.4:1"))] {
            let mut advertised = advertised(local, advertise);
            assert_eq!(advertised.source, None);
            assert_eq!(advertised.update_for_peer(address("192.0.2.1:1"), true), None);
            assert_eq!(advertised.update_from_routes([peer].into_iter()), None);
        }
    }
}
