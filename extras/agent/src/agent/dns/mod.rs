//! DNS: services and members as names, for programs that know nothing of `swim`.
//!
//! It answers with what this agent knows, at once and without a cache. It does not resolve other
//! names: a resolver forwards its domain to it.

mod answer;
mod budget;
mod clients;
mod datagrams;
#[cfg(test)]
#[path = "tests/fuzzed.rs"]
mod fuzzed;
mod names;
mod server;

use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};

use swim_services::Catalog;
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::{Feed, START_TIME, Wakeups};
use crate::failure::Failure;
use answer::{Zone, checked_domain};
use datagrams::Datagrams;
use names::Names;
pub use server::{ANSWERED, IGNORED};
use server::{Find, serve_datagrams, serve_streams};

/// Where an agent answers.
#[derive(clap::Args)]
pub struct DnsArgs {
    /// Answer DNS queries on this address, over UDP and TCP: NAME.service.swim.internal for the
    /// services that work, and NAME.node.swim.internal for members. Only clients with loopback and
    /// private addresses get answers.
    #[arg(long, value_name = "IP:PORT")]
    dns: Option<SocketAddr>,

    /// The domain of these names. Programs that use Consul find the same names with `consul`.
    /// Repeatable, for names such as web.service.dc1.consul: `consul` and `dc1.consul`.
    #[arg(long, value_name = "DOMAIN", default_value = "swim.internal", requires = "dns")]
    dns_domain: Vec<String>,

    /// Maximum number of addresses in an answer, for programs that only use the first one. C
    /// libraries sort the addresses, so all these programs on a machine would use the same one.
    /// With 1, each answer has another one of the nearest. SRV records are not limited. [default:
    /// all]
    #[arg(long, value_name = "COUNT", requires = "dns")]
    dns_addresses_max: Option<NonZeroUsize>,
}

impl DnsArgs {
    /// Opens the sockets. `None` without `--dns`.
    ///
    /// # Errors
    ///
    /// The address cannot be used, or the domain is no name in DNS.
    pub async fn listen(&self) -> Result<Option<Listening>, Failure> {
        let Some(address) = self.dns else { return Ok(None) };
        let domains: Result<_, _> = self.dns_domain.iter().map(|it| checked_domain(it)).collect();
        let domains = domains.map_err(|error| Failure::Usage(format!("--dns-domain: {error}")))?;
        let addresses_max = self.dns_addresses_max.map_or(usize::MAX, NonZeroUsize::get);
        let sockets = async {
            let datagrams = Datagrams::bind(address).await?;
            // Both have the same port, also if the system selects it.
            let listener = TcpListener::bind(datagrams.local_addr()?).await?;
            Ok::<_, io::Error>((datagrams, listener))
        };
        let (datagrams, listener) = sockets.await.map_err(|error| {
            Failure::Runtime(format!("cannot answer DNS queries on {address}: {error}; see --dns"))
        })?;
        Ok(Some(Listening { domains, addresses_max, datagrams, listener }))
    }
}

/// The sockets of a server that does not answer yet.
pub struct Listening {
    domains: Vec<String>,
    addresses_max: usize,
    datagrams: Datagrams,
    listener: TcpListener,
}

impl Listening {
    /// Answers queries until the agent ends. Call this when the agent has its seeds.
    pub async fn serve(self, catalog: Catalog, feed: Feed, connections_max: usize) {
        // The sockets keep the queries meanwhile.
        let _ = timeout(START_TIME, feed.catalog_ready()).await;
        let mut names = Names::new(catalog, feed);
        let find: Find = Box::new(move |name| names.find(name));
        let zone = Arc::new(Mutex::new(Zone::new(self.domains, self.addresses_max, find)));
        let wakeups = Arc::new(Wakeups::new());
        let datagrams = serve_datagrams(self.datagrams, Arc::clone(&zone), &wakeups);
        let streams = serve_streams(self.listener, zone, Arc::clone(&wakeups), connections_max);
        tokio::join!(datagrams, streams, wakeups.watch());
    }
}
