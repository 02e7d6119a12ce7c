//! Resolves host names and opens TCP connections for health checks.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use swim_tokio::unstable::run_on_thread;
use tokio::net::{TcpSocket, TcpStream};

use super::check_error::{CheckError, is_resource_exhaustion};
use super::definition::{CheckAddress, ServiceDefinition};

/// The host and port that a health check connects to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckEndpoint {
    /// A host name or an IP address, without brackets.
    pub host: String,
    pub port: u16,
    /// The IP address to connect to, or `None` if `host` must be resolved first.
    pub ip: Option<IpAddr>,
}

impl CheckEndpoint {
    /// Creates the endpoint for a check target. `service` is the published address of the service.
    pub fn new(service: SocketAddr, target: &CheckAddress) -> Self {
        let (host, port) = match target {
            CheckAddress::Service => (service.ip().to_string(), service.port()),
            CheckAddress::Port(port) => (service.ip().to_string(), *port),
            CheckAddress::Host(text) => {
                let (host, port) = text.rsplit_once(':').unwrap_or_default();
                (strip_brackets(host).to_owned(), port.parse().unwrap_or_default())
            }
        };
        Self { ip: host.parse().ok(), host, port }
    }

    /// Returns the endpoint that a check of `service` connects to.
    pub fn for_check(service: &ServiceDefinition, agent_ip: IpAddr, target: &CheckAddress) -> Self {
        let mut endpoint = Self::new(service.address(agent_ip), target);
        // Connect to the service's published address. A separate DNS lookup could make the check
        // test a different address than the one that clients are given.
        if service.host.as_deref().is_some_and(|host| is_same_host(host, &endpoint.host)) {
            endpoint.ip = Some(service.address(agent_ip).ip());
        }
        endpoint
    }

    /// Opens a TCP connection, trying each address of the host in turn.
    ///
    /// # Errors
    ///
    /// Returns an error if the host cannot be resolved, or none of its addresses accepts a
    /// connection.
    pub async fn connect(&self) -> Result<TcpStream, CheckError> {
        let addresses = match self.ip {
            Some(ip) => vec![SocketAddr::new(ip, self.port)],
            None => resolve_host(&self.host, self.port).await?,
        };
        let mut last_error = CheckError::new(format!("{} has no IP address", self.host));
        for address in addresses {
            let error = match TcpStream::connect(address).await {
                Ok(stream) => return Ok(stream),
                Err(error) => error,
            };
            // For IPv4, this error means that the ephemeral ports are exhausted. For IPv6, it
            // usually means that the machine has no IPv6 address.
            let lacks_port = error.kind() == ErrorKind::AddrNotAvailable && address.is_ipv4();
            if lacks_port || is_resource_exhaustion(&error) {
                return Err(CheckError::inconclusive(error));
            }
            // Keep a definitive error. For `localhost`, "connection refused" over IPv4 is more
            // useful than an error that says IPv6 is disabled.
            if !last_error.is_definitive {
                last_error = error.into();
            }
        }
        Err(last_error)
    }
}

/// Resolves a host name on a separate thread. Unlike tokio's lookup, this function does not panic
/// if no thread can be spawned.
///
/// # Errors
///
/// Returns an error if the name is unknown, the resolver does not respond, or the agent is out of
/// resources.
pub async fn resolve_host(host: &str, port: u16) -> Result<Vec<SocketAddr>, CheckError> {
    let name = host.to_owned();
    let found = run_on_thread(move || {
        let found = (name.as_str(), port).to_socket_addrs();
        // When file descriptors are exhausted, the C library can report the name as unknown. Open a
        // socket to detect that case.
        if found.is_err() {
            TcpSocket::new_v4()?;
        }
        Ok(found?.collect())
    });
    found.await.map_err(|error: io::Error| {
        if is_resource_exhaustion(&error) {
            return CheckError::inconclusive(error);
        }
        let reason = error.to_string();
        let reason = reason.trim_start_matches("failed to lookup address information: ");
        CheckError::new(format!("cannot resolve {host}: {reason}"))
    })
}

/// Returns `true` if two host names, or two IP addresses in any notation, refer to the same host.
pub fn is_same_host(one: &str, other: &str) -> bool {
    match (one.parse::<IpAddr>(), other.parse::<IpAddr>()) {
        (Ok(one), Ok(other)) => one == other,
        _ => one.trim_end_matches('.').eq_ignore_ascii_case(other.trim_end_matches('.')),
    }
}

/// Strips the brackets around an IP address. Some applications also put brackets around IPv4
/// addresses.
pub fn strip_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}
