//! The address or name of a node to join through.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;
use std::sync::Arc;

use thiserror::Error;

use crate::blocking;
use crate::network::normalized;

/// The port of seeds without one: 7946.
pub const DEFAULT_PORT: u16 = 7946;

/// A node to join through: `db.example.org`, `10.0.0.1:7946` or `[fd00::1]:7946`. The default port
/// is [`DEFAULT_PORT`]. A broadcast address such as `10.0.0.255` starts
/// [discovery](crate::Swim::join).
///
/// Calls that take seeds also take strings and socket addresses. They report a malformed one as
/// [`JoinFailure::Malformed`](crate::JoinFailure::Malformed). To check it before, parse it (with
/// clap: `value_parser = str::parse::<Seed>`):
///
/// ```
/// use swim_tokio::Seed;
///
/// assert!("db.example.org".parse::<Seed>().is_ok());
/// assert!("db.example.org:http".parse::<Seed>().is_err());
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Seed(Arc<str>);

/// A parsed seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Address(SocketAddr),
    Name { host: String, port: u16 },
}

impl Seed {
    /// The text it was made of.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn place(&self) -> Result<Place, SeedError> {
        if let Ok(address) = self.0.parse::<SocketAddr>() {
            return match address.port() {
                0 => Err(SeedError::Port),
                _ => Ok(Place::Address(address)),
            };
        }
        let (host, port) = self.host_and_port()?;
        if host.is_empty() || host.contains(char::is_whitespace) {
            return Err(SeedError::Host);
        }
        Ok(match host.parse::<IpAddr>() {
            Ok(ip) => Place::Address(SocketAddr::new(ip, port)),
            Err(_) => Place::Name { host: host.to_owned(), port },
        })
    }

    /// `None` for a name.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        match self.place() {
            Ok(Place::Address(address)) => Some(normalized(address)),
            Ok(Place::Name { .. }) | Err(_) => None,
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

    /// Looks up all its addresses in the system: for settings that take no name, such as
    /// [`Options::advertise`](crate::Options::advertise).
    ///
    /// # Errors
    ///
    /// The text is no seed, or the system cannot look it up.
    pub async fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        match self.place() {
            Ok(Place::Address(address)) => Ok(vec![address]),
            Ok(Place::Name { host, port }) => {
                blocking::run(move || Ok((host, port).to_socket_addrs()?.collect())).await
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
        seed.place().map(|_| seed)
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

/// So that a list of seeds can be borrowed.
impl<S: Clone + Into<Self>> From<&S> for Seed {
    fn from(seed: &S) -> Self {
        seed.clone().into()
    }
}

/// The text is no seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SeedError {
    /// The port is not a number from 1 to 65535.
    #[error("expected HOST or HOST:PORT, and the port is not from 1 to 65535")]
    Port,
    /// The host is empty, or contains a space.
    #[error("expected HOST or HOST:PORT, and the host is empty or has a space in it")]
    Host,
    /// An IPv6 address without brackets: its end is ambiguous.
    #[error("an IPv6 address needs brackets, as in [fd00::1]:7946")]
    NoBrackets,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_of_both_families_are_seeds() {
        let name = |host: &str| Ok(Place::Name { host: host.into(), port: 7946 });
        let address = |text: &str| Ok(Place::Address(text.parse().unwrap()));
        for (text, place) in [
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
            assert_eq!((seed.place(), seed.to_string().as_str()), (place, text));
        }
    }

    #[test]
    fn what_is_no_seed_says_why() {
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
