//! The networks that this member communicates with.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Net};
use swim_protocol::AddressPredicate;

use super::{Network, normalized};

/// Leading bits of an IPv6 address that carries an IPv4 one (RFC 4291, section 2.5.5.2).
const IPV4_MAPPED_BITS: u8 = 96;

/// The allowed networks. `None`: all.
#[derive(Clone, Debug, Default)]
pub(crate) struct AllowList(Option<Arc<[IpNet]>>);

impl AllowList {
    pub(crate) fn new(networks: Option<&[Network]>) -> Self {
        Self(networks.map(|networks| networks.iter().map(|it| as_ipv4(it.0)).collect()))
    }

    /// Whether packets from and to `address` pass.
    pub(crate) fn permits(&self, address: SocketAddr) -> bool {
        let ip = normalized(address).ip();
        self.0.as_ref().is_none_or(|networks| networks.iter().any(|network| network.contains(&ip)))
    }

    /// The same check for announced addresses, in the protocol. `None` without a list.
    pub(crate) fn predicate(&self) -> Option<AddressPredicate<SocketAddr>> {
        let list = self.clone();
        let permits = move |address: &SocketAddr| list.permits(*address);
        self.0.is_some().then(|| AddressPredicate::closure(permits))
    }

    /// The list as text, for a trace.
    pub(crate) fn name(&self) -> String {
        let networks = self.0.iter().flat_map(|networks| networks.iter());
        networks.map(IpNet::to_string).collect::<Vec<_>>().join(" ")
    }

    /// The list from its text, for a replay. `None` if the text is no list.
    #[cfg(any(test, feature = "trace"))]
    pub(crate) fn named(name: &str) -> Option<Self> {
        let networks: Result<Vec<Network>, _> = name.split_whitespace().map(str::parse).collect();
        Some(Self::new(Some(&networks.ok()?)))
    }
}

/// Addresses are compared as IPv4 if possible, so networks must be in that form too.
fn as_ipv4(network: IpNet) -> IpNet {
    let mapped = match network.addr() {
        IpAddr::V6(v6) if network.prefix_len() >= IPV4_MAPPED_BITS => v6.to_ipv4_mapped(),
        _ => None,
    };
    let within = |v4| Ipv4Net::new(v4, network.prefix_len() - IPV4_MAPPED_BITS).ok();
    mapped.and_then(within).map_or(network, IpNet::V4)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permits(networks: Option<&[&str]>, ip: &str) -> bool {
        let networks: Option<Vec<Network>> =
            networks.map(|list| list.iter().map(|text| text.parse().unwrap()).collect());
        let address = SocketAddr::new(ip.parse().unwrap(), 7_946);
        AllowList::new(networks.as_deref()).permits(address)
    }

    #[test]
    fn no_list_permits_all_and_an_empty_one_none() {
        assert!(permits(None, "203.0.113.9") && permits(None, "2001:db8::9"));
        assert!(!permits(Some(&[]), "127.0.0.1") && !permits(Some(&[]), "::1"));
    }

    #[test]
    fn a_list_is_found_again_by_its_name() {
        for networks in [&["10.0.0.0/8", "fd00::/16"][..], &[]] {
            let networks: Vec<Network> =
                networks.iter().map(|text| text.parse().unwrap()).collect();
            let list = AllowList::new(Some(&networks));
            assert_eq!(AllowList::named(&list.name()).map(|it| it.0), Some(list.0));
        }
        assert!(AllowList::named("10.0.0.0/8 elsewhere").is_none());
    }

    #[test]
    fn only_addresses_within_a_network_pass() {
        let list = Some(&["10.0.0.0/8", "fd00::/16"][..]);
        assert!(permits(list, "10.255.0.1") && permits(list, "fd00::7"));
        assert!(!permits(list, "11.0.0.1") && !permits(list, "fd01::7"));
        assert!(!permits(list, "::"), "IPv4 says nothing of IPv6");
    }

    #[test]
    fn ipv4_in_ipv6_clothes_is_ipv4_on_both_sides() {
        assert!(permits(Some(&["10.0.0.0/8"]), "::ffff:10.1.2.3"));
        assert!(!permits(Some(&["10.0.0.0/8"]), "::ffff:11.1.2.3"));
        assert!(permits(Some(&["::ffff:10.0.0.0/104"]), "10.1.2.3"));
        assert!(!permits(Some(&["::ffff:10.0.0.0/104"]), "11.1.2.3"));
        assert!(permits(Some(&["::ffff:0:0/96"]), "203.0.113.9"));
    }
}
