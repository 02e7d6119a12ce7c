//! Tracks how to reach advertised addresses that this host cannot use directly: IPv6 link-local
//! addresses (`fe80::/10`) and addresses of the other IP version. Also remembers the addresses to
//! which sending fails.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::lock::NonPoisoningMutex;

/// The maximum number of source addresses that [`ReachabilityCache::record_observed_source`]
/// remembers. Beyond this limit, the cache entry with the lowest address is dropped. That member's
/// next packet adds it again.
const MAX_OBSERVED_SOURCES: usize = 4_096;
/// The maximum number of addresses for which a send error is remembered. Beyond this limit, the
/// error for the lowest address is forgotten.
const MAX_SEND_ERRORS: usize = 256;

/// The host-specific information needed to reach the addresses that members advertise.
#[derive(Debug, Default)]
pub(crate) struct ReachabilityCache {
    /// The interface index (scope ID) for addresses in `fe80::/10`. The OS requires it (RFC 4007),
    /// but it differs between hosts, so members do not advertise it.
    ///
    /// All members with link-local addresses are assumed to be on the same link. The interface is
    /// taken from the bound address, or else from the first link-local peer.
    interface: AtomicU32,
    /// Maps the advertised address of a member to the source address of its packets, if their IP
    /// versions differ.
    observed_source: NonPoisoningMutex<BTreeMap<SocketAddr, SocketAddr>>,
    /// The error of the latest send to each address, if that send failed.
    send_errors: NonPoisoningMutex<BTreeMap<SocketAddr, io::ErrorKind>>,
}

impl ReachabilityCache {
    /// Creates the cache for a socket bound to `local`.
    pub(crate) fn new(local: SocketAddr) -> Self {
        let routes = Self::default();
        routes.strip_scope_id(local);
        routes
    }

    /// Converts an address reported by the OS to the form that members advertise, by removing its
    /// IPv6 scope ID if it names the cluster's network interface. The first scope ID seen
    /// determines that interface.
    pub(crate) fn strip_scope_id(&self, address: SocketAddr) -> SocketAddr {
        let scope = ipv6_scope_id(address);
        let known = self.interface.compare_exchange(0, scope, Ordering::Relaxed, Ordering::Relaxed);
        let is_ours = known.is_ok_and(|_| scope != 0) || known.is_err_and(|known| known == scope);
        if is_ours { with_scope_id(address, 0) } else { address }
    }

    /// Converts an advertised address to the form that the OS needs, by adding the scope ID to a
    /// link-local address.
    pub(crate) fn add_scope_id(&self, address: SocketAddr) -> SocketAddr {
        let is_link_local =
            matches!(address, SocketAddr::V6(v6) if v6.ip().is_unicast_link_local());
        match is_link_local && ipv6_scope_id(address) == 0 {
            true => with_scope_id(address, self.interface.load(Ordering::Relaxed)),
            false => address,
        }
    }

    /// Records that a member that advertises `advertised` sent a packet from `from`. If the IP
    /// versions differ, the member is dual-stack, and this host may be able to reach only `from`.
    pub(crate) fn record_observed_source(&self, advertised: SocketAddr, from: SocketAddr) {
        if advertised.is_ipv4() == from.is_ipv4() {
            return;
        }
        let mut observed = self.observed_source.lock();
        // A join request may come from a temporary port, which must not replace the usual one.
        let is_usual = |source: &SocketAddr| source.port() == advertised.port();
        if is_usual(&from) || !observed.get(&advertised).is_some_and(is_usual) {
            observed.insert(advertised, from);
        }
        if observed.len() > MAX_OBSERVED_SOURCES {
            observed.pop_first();
        }
    }

    /// Returns the source address observed for a member, as a fallback if this host cannot send to
    /// the advertised address.
    pub(crate) fn observed_source(&self, advertised: SocketAddr) -> Option<SocketAddr> {
        self.observed_source.lock().get(&advertised).copied()
    }

