//! Resolves host names and opens the connections of checks.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use swim_tokio::blocking;
use tokio::net::{TcpSocket, TcpStream};

use super::check::{Problem, is_exhaustion};
use super::definition::{Definition, Place};

/// Where a check connects to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// A name or an IP address, without brackets.
    pub host: String,
    pub port: u16,
    /// `None` if `host` has to be resolved.
    pub ip: Option<IpAddr>,
}

impl Endpoint {
    /// `service` is the published address of the service.
    pub fn new(service: SocketAddr, place: &Place) -> Self {
        let (host, port) = match place {
            Place::Service => (service.ip().to_string(), service.port()),
            Place::Port(port) => (service.ip().to_string(), *port),
            Place::Host(text) => {
                let (host, port) = text.rsplit_once(':').unwrap_or_default();
                (without_brackets(host).to_owned(), port.parse().unwrap_or_default())
            }
        };
        Self { ip: host.parse().ok(), host, port }
    }

    /// Where a check of `service` connects to. `own` is the agent's address.
    pub fn of_check(service: &Definition, own: IpAddr, place: &Place) -> Self {
        let mut endpoint = Self::new(service.address(own), place);
        // Resolved separately, the name could lead to a healthy address while clients get another.
        if service.host.as_deref().is_some_and(|host| is_same_host(host, &endpoint.host)) {
            endpoint.ip = Some(service.address(own).ip());
        }
        endpoint
    }

    /// Tries all addresses of the host in turn.
    ///
    /// # Errors
    ///
    /// The host cannot be resolved, or none of its addresses accepts a connection.
    pub async fn connect(&self) -> Result<TcpStream, Problem> {
        let addresses = match self.ip {
            Some(ip) => vec![SocketAddr::new(ip, self.port)],
            None => lookup(&self.host, self.port).await?,
        };
        let mut problem = Problem::new(format!("{} has no IP address", self.host));
        for address in addresses {
            let error = match TcpStream::connect(address).await {
                Ok(stream) => return Ok(stream),
                Err(error) => error,
            };
            // There are no ephemeral ports left. For IPv6, the same error usually means that the
            // machine has no IPv6 address.
            let lacks_port = error.kind() == ErrorKind::AddrNotAvailable && address.is_ipv4();
            if lacks_port || is_exhaustion(&error) {
                return Err(Problem::inconclusive(error));
            }
            // For `localhost`, a refusal over IPv4 says more than that IPv6 is disabled.
            if !problem.is_certain {
                problem = error.into();
            }
        }
        Err(problem)
    }
}

/// Resolves a name on its own thread. Unlike tokio's lookup, this does not panic without threads.
///
/// # Errors
///
/// The name is unknown, the resolver does not respond, or the agent is out of resources.
pub async fn lookup(host: &str, port: u16) -> Result<Vec<SocketAddr>, Problem> {
    let name = host.to_owned();
    let found = blocking::run(move || {
        let found = (name.as_str(), port).to_socket_addrs();
        // Without a free file descriptor, the C library can report that the name is unknown.
        if found.is_err() {
            TcpSocket::new_v4()?;
        }
        Ok(found?.collect())
    });
    found.await.map_err(|error: io::Error| {
        if is_exhaustion(&error) {
            return Problem::inconclusive(error);
        }
        let reason = error.to_string();
        let reason = reason.trim_start_matches("failed to lookup address information: ");
        Problem::new(format!("cannot resolve {host}: {reason}"))
    })
}

/// Compares two host names, or two IP addresses in any notation.
pub fn is_same_host(one: &str, other: &str) -> bool {
    match (one.parse::<IpAddr>(), other.parse::<IpAddr>()) {
        (Ok(one), Ok(other)) => one == other,
        _ => one.trim_end_matches('.').eq_ignore_ascii_case(other.trim_end_matches('.')),
    }
}

/// Some programs also put brackets around an IPv4 address.
pub fn without_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}
