//! An in-memory network for the tests of your own program, with partitions, loss and delay.
//!
//! With tokio's paused clock, minutes pass in milliseconds, and a seed fixes the whole run:
//!
//! ```
//! use std::time::Duration;
//! use swim_tokio::testing::TestNetwork;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let network = TestNetwork::new(42);
//! let a = network.builder("a").start().await?;
//! let _b = network.builder("b").join("a").start().await?;
//! let _c = network.builder("c").join("a").start().await?;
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
//! `docs/testing.md` in the repository has a failover test, and shows how to use turmoil instead.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fastrand::Rng;
use tokio::time::{self, Instant};

use crate::builder::Builder;
use crate::handle::Swim;
use crate::lock::Lock;
use crate::network::{Inbox, Transport};
use crate::seeds::{DEFAULT_PORT, Resolver};

/// The wall clock of all members when the network is created: 15 January 2027.
const UNIX_TIME: Duration = Duration::from_secs(1_800_000_000);
const FIRST_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
const DEFAULT_DELAY: Duration = Duration::from_millis(1);

/// An in-memory network of hosts with one member each. Clones share the network.
///
/// A host has the name of its member, and gets the next free address from `10.0.0.1:7946` on when
/// [`builder`](Self::builder) or [`address`](Self::address) first names it.
/// Faults apply to the packets that are sent after the call.
#[derive(Clone, Debug)]
pub struct TestNetwork(Arc<Lock<State>>);

#[derive(Debug)]
struct State {
    rng: Rng,
    created_at: Instant,
    addresses: BTreeMap<String, SocketAddr>,
    /// The inbox of the member that was started last at each address.
    inboxes: BTreeMap<SocketAddr, Inbox>,
    /// A packet cannot pass between a host in one of these sets and a host outside of it.
    partitions: Vec<BTreeSet<SocketAddr>>,
    /// Source and destination.
    blocked: BTreeSet<(SocketAddr, SocketAddr)>,
    loss: f64,
    delay: RangeInclusive<Duration>,
}

impl TestNetwork {
    /// Creates a network without loss, and with a delay of 1 ms. Call it inside the runtime.
    ///
    /// All random decisions of the network and its members follow from `seed`. See
    /// [`Builder::deterministic`] for what else a repeatable run needs.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Lock::new(State {
            rng: Rng::with_seed(seed),
            created_at: Instant::now(),
            addresses: BTreeMap::new(),
            inboxes: BTreeMap::new(),
            partitions: Vec::new(),
            blocked: BTreeSet::new(),
            loss: 0.0,
            delay: DEFAULT_DELAY..=DEFAULT_DELAY,
        })))
    }

    /// Like [`Swim::builder`], for a member on this network. Seeds can be given by name:
    /// `.join("db-1")`. Do not call [`Builder::bind`].
    ///
    /// To crash a member, call [`Swim::shutdown`]. To restart it after that, build it again
    /// under its name.
    pub fn builder(&self, name: &str) -> Builder {
        let (address, inbox) = (self.address(name), Inbox::new());
        let mut state = self.0.lock();
        state.inboxes.insert(address, inbox.clone());
        let now = SystemTime::UNIX_EPOCH + UNIX_TIME + state.created_at.elapsed();

        let network = self.clone();
        let transport = Transport::new(inbox, move |packet, to| {
            network.send(address, to, packet);
            Ok(())
        });
        let network = self.clone();
        let resolver = Resolver::new(move |host, _| {
            let address = network.0.lock().addresses.get(&host.to_ascii_lowercase()).copied();
            async move { Ok(vec![address.ok_or(io::ErrorKind::NotFound)?]) }
        });
        Swim::builder(name)
            .bind(address)
            .transport(transport)
            .deterministic(state.rng.u64(..), now)
            .options(|options| options.resolver = resolver)
    }

    /// The address of the host with this name.
    pub fn address(&self, name: &str) -> SocketAddr {
        let addresses = &mut self.0.lock().addresses;
        let ip = Ipv4Addr::from_bits(FIRST_IP.to_bits() + addresses.len() as u32);
        *addresses.entry(name.to_ascii_lowercase()).or_insert((ip, DEFAULT_PORT).into())
    }

    /// Separates these hosts from all others, in both directions. They still reach each other.
    /// Several partitions add up.
    ///
    /// # Panics
    ///
    /// There is no host with one of the names.
    pub fn partition(&self, names: impl IntoIterator<Item = impl AsRef<str>>) {
        let hosts = names.into_iter().map(|name| self.known_address(name.as_ref())).collect();
        self.0.lock().partitions.push(hosts);
    }

    /// Drops all packets from one host to another. The opposite direction still works.
    ///
    /// # Panics
    ///
    /// There is no host with one of the names.
    pub fn block(&self, from: &str, to: &str) {
        let link = (self.known_address(from), self.known_address(to));
        self.0.lock().blocked.insert(link);
    }

    /// Ends all [partitions](Self::partition) and [blocks](Self::block). Loss and delay stay.
    pub fn heal(&self) {
        let mut state = self.0.lock();
        state.partitions.clear();
        state.blocked.clear();
    }

    /// Drops each packet with this probability.
    ///
    /// # Panics
    ///
    /// `probability` is not between 0 and 1.
    pub fn set_loss(&self, probability: f64) {
        assert!((0.0..=1.0).contains(&probability), "the loss must be between 0 and 1");
        self.0.lock().loss = probability;
    }

    /// Delays each packet by a random time in this range, which also reorders packets. tokio rounds
    /// the time up to milliseconds.
    ///
    /// # Panics
    ///
    /// The range is empty.
    pub fn set_delay(&self, delay: RangeInclusive<Duration>) {
        assert!(!delay.is_empty(), "the shortest delay must not exceed the longest");
        self.0.lock().delay = delay;
    }

    /// With a misspelt name, a test would pass without its fault.
    fn known_address(&self, name: &str) -> SocketAddr {
        let address = self.0.lock().addresses.get(&name.to_ascii_lowercase()).copied();
        address.unwrap_or_else(|| panic!("the test network has no host named {name:?}"))
    }

    fn send(&self, from: SocketAddr, to: SocketAddr, packet: &[u8]) {
        let Some(delay) = self.0.lock().route(from, to) else { return };
        let (network, packet) = (self.clone(), packet.to_vec());
        tokio::spawn(async move {
            time::sleep(delay).await;
            if let Some(inbox) = network.0.lock().inboxes.get(&to) {
                inbox.deliver(from, &packet);
            }
        });
    }
}

impl State {
    /// The delay of one packet, or `None` if it is lost.
    fn route(&mut self, from: SocketAddr, to: SocketAddr) -> Option<Duration> {
        let mut partitions = self.partitions.iter();
        let is_partitioned = partitions.any(|hosts| hosts.contains(&from) != hosts.contains(&to));
        if is_partitioned || self.blocked.contains(&(from, to)) || self.rng.f64() < self.loss {
            return None;
        }
        let (min, max) = (*self.delay.start(), *self.delay.end());
        Some(min + (max - min).mul_f64(self.rng.f64()))
    }
}
