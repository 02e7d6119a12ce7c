//! This host's addresses and routes, from which a node chooses the address to advertise.

mod private_addresses;
mod route_check;

use std::collections::{HashMap, HashSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{self, Duration};

use crate::normalize_address;

pub use private_addresses::PrivateAddresses;
pub use route_check::RouteCheckTimer;

/// How long the result of listing the interfaces is reused. A listing takes several system calls
/// for each address, and hosts of containers can have thousands.
pub(crate) const LISTING_MAX_AGE: Duration = Duration::from_secs(60);
/// The maximum number of peers whose routes [`common_source_ip`] examines.
const MAX_PEERS_CHECKED: usize = 4;

/// Returns the addresses of this host except loopback. The source addresses of the default routes
/// come first.
pub fn host_ips() -> Vec<IpAddr> {
    // These addresses are reserved for documentation, so they are never on a local network.
    let external_v4 = SocketAddr::from((Ipv4Addr::new(198, 51, 100, 1), 9));
    let external_v6 = SocketAddr::from((Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1), 9));
    let routed = [external_v4, external_v6].into_iter().filter_map(source_ip_for);
    routed.chain(interface_ips()).collect()
}

/// Returns the interface addresses of this host, with IPv4 first and link-local addresses last.
fn interface_ips() -> Vec<IpAddr> {
    let mut interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    // A loopback interface can also have a virtual address, which many hosts share.
    let loopback = interfaces
        .iter()
        .find(|interface| interface.is_loopback())
        .and_then(|interface| interface.index);
    interfaces.retain(|interface| loopback.is_none() || interface.index != loopback);
    interfaces.retain(|interface| interface.is_oper_up() && !interface.is_loopback());
    let mut groups: [Vec<_>; 4] = Default::default();
    for it in &interfaces {
        groups[2 * usize::from(it.is_link_local()) + usize::from(it.ip().is_ipv6())].push(it.ip());
    }
    groups.concat()
}

/// Returns the source address of packets to `members`, if they agree, if the first still uses
/// `source`, or if the host has lost it. This may run every second, so it lists no interfaces.
pub fn common_source_ip(
    source: IpAddr,
    members: impl Iterator<Item = SocketAddr>,
) -> Option<IpAddr> {
    let is_lost = is_ip_unassigned(source);
    // Each check opens sockets, so check a host with many members only once.
    let mut seen = HashSet::new();
    let hosts = members.filter(|member| !member.ip().is_loopback() && seen.insert(member.ip()));
    // The route to a member on this host only repeats that member's guess.
    let others = hosts.filter(|member| is_lost || (member.ip() != source && !is_assigned(*member)));
    let mut sources = others.take(MAX_PEERS_CHECKED).filter_map(advertisable_source_ip);
    let first = sources.find(|ip| is_lost || ip.is_ipv4() == source.is_ipv4())?;
    // On a multihomed host, no single address may be right for all members.
    (is_lost || first == source || sources.all(|ip| ip == first)).then_some(first)
}

/// Returns the source address that this host uses for packets to `peer`, unless that is loopback.
/// Ignores the route to a service address of IPVS, whose source all hosts share.
pub fn advertisable_source_ip(peer: SocketAddr) -> Option<IpAddr> {
    let ip = source_ip_for(peer)?;
    (ip != peer.ip() || is_local_ip(peer)).then_some(ip)
}

/// Returns the source address that this host uses for packets to `peer`, or `None` if there is no
/// route.
fn source_ip_for(peer: SocketAddr) -> Option<IpAddr> {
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

/// Returns `true` if packets to the IP address stay on this host. IPVS assigns every service
/// address to all hosts, on an interface that is down, but forwards its packets.
pub fn is_local_ip(address: SocketAddr) -> bool {
    let ip = address.ip().to_canonical();
    is_assigned(address) && (ip.is_loopback() || is_on_enabled_interface(ip))
}

/// Returns `true` if an interface has the IP address, without listing the interfaces.
fn is_assigned(address: SocketAddr) -> bool {
    let address = normalize_address(address);
    let mut any_port = address;
    any_port.set_port(0);
    let Ok(socket) = UdpSocket::bind(any_port) else { return false };
    // Binding also succeeds for broadcast addresses, and with `ip_nonlocal_bind`. IPv4 refuses to
    // route from such an address, and IPv6 does not choose it as a source (RFC 6724, rule 1).
    socket.local_addr().is_ok_and(|bound| match bound.ip() {
        ip if ip.is_loopback() => true,
        IpAddr::V4(_) => socket.connect(bound).is_ok(),
        ip => source_ip_for(bound) == Some(ip),
    })
}

fn is_on_enabled_interface(ip: IpAddr) -> bool {
    // Only addresses of this host get here, so peers cannot fill the map.
    static RESULTS: LazyLock<Mutex<HashMap<IpAddr, (bool, time::Instant)>>> =
        LazyLock::new(Default::default);
    let mut results = RESULTS.lock().unwrap_or_else(PoisonError::into_inner);
    results.retain(|_, (_, listed_at)| listed_at.elapsed() < LISTING_MAX_AGE);
    // If the listing fails, as it may in a sandbox, assume an ordinary address.
    let list = || (read_interface_up(ip).unwrap_or(true), time::Instant::now());
    results.entry(ip).or_insert_with(list).0
}

/// Reads the administrative state. The operational one is also down without a carrier, as at boot.
#[cfg(target_os = "linux")]
fn read_interface_up(ip: IpAddr) -> Option<bool> {
    use nix::net::if_::InterfaceFlags;

    let interfaces = nix::ifaddrs::getifaddrs().ok()?;
    let enabled = interfaces.filter(|it| it.flags.contains(InterfaceFlags::IFF_UP));
    Some(enabled.filter_map(|it| it.address).any(|address| match ip {
        IpAddr::V4(ip) => address.as_sockaddr_in().is_some_and(|it| it.ip() == ip),
        IpAddr::V6(ip) => address.as_sockaddr_in6().is_some_and(|it| it.ip() == ip),
    }))
}

/// Only Linux has IPVS.
#[cfg(not(target_os = "linux"))]
fn read_interface_up(_: IpAddr) -> Option<bool> {
    None
}

/// Returns `true` if `ip` is no longer assigned to any interface. Always returns `false` for IPv6
/// link-local addresses, which cannot be tested without knowing their interface.
fn is_ip_unassigned(ip: IpAddr) -> bool {
    let is_link_local = matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local());
    !is_link_local && !is_assigned(SocketAddr::new(ip, 0))
}

/// Detects a broadcast address by connecting a socket to it, which Linux allows only with
/// `SO_BROADCAST`. Unlike listing the interfaces, this also finds broadcast addresses that were not
/// configured explicitly.
pub fn has_broadcast_route(address: SocketAddr) -> bool {
    let Ok(socket) = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)) else { return false };
    // Connecting a UDP socket sends no packets.
    let is_denied =
        socket.connect(address).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
    is_denied && socket.set_broadcast(true).is_ok() && socket.connect(address).is_ok()
}
