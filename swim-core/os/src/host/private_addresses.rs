//! The addresses that count as private on this host.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use swim_protocol::driver::is_globally_routable;
use swim_protocol::unstable::is_private_to;

use super::{LISTING_MAX_AGE, host_ips, source_ip_for};

/// The minimum time between two route lookups, so that a flood does not cause system calls.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// The addresses with which a member may talk in cleartext: those that are not globally routable,
/// and the IPv6 /64 of each interface. A node's default filter knows only its own /64.
#[derive(Debug)]
pub struct PrivateAddresses {
    /// The address of the socket, which is local even where interfaces cannot be listed.
    bound: IpAddr,
    host_ips: Mutex<HostIps>,
}

/// The addresses of this host. Routers can change the prefix at any time.
#[derive(Debug, Default)]
struct HostIps {
    ips: Vec<IpAddr>,
    listed_at: Option<Instant>,
    looked_up_at: Option<Instant>,
}

impl PrivateAddresses {
    /// Creates the set for a socket that is bound to `bound`.
    pub fn new(bound: IpAddr) -> Self {
        Self { bound: bound.to_canonical(), host_ips: Mutex::default() }
    }

    /// Returns whether `ip` is private. This may list the interfaces, once a minute.
    pub fn contains(&self, ip: IpAddr) -> bool {
        match ip.to_canonical() {
            ip if !is_globally_routable(ip) => true,
            IpAddr::V4(_) => false,
            IpAddr::V6(ip) => {
                let host_ips = || self.host_ips.lock().unwrap_or_else(PoisonError::into_inner);
                share_subnet(self.bound, ip) || host_ips().has_subnet_of(ip)
            }
        }
    }
}

impl HostIps {
    fn has_subnet_of(&mut self, peer: Ipv6Addr) -> bool {
        if self.listed_at.is_none_or(|at| at.elapsed() > LISTING_MAX_AGE) {
            self.listed_at = Some(Instant::now());
            let ips = host_ips();
            // Without a free file descriptor, the host seems to have no addresses.
            if !ips.is_empty() {
                self.ips = ips;
            }
        }
        self.ips.iter().any(|&local| share_subnet(local, peer)) || self.look_up_route(peer)
    }

    /// Returns whether the route to `peer` reveals a subnet that is newer than the listing.
    fn look_up_route(&mut self, peer: Ipv6Addr) -> bool {
        if self.looked_up_at.is_some_and(|at| at.elapsed() < LOOKUP_INTERVAL) {
            return false;
        }
        self.looked_up_at = Some(Instant::now());
        // Any port will do, because nothing is sent.
        let Some(source) = source_ip_for((peer, 9).into()) else { return false };
        let is_local = share_subnet(source, peer);
        if is_local {
            self.ips.push(source);
        }
        is_local
    }
}

fn share_subnet(local: IpAddr, peer: Ipv6Addr) -> bool {
    is_private_to(&SocketAddr::from((peer, 0)), &SocketAddr::from((local, 0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn only_ipv6_neighbors_of_a_public_address_are_private() {
        let private = PrivateAddresses::new(ip("2606:4700:0:1::1"));
        assert!(private.contains(ip("2606:4700:0:1:ffff::2")));
        assert!(!private.contains(ip("2606:4700:0:2::1")));
        assert!(!PrivateAddresses::new(ip("8.8.8.8")).contains(ip("8.8.8.9")));
        for text in ["::ffff:8.8.8.8", "::8.8.8.8"] {
            assert!(!PrivateAddresses::new(ip("::")).contains(ip(text)), "{text}");
        }
    }
}
