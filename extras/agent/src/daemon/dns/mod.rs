//! The agent's DNS server, which resolves service and member names for applications that know
//! nothing about swim.
//!
//! The server responds immediately from the agent's local state, and its records have a TTL of
//! zero. It is not a recursive resolver: another resolver must forward the swim domain to it.

mod byte_budget;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzed;
mod implied_names;
mod query;
mod rate_limit;
mod resolver;
mod server;
mod tcp_client_limit;
mod udp_socket;
mod zone;

use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};

use swim_cluster::services::Catalog;
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::{EventFeed, INITIAL_SYNC_TIMEOUT, SuspendDetector};
use crate::cli_error::CliError;
use resolver::ZoneResolver;
use server::{LookupFn, serve_tcp, serve_udp};
pub use server::{QUERIES_ANSWERED, QUERIES_IGNORED};
use udp_socket::DnsSocket;
use zone::{Zone, normalize_domain};

/// Options for the DNS server.
#[derive(clap::Args)]
pub struct DnsArgs {
    /// Serve DNS on this address, over UDP and TCP. NAME.service.swim.internal resolves to the
    /// healthy instances of a service, and NAME.node.swim.internal resolves to a member. Only
    /// clients with loopback or private addresses get a response.
    ///
    /// Private addresses include 100.64.0.0/10. Each one other than loopback gets up to 512 KiB of
    /// complete UDP responses per second, including IP and UDP headers, and then as much again of
    /// empty, truncated ones. That budget is renewed once per second. TCP connections are closed
    /// after 10 s. Zone transfers and reverse (PTR) queries are refused. A name without records
    /// exists if there are names below it, such as example.com.node above db-1.example.com.node.
    ///
    /// SRV records have a stable order: the first instance of each member, then the second of each,
    /// and so on. The nearest instances have priority 0. A lookup never waits for a round-trip
    /// time; the agent measures it in the background for later responses. Tags share one TXT
    /// record, with one string each. A tag of 255 bytes or more gets a record of its own, whose
    /// strings the client must concatenate.
    ///
    /// The first agent of a cluster, which has neither saved members nor a seed other than itself,
    /// waits 3 s for another member before it serves names. If a seed responds but rejects the
    /// agent, for example because of its key, the agent serves no instances. An agent without seeds
    /// becomes ready even if none of its saved members responds, but returns errors instead of
    /// empty answers until one does, or until `swim bootstrap`. After SIGSTOP or a frozen
    /// container, the agent waits 0.3 s before it responds, because its copy may be stale.
    #[arg(long, value_name = "IP:PORT")]
    dns: Option<SocketAddr>,

    /// The domain under which services and members are served. Use `consul` to serve the same names
    /// as Consul. Repeatable: for names such as web.service.dc1.consul, pass both `consul` and
    /// `dc1.consul`.
    #[arg(long, value_name = "DOMAIN", default_value = "swim.internal", requires = "dns")]
    dns_domain: Vec<String>,

    /// Maximum number of addresses in a response, for applications that only use the first address.
    /// C libraries sort the addresses, so all such applications on a machine would pick the same
    /// instance. With a limit of 1, successive responses rotate through the nearest instances. SRV
    /// records are not limited. [default: all]
    #[arg(long, value_name = "COUNT", requires = "dns")]
    dns_max_addresses: Option<NonZeroUsize>,
}

impl DnsArgs {
    /// Binds the UDP and TCP sockets. Returns `None` if `--dns` is not set.
    ///
    /// # Errors
    ///
    /// Returns an error if the address cannot be bound or a domain is invalid.
    pub async fn listen(&self) -> Result<Option<BoundServer>, CliError> {
        let Some(address) = self.dns else { return Ok(None) };
        let domains: Result<_, _> = self.dns_domain.iter().map(|it| normalize_domain(it)).collect();
        let domains = domains.map_err(|error| CliError::Usage(format!("--dns-domain: {error}")))?;
        let max_addresses = self.dns_max_addresses.map_or(usize::MAX, NonZeroUsize::get);
        let sockets = async {
            let udp = DnsSocket::bind(address).await?;
            // Use the UDP socket's port for TCP as well, in case the OS chose the port.
            let listener = TcpListener::bind(udp.local_addr()?).await?;
            Ok::<_, io::Error>((udp, listener))
        };
        let (udp, listener) = sockets.await.map_err(|error| {
            CliError::Runtime(format!("cannot serve DNS on {address}: {error}; see --dns"))
        })?;
        Ok(Some(BoundServer { domains, max_addresses, udp, listener }))
    }
}

/// A DNS server that has bound its sockets but is not serving queries yet.
pub struct BoundServer {
    domains: Vec<String>,
    max_addresses: usize,
    udp: DnsSocket,
    listener: TcpListener,
}

impl BoundServer {
    /// Serves queries until the agent shuts down. Call this after the agent has been given its
    /// seeds.
    pub async fn serve(self, catalog: Catalog, feed: EventFeed, max_connections: usize) {
        // Wait for the initial sync. Meanwhile, queries queue up in the socket buffers.
        let _ =
            timeout(INITIAL_SYNC_TIMEOUT, feed.until_name_lost(feed.wait_catalog_ready())).await;
        let mut names = ZoneResolver::new(catalog, feed);
        let lookup: LookupFn = Box::new(move |name| names.lookup(name));
        let zone = Arc::new(Mutex::new(Zone::new(self.domains, self.max_addresses, lookup)));
        let wakeups = Arc::new(SuspendDetector::new());
        let udp = serve_udp(self.udp, Arc::clone(&zone), &wakeups);
        let tcp = serve_tcp(self.listener, zone, Arc::clone(&wakeups), max_connections);
        tokio::join!(udp, tcp, wakeups.watch_clock());
    }
}