    /// Maps an [observed](Self::observed_source) source address back to the address that the member
    /// advertises. Other addresses are returned unchanged.
    pub(crate) fn advertised_address_for(&self, address: SocketAddr) -> SocketAddr {
        let observed = self.observed_source.lock();
        let advertised = observed.iter().find(|(_, from)| **from == address);
        advertised.map_or(address, |(advertised, _)| *advertised)
    }

    /// Records whether the latest send to `to` succeeded.
    pub(crate) fn record_send_result(&self, to: SocketAddr, result: Result<(), io::ErrorKind>) {
        let mut failed = self.send_errors.lock();
        match result {
            Ok(()) => _ = failed.remove(&to),
            Err(error) => _ = failed.insert(to, error),
        }
        if failed.len() > MAX_SEND_ERRORS {
            failed.pop_first();
        }
    }

    /// Returns the error of the latest send to `to`, or `None` if no failure is recorded.
    pub(crate) fn last_send_error(&self, to: SocketAddr) -> Option<io::ErrorKind> {
        self.send_errors.lock().get(&to).copied()
    }
}

fn ipv6_scope_id(address: SocketAddr) -> u32 {
    match address {
        SocketAddr::V4(_) => 0,
        SocketAddr::V6(v6) => v6.scope_id(),
    }
}

fn with_scope_id(mut address: SocketAddr, scope: u32) -> SocketAddr {
    if let SocketAddr::V6(v6) = &mut address {
        v6.set_scope_id(scope);
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn all_link_local_members_share_one_interface() {
        for routes in
            [ReachabilityCache::new(address("[fe80::1%3]:7946")), ReachabilityCache::default()]
        {
            assert_eq!(routes.strip_scope_id(address("[fe80::2%3]:1")), address("[fe80::2]:1"));
            assert_eq!(routes.add_scope_id(address("[fe80::9]:1")), address("[fe80::9%3]:1"));
            let elsewhere = address("[fe80::2%4]:1");
            assert_eq!(routes.add_scope_id(routes.strip_scope_id(elsewhere)), elsewhere);
        }
    }

    #[test]
    fn a_member_of_the_other_ip_version_is_found_where_its_packets_come_from() {
        let routes = ReachabilityCache::default();
        let (v4, v6, other) =
            (address("10.0.0.1:7"), address("[fd00::1]:7"), address("10.0.0.2:7"));
        routes.record_observed_source(v4, v6);
        routes.record_observed_source(other, v4);
        assert_eq!((routes.observed_source(v4), routes.observed_source(other)), (Some(v6), None));
        assert_eq!(
            (routes.advertised_address_for(v6), routes.advertised_address_for(other)),
            (v4, other)
        );
        for port in 1..=MAX_OBSERVED_SOURCES as u16 {
            routes.record_observed_source(SocketAddr::new(other.ip(), port), v6);
        }
        assert_eq!(routes.observed_source.lock().len(), MAX_OBSERVED_SOURCES);
    }

    #[test]
    fn a_failed_send_counts_until_the_next_one_to_this_address_succeeds() {
        let routes = ReachabilityCache::default();
        let [one, two] = [address("10.0.0.1:7"), address("10.0.0.2:7")];
        routes.record_send_result(one, Err(io::ErrorKind::NetworkUnreachable));
        routes.record_send_result(two, Ok(()));
        assert_eq!(routes.last_send_error(one), Some(io::ErrorKind::NetworkUnreachable));
        assert_eq!(routes.last_send_error(two), None);
        routes.record_send_result(one, Ok(()));
        assert_eq!(routes.last_send_error(one), None);
        for port in 0..=MAX_SEND_ERRORS as u16 {
            routes.record_send_result(
                SocketAddr::new(one.ip(), port),
                Err(io::ErrorKind::PermissionDenied),
            );
        }
        assert_eq!(routes.send_errors.lock().len(), MAX_SEND_ERRORS);
    }

    #[test]
    fn other_addresses_stay_as_they_are() {
        let routes = ReachabilityCache::new(address("[fe80::1%3]:7946"));
        for text in ["10.0.0.1:7", "[fd00::1]:7", "[::1]:7"] {
            assert_eq!(routes.strip_scope_id(address(text)), address(text));
            assert_eq!(routes.add_scope_id(address(text)), address(text));
        }
    }
}
