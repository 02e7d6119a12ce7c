//! Parses seeds: the addresses or host names through which a member joins a cluster.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;
use std::sync::Arc;

use thiserror::Error;

use crate::blocking;
use crate::network::normalize_address;

/// The port used for seeds that do not specify one: 7946.
pub const DEFAULT_PORT: u16 = 7946;

/// The address or host name of a node to join through, such as `db.example.org`, `10.0.0.1:7946` or
/// `[fd00::1]:7946`. The port defaults to [`DEFAULT_PORT`]. A broadcast address such as
/// `10.0.0.255` starts [discovery](crate::Swim::join).
///
/// Methods that take seeds also accept strings and socket addresses, and report a malformed seed as
/// [`JoinFailure::Malformed`](crate::net::JoinFailure::Malformed). To validate a seed up front,
/// parse it (with clap, use `value_parser = str::parse::<Seed>`):
///
/// ```
/// use swim_tokio::net::Seed;
///
/// assert!("db.example.org".parse::<Seed>().is_ok());
/// assert!("db.example.org:http".parse::<Seed>().is_err());
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Seed(Arc<str>);

/// A parsed seed: either a socket address or a host name with a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ParsedSeed {
    Address(SocketAddr),
    Name { host: String, port: u16 },
}

impl Seed {
    /// Returns the string that this seed was created from.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn parse_target(&self) -> Result<ParsedSeed, SeedError> {
        if let Ok(address) = self.0.parse::<SocketAddr>() {
            return match address.port() {
                0 => Err(SeedError::Port),
                _ => Ok(ParsedSeed::Address(address)),
            };
        }
        let (host, port) = self.host_and_port()?;
        if host.is_empty() || host.contains(char::is_whitespace) {
            return Err(SeedError::Host);
        }
        Ok(match host.parse::<IpAddr>() {
            Ok(ip) => ParsedSeed::Address(SocketAddr::new(ip, port)),
            Err(_) => ParsedSeed::Name { host: host.to_owned(), port },
        })
    }

    /// Returns the socket address, or `None` if the seed is a host name or is malformed.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        match self.parse_target() {
            Ok(ParsedSeed::Address(address)) => Some(normalize_address(address)),
            Ok(ParsedSeed::Name { .. }) | Err(_) => None,
        }
    }

    fn host_and_port(&self) -> Result<(&str, u16), SeedError> {
        let in_brackets = self.0.strip_prefix('[').and_then(|text| text.rsplit_once(']'));
        let (host, port) = match in_brackets {
            Some((host, "")) => (host, None),
            Some((host, rest)) => (host, Some(rest.strip_prefix(':').ok_or(SeedError::Port)?)),
            None => match self.0.split_once(':') {
                Some((_, port)) if port.contains(':') => return Err(SeedError::NoBrackets),
                Some((host, port)) => (host, Some(port)),
                None => (&*self.0, None),
            },
        };
        let port = port.map_or(Some(DEFAULT_PORT), |port| port.parse().ok());
        Ok((host, port.filter(|port| *port != 0).ok_or(SeedError::Port)?))
    }

    /// Resolves this seed to all of its addresses with the system resolver. This is useful for
    /// settings that do not accept host names, such as
    /// [`Builder::advertise`](crate::Builder::advertise).
    ///
    /// # Errors
    ///
    /// Returns an error if the string is not a valid seed address, or if the host name cannot be
    /// resolved.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lookup finishes on its thread and the result is discarded. A
    /// new call starts over.
    pub async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        match self.parse_target() {
            Ok(ParsedSeed::Address(address)) => Ok(vec![address]),
            Ok(ParsedSeed::Name { host, port }) => {
                blocking::run_on_thread(move || Ok((host, port).to_socket_addrs()?.collect())).await
            }
            Err(error) => Err(io::Error::new(io::ErrorKind::InvalidInput, error)),
        }
    }
}

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Seed {
    type Err = SeedError;

    fn from_str(text: &str) -> Result<Self, SeedError> {
        let seed = Self::from(text);
        seed.parse_target().map(|_| seed)
    }
}

impl From<&str> for Seed {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl From<String> for Seed {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl From<SocketAddr> for Seed {
    fn from(address: SocketAddr) -> Self {
        address.to_string().into()
    }
}

/// Allows a borrowed list of seeds to be passed where seeds are expected.
impl<S: Clone + Into<Self>> From<&S> for Seed {
    fn from(seed: &S) -> Self {
        seed.clone().into()
    }
}

/// An error returned when a string is not a valid seed address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SeedError {
    /// The port is not a number from 1 to 65535.
    #[error("expected HOST or HOST:PORT, with a port from 1 to 65535")]
    Port,
    /// The host is empty or contains whitespace.
    #[error("expected HOST or HOST:PORT, but the host is empty or contains whitespace")]
    Host,
    /// An IPv6 address is not enclosed in brackets, so it cannot be told apart from the port.
    #[error("an IPv6 address needs brackets, as in [fd00::1]:7946")]
    NoBrackets,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_of_both_families_are_seeds() {
        let name = |host: &str| Ok(ParsedSeed::Name { host: host.into(), port: 7946 });
        let address = |text: &str| Ok(ParsedSeed::Address(text.parse().unwrap()));
        for (text, parse_target) in [
            ("db-1:7946", name("db-1")),
            ("swim.prod.svc.cluster.local.:7946", name("swim.prod.svc.cluster.local.")),
            ("10.0.0.1:7946", address("10.0.0.1:7946")),
            ("[::1]:7946", address("[::1]:7946")),
            ("[fe80::1%eth0]:7946", name("fe80::1%eth0")),
            ("[fe80::1%2]:7946", address("[fe80::1%2]:7946")),
            ("db-1", name("db-1")),
            ("10.0.0.1", address("10.0.0.1:7946")),
            ("[::1]", address("[::1]:7946")),
            ("[fe80::1%eth0]", name("fe80::1%eth0")),
        ] {
            let seed: Seed = text.parse().unwrap();
            assert_eq!((seed.parse_target(), seed.to_string().as_str()), (parse_target, text));
        }
    }

    #[test]
    fn an_invalid_seed_reports_the_reason() {
        for (text, why) in [
            ("", SeedError::Host),
            (":7946", SeedError::Host),
            ("[]:7946", SeedError::Host),
            ("db 1:7946", SeedError::Host),
            ("db-1:", SeedError::Port),
            ("db-1:http", SeedError::Port),
            ("db-1:65536", SeedError::Port),
            ("db-1:0", SeedError::Port),
            ("10.0.0.1:0", SeedError::Port),
            ("fd00::1:7946", SeedError::NoBrackets),
            ("fd00::1", SeedError::NoBrackets),
            ("[fd00::1]7946", SeedError::Port),
        ] {
            assert_eq!(text.parse::<Seed>(), Err(why), "{text}");
        }
    }

    #[test]
    fn addresses_and_strings_become_seeds() {
        let address = SocketAddr::from(([10, 0, 0, 1], 7946));
        let expected: Seed = "10.0.0.1:7946".parse().unwrap();
        let text = address.to_string();
        let all = [address.into(), (&address).into(), text.as_str().into(), (&text).into()];
        assert!(all.iter().all(|seed: &Seed| *seed == expected));
    }
}
