//! An in-memory network for testing your application, with simulated partitions, packet loss and
//! delay.
//!
//! With tokio's paused clock, cluster time passes as fast as the CPU allows, and a random seed
//! makes the whole run reproducible:
//!
//! ```
//! use std::time::Duration;
//! use swim_tokio::testing::TestNetwork;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let network = TestNetwork::new(42);
//! let a = network.builder("a").start().await?;
//! let _b = network.builder("b").seed("a").start().await?;
//! let _c = network.builder("c").seed("a").start().await?;
//! tokio::time::sleep(Duration::from_secs(5)).await;
//! assert_eq!(a.live_count(), 3);
//!
//! network.partition(["c"]);
//! tokio::time::sleep(Duration::from_secs(10)).await;
//! assert_eq!(a.live_count(), 2);
//! # Ok(())
//! # }
//! ```
//!
//! The network carries only swim's packets, not your application's other connections. Partitions
//! are cumulative, and outlast restarts. There are no ICMP errors or process pauses, so every crash
//! looks like a dead host. See `docs/testing.md` in the repository for a failover test.
//!
//! # Making tests faster
//!
//! An unoptimized build is slow, especially with a key. Optimize the dependencies, which include
//! the core and the ciphers, in your workspace's `Cargo.toml`:
//!
//! ```toml
//! [profile.dev.package."*"]
//! opt-level = 2
//! ```
//!
//! # Keeping tests deterministic
//!
//! Use a current-thread runtime with a paused clock, and avoid files, UDP sockets and the system
//! resolver. `tokio::select!` picks a random branch unless you add `biased;`. tokio also wakes
//! tasks in random order if several of them wait on watches of the same member.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fastrand::Rng;
use tokio::time;
use tokio::time::Instant;

use crate::builder::Builder;
use crate::handle::Swim;
use crate::network::transport::{Inbox, Transport};
use crate::seeds::DEFAULT_PORT;
use crate::seeds::resolver::Resolver;
use crate::sync::NonPoisoningMutex;

/// The wall-clock time of all members when the network is created: January 15, 2027.
const START_UNIX_TIME: Duration = Duration::from_secs(1_800_000_000);
const FIRST_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
const DEFAULT_DELAY: Duration = Duration::from_millis(1);

/// An in-memory network of hosts, each of which runs one member. Clones refer to the same network.
///
/// Each host is named after its member. The first time that [`builder`](Self::builder) or
/// [`address`](Self::address) mentions a host, the host is assigned the next free address, starting
/// at `10.0.0.1:7946`. A fault only affects packets that are sent after it is injected.
#[derive(Clone, Debug)]
pub struct TestNetwork(Arc<NonPoisoningMutex<NetworkState>>);

#[derive(Debug)]
struct NetworkState {
    rng: Rng,
    created_at: Instant,
    addresses: BTreeMap<String, SocketAddr>,
    /// The DNS names other than those of the hosts.
    records: BTreeMap<String, Records>,
    max_records: usize,
    /// The inbox of the most recently started member at each address.
    inboxes: BTreeMap<SocketAddr, Inbox>,
    /// The partitioned host sets. No packet passes between a host inside a set and a host outside
    /// it.
    partitions: Vec<BTreeSet<SocketAddr>>,
    /// The blocked one-way links, as (source, destination) pairs.
    blocked: BTreeSet<(SocketAddr, SocketAddr)>,
    loss: f64,
    delay: RangeInclusive<Duration>,
}

/// The addresses of a DNS name.
#[derive(Debug, Default)]
struct Records {
    common: Vec<SocketAddr>,
    /// The hosts that get other records than the rest.
    overrides: BTreeMap<SocketAddr, Vec<SocketAddr>>,
}

