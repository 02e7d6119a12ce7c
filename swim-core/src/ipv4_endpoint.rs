//! A compact IPv4 socket address for microcontrollers.

use core::fmt;
use core::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

use crate::address::{Address, Reach};

/// An IPv4 address and a UDP port, stored in 8 bytes.
///
/// On the wire, an endpoint is encoded as a [`SocketAddr`], so microcontrollers and servers can
/// share a cluster. An IPv6 address decodes to [`Endpoint::UNREACHABLE`]. A node neither stores nor
/// gossips members with that address, and therefore has a partial view of the cluster; see
/// [`Node::has_partial_view`](crate::Node::has_partial_view).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint(SocketAddrV4);

impl Endpoint {
    /// The placeholder for any address that is not IPv4.
    pub const UNREACHABLE: Self = Self::new(Ipv4Addr::UNSPECIFIED, 0);

    /// Creates an endpoint from an IP address and a port.
    pub const fn new(ip: Ipv4Addr, port: u16) -> Self {
        Self(SocketAddrV4::new(ip, port))
    }

    /// Returns the IP address.
    pub const fn ip(self) -> Ipv4Addr {
        *self.0.ip()
    }

    /// Returns the UDP port.
    pub const fn port(self) -> u16 {
        self.0.port()
    }

    /// Returns whether this endpoint can be a member's address: the port is not 0, and the IP
    /// address is not unspecified, multicast or broadcast.
    pub const fn is_valid_unicast(self) -> bool {
        let ip = self.ip();
        self.port() != 0 && !ip.is_unspecified() && !ip.is_multicast() && !ip.is_broadcast()
    }
}

impl Address for Endpoint {
    fn reach(&self) -> Reach {
        self.0.reach()
    }

    fn with_host_of(self, other: Self) -> Self {
        Self(self.0.with_host_of(other.0))
    }

    fn wildcard_to_loopback(&self) -> Option<Self> {
        self.0.wildcard_to_loopback().map(Self)
    }

    fn subnet(&self) -> u64 {
        self.0.subnet()
    }

    fn host(&self) -> u64 {
        self.0.host()
    }

    fn is_reachable(&self) -> bool {
        self.is_valid_unicast()
    }
}

impl From<SocketAddrV4> for Endpoint {
    fn from(address: SocketAddrV4) -> Self {
        Self(address)
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        match address {
            SocketAddr::V4(address) => Self(address),
            SocketAddr::V6(_) => Self::UNREACHABLE,
        }
    }
}

impl From<Endpoint> for SocketAddr {
    fn from(endpoint: Endpoint) -> Self {
        endpoint.0.into()
    }
}

impl From<Endpoint> for SocketAddrV4 {
    fn from(endpoint: Endpoint) -> Self {
        endpoint.0
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(feature = "defmt")]
impl defmt::Format for Endpoint {
    fn format(&self, f: defmt::Formatter<'_>) {
        let [a, b, c, d] = self.ip().octets();
        defmt::write!(f, "{}.{}.{}.{}:{}", a, b, c, d, self.port());
    }
}

impl Serialize for Endpoint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if *self == Self::UNREACHABLE {
            // The original IPv6 address was discarded during decoding, so it cannot be encoded
            // again.
            return Err(ser::Error::custom("not an IPv4 address"));
        }
        SocketAddr::V4(self.0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Endpoint {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return SocketAddr::deserialize(deserializer).map(Self::from);
        }
        Ok(match EncodedSocketAddr::deserialize(deserializer)? {
            EncodedSocketAddr::V4(ip, port) => Self::new(ip.into(), port),
            EncodedSocketAddr::V6(..) => Self::UNREACHABLE,
        })
    }
}

/// The binary encoding of a [`SocketAddr`].
#[derive(Deserialize)]
#[expect(dead_code, reason = "an IPv6 address is only skipped")]
enum EncodedSocketAddr {
    V4([u8; 4], u16),
    V6([u8; 16], u16),
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise, microcontrollers and servers would sort the members into different rings.
    #[test]
    fn an_endpoint_has_the_host_and_the_subnet_of_its_socket_address() {
        let address = SocketAddr::from(([10, 1, 2, 3], 7_946));
        let endpoint = Endpoint::from(address);
        assert_eq!((endpoint.host(), endpoint.subnet()), (address.host(), address.subnet()));
    }
}
