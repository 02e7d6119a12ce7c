//! Resolves the host names of seeds in background tasks, so that the runner never waits for DNS.

use std::collections::HashMap;
use std::future::Future;
use std::net::{SocketAddr, ToSocketAddrs};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::{task, time};

use super::Seed;
use super::status::JoinFailure;
use crate::sync::run_on_thread;

/// The maximum number of concurrent lookups. The system resolver needs one thread per lookup, and
/// that thread outlives a timeout for a while.
const MAX_CONCURRENT_LOOKUPS: usize = 8;
/// The maximum number of lookups that are running or queued. Further lookups are left for the next
/// join attempt.
const MAX_PENDING_LOOKUPS: usize = 64;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

type ResolveFuture = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// Resolves the host names of seeds. Set it with [`Builder::resolver`](crate::Builder::resolver).
///
/// The default is the system resolver. To use a DNS library or a service registry instead, provide
/// a function that takes the host and port:
///
/// ```
/// use std::net::SocketAddr;
/// use swim_tokio::net::Resolver;
/// use swim_tokio::Swim;
///
/// let resolver = Resolver::new(|host, port| async move {
///     let found = ask_the_registry(&host).await?;
///     Ok(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
/// });
/// let builder = Swim::builder("db-1").resolver(resolver);
/// # async fn ask_the_registry(_: &str) -> std::io::Result<Vec<std::net::IpAddr>> { Ok(vec![]) }
/// ```
#[derive(Clone)]
pub struct Resolver(Arc<dyn Fn(String, u16) -> ResolveFuture + Send + Sync>);

impl Resolver {
    /// Creates a resolver from `look_up`, which returns all addresses of a host, with the given
    /// port. The returned future runs on the member's runtime and must not block. It is dropped
    /// after 5 s.
    pub fn new<F, L>(look_up: F) -> Self
    where
        F: Fn(String, u16) -> L + Send + Sync + 'static,
        L: Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    {
        Self(Arc::new(move |host, port| Box::pin(look_up(host, port))))
    }

    /// Returns the operating system's resolver.
    pub fn system() -> Self {
        Self::new(|host, port| {
            run_on_thread(move || Ok((host.as_str(), port).to_socket_addrs()?.collect()))
        })
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Resolver")
    }
}

/// The result of resolving the host name of a seed.
#[derive(Debug)]
pub(crate) struct DnsLookupResult {
    pub seed: Seed,
    pub addresses: Result<Vec<SocketAddr>, JoinFailure>,
}

/// The host name lookups in progress, each running in its own task. Dropping this value aborts
/// them.
#[derive(Debug)]
pub(crate) struct DnsLookupTasks {
    resolver: Resolver,
    running: JoinSet<Result<Vec<SocketAddr>, JoinFailure>>,
    /// The seed that each task resolves, stored outside the task so that it is known even if the
    /// task panics.
    seeds: HashMap<task::Id, Seed>,
    permits: Arc<Semaphore>,
}

impl DnsLookupTasks {
    pub(crate) fn new(resolver: Resolver) -> Self {
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_LOOKUPS));
        Self { resolver, running: JoinSet::new(), seeds: HashMap::new(), permits }
    }

    /// Starts a lookup. Returns `false` if the seed is already being resolved or too many lookups
    /// are queued.
    pub(crate) fn start(&mut self, seed: Seed, host: String, port: u16) -> bool {
        if self.seeds.len() >= MAX_PENDING_LOOKUPS
            || self.seeds.values().any(|other| *other == seed)
        {
            return false;
        }
        // A `%` marks an IPv6 address with an interface name, which only the system resolver can
        // parse.
        let is_address = host.contains('%');
        let resolver = if is_address { Resolver::system() } else { self.resolver.clone() };
        let permits = Arc::clone(&self.permits);
        let task = self.running.spawn(async move {
            // This cannot fail, because the semaphore is never closed.
            let _permit = permits.acquire().await;
            match time::timeout(LOOKUP_TIMEOUT, (resolver.0)(host, port)).await {
                Ok(found) => found.map_err(|error| JoinFailure::LookupFailed(error.to_string())),
                Err(_) => Err(JoinFailure::LookupTimedOut),
            }
        });
        self.seeds.insert(task.id(), seed);
        true
    }

    /// Waits for the next lookup to complete and returns its result. Returns `None` if no lookup is
    /// running. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<DnsLookupResult> {
        let (id, addresses) = match self.running.join_next_with_id().await? {
            Ok(completed) => completed,
            Err(error) => {
                (error.id(), Err(JoinFailure::LookupFailed(io::Error::from(error).to_string())))
            }
        };
        Some(DnsLookupResult { seed: self.seeds.remove(&id)?, addresses })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn found(resolver: Resolver) -> Result<Vec<SocketAddr>, JoinFailure> {
        let mut lookups = DnsLookupTasks::new(resolver);
        lookups.start("db:7946".into(), "db".into(), 7946);
        let found = lookups.next().await.unwrap();
        assert_eq!(found.seed, "db:7946".into());
        found.addresses
    }

    #[tokio::test]
    async fn a_resolver_gets_host_and_port() {
        let resolver = Resolver::new(|host, port| async move {
            assert_eq!(host, "db");
            Ok(vec![SocketAddr::from(([10, 0, 0, 1], port))])
        });
        assert_eq!(found(resolver).await, Ok(vec![SocketAddr::from(([10, 0, 0, 1], 7946))]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_resolver_that_fails_hangs_or_panics_is_reported() {
        let refuses = |_, _| async { Err(io::Error::new(io::ErrorKind::NotFound, "no such host")) };
        let refused = JoinFailure::LookupFailed("no such host".into());
        assert_eq!(found(Resolver::new(refuses)).await, Err(refused));
        let hangs = Resolver::new(|_, _| std::future::pending());
        assert_eq!(found(hangs).await, Err(JoinFailure::LookupTimedOut));
        let panics = Resolver::new(|_, port| async move {
            assert_eq!(port, 0, "a fault of the resolver");
            Ok(Vec::new())
        });
        assert!(matches!(found(panics).await, Err(JoinFailure::LookupFailed(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn lookups_that_hang_delay_others_and_time_out() {
        let resolver = Resolver::new(|host, port| async move {
            match host.as_str() {
                "last" => Ok(vec![SocketAddr::from(([10, 0, 0, 1], port))]),
                _ => std::future::pending().await,
            }
        });
        let mut lookups = DnsLookupTasks::new(resolver);
        let mut start = |host: &str| lookups.start(host.into(), host.into(), 7946);
        assert!((0..MAX_CONCURRENT_LOOKUPS).all(|number| start(&number.to_string())));
        assert_eq!([start("last"), start("last")], [true, false]);
        for _ in 0..MAX_CONCURRENT_LOOKUPS {
            assert_eq!(lookups.next().await.unwrap().addresses, Err(JoinFailure::LookupTimedOut));
        }
        assert!(lookups.next().await.unwrap().addresses.is_ok());
    }

    #[tokio::test]
    async fn the_system_resolver_resolves_localhost() {
        let found = (Resolver::system().0)("localhost".into(), 7946).await.expect("it is known");
        assert!(found.iter().any(|address| address.ip().is_loopback() && address.port() == 7946));
    }
}