impl TestNetwork {
    /// Creates a network with no packet loss and a delay of 1 ms. Must be called from within the
    /// tokio runtime.
    ///
    /// All random choices of the network and its members are derived from `seed`. See
    /// [`Builder::deterministic`] for the other requirements of a reproducible run.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(NonPoisoningMutex::new(NetworkState {
            rng: Rng::with_seed(seed),
            created_at: Instant::now(),
            addresses: BTreeMap::new(),
            records: BTreeMap::new(),
            max_records: usize::MAX,
            inboxes: BTreeMap::new(),
            partitions: Vec::new(),
            blocked: BTreeSet::new(),
            loss: 0.0,
            delay: DEFAULT_DELAY..=DEFAULT_DELAY,
        })))
    }

    /// Like [`Swim::builder`], but for a member on this network. You can specify seeds by name, as
    /// in `.seed("db-1")`, even without a label. The network assigns the addresses, so do not call
    /// [`Builder::bind`]: members that choose their own start without an error, but never meet.
    ///
    /// To simulate a crash, call [`Swim::shutdown`]. To restart the member afterward, build it
    /// again with the same name.
    pub fn builder(&self, name: &str) -> Builder {
        let (address, inbox) = (self.address(name), Inbox::new());
        let mut state = self.0.lock();
        state.inboxes.insert(address, inbox.clone());
        let now = SystemTime::UNIX_EPOCH + START_UNIX_TIME + state.created_at.elapsed();

        let network = self.clone();
        let transport = Transport::new(inbox, move |packet, to| {
            network.send(address, to, packet);
            Ok(())
        });
        let network = self.clone();
        let resolver = Resolver::new(move |host, _| {
            std::future::ready(network.0.lock().resolve(address, &host.to_ascii_lowercase()))
        });
        let mut builder = Swim::builder(name);
        builder.allows_default_label = true;
        builder
            .bind(address)
            .transport(transport)
            .deterministic(state.rng.u64(..), now)
            .resolver(resolver)
    }

    /// Returns the address of the host with the given name.
    pub fn address(&self, name: &str) -> SocketAddr {
        let addresses = &mut self.0.lock().addresses;
        let ip = Ipv4Addr::from_bits(FIRST_IP.to_bits() + addresses.len() as u32);
        *addresses.entry(name.to_ascii_lowercase()).or_insert((ip, DEFAULT_PORT).into())
    }

    /// Makes the DNS name `name` resolve to the given hosts, like a headless service. Hosts that
    /// are not running act as stale records. With no hosts, lookups of the name fail.
    pub fn set_records(&self, name: &str, hosts: impl IntoIterator<Item = impl AsRef<str>>) {
        let common = hosts.into_iter().map(|host| self.address(host.as_ref())).collect();
        self.0
            .lock()
            .records
            .insert(name.to_ascii_lowercase(), Records { common, ..Records::default() });
    }

    /// Gives the host `client` other records for `name`, like an outdated cache. The next call to
    /// [`set_records`](Self::set_records) undoes this.
    pub fn set_records_for(
        &self,
        client: &str,
        name: &str,
        hosts: impl IntoIterator<Item = impl AsRef<str>>,
    ) {
        let client = self.address(client);
        let addresses = hosts.into_iter().map(|host| self.address(host.as_ref())).collect();
        let records = &mut self.0.lock().records;
        records.entry(name.to_ascii_lowercase()).or_default().overrides.insert(client, addresses);
    }

    /// Limits each DNS response to a random sample of `max` records.
    pub fn limit_records(&self, max: usize) {
        self.0.lock().max_records = max;
    }

    /// Partitions the given hosts from all other hosts, in both directions. The given hosts can
    /// still reach each other. Partitions are cumulative.
    ///
    /// # Panics
    ///
    /// Panics if one of the names is not a known host.
    pub fn partition(&self, names: impl IntoIterator<Item = impl AsRef<str>>) {
        let hosts = names.into_iter().map(|name| self.expect_host_address(name.as_ref())).collect();
        self.0.lock().partitions.push(hosts);
    }

    /// Drops all packets from one host to another. The opposite direction is not affected.
    ///
    /// # Panics
    ///
    /// Panics if one of the names is not a known host.
    pub fn block(&self, from: &str, to: &str) {
        let link = (self.expect_host_address(from), self.expect_host_address(to));
        self.0.lock().blocked.insert(link);
    }

    /// Removes all [partitions](Self::partition) and [blocks](Self::block). Packet loss and delay
    /// remain in effect.
    pub fn heal(&self) {
        let mut state = self.0.lock();
        state.partitions.clear();
        state.blocked.clear();
    }

    /// Sets the probability with which each packet is dropped.
    ///
    /// # Panics
    ///
    /// Panics if `probability` is not between 0 and 1.
    pub fn set_loss(&self, probability: f64) {
        assert!((0.0..=1.0).contains(&probability), "the loss must be between 0 and 1");
        self.0.lock().loss = probability;
    }

    /// Delays each packet by a random duration in the given range, which also reorders packets.
    /// tokio rounds each delay up to whole milliseconds.
    ///
    /// # Panics
    ///
    /// Panics if the range is empty.
    pub fn set_delay(&self, delay: RangeInclusive<Duration>) {
        assert!(!delay.is_empty(), "the shortest delay must not exceed the longest");
        self.0.lock().delay = delay;
    }

    /// Returns the address of an existing host. Panics on an unknown name, because a typo would
    /// otherwise let a test pass without injecting its fault.
    fn expect_host_address(&self, name: &str) -> SocketAddr {
        let address = self.0.lock().addresses.get(&name.to_ascii_lowercase()).copied();
        address.unwrap_or_else(|| panic!("the test network has no host named {name:?}"))
    }

    fn send(&self, from: SocketAddr, to: SocketAddr, packet: &[u8]) {
        let Some(delay) = self.0.lock().sample_delay_or_drop(from, to) else { return };
        let (network, packet) = (self.clone(), packet.to_vec());
        tokio::spawn(async move {
            time::sleep(delay).await;
            if let Some(inbox) = network.0.lock().inboxes.get(&to) {
                inbox.deliver(from, &packet);
            }
        });
    }
}

impl NetworkState {
    fn resolve(&mut self, client: SocketAddr, name: &str) -> io::Result<Vec<SocketAddr>> {
        let mut found = match self.records.get(name) {
            Some(records) => records.overrides.get(&client).unwrap_or(&records.common).clone(),
            None => self.addresses.get(name).copied().into_iter().collect(),
        };
        self.rng.shuffle(&mut found);
        found.truncate(self.max_records);
        if found.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(found) }
    }

    /// Returns the delay for one packet, or `None` if the packet is dropped.
    fn sample_delay_or_drop(&mut self, from: SocketAddr, to: SocketAddr) -> Option<Duration> {
        let mut partitions = self.partitions.iter();
        let is_partitioned = partitions.any(|hosts| hosts.contains(&from) != hosts.contains(&to));
        if is_partitioned || self.blocked.contains(&(from, to)) || self.rng.f64() < self.loss {
            return None;
        }
        let (min, max) = (*self.delay.start(), *self.delay.end());
        Some(min + (max - min).mul_f64(self.rng.f64()))
    }
}
