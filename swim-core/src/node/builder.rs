//! Creates a node with what an operating system provides: randomness, the wall clock and a heap.
//!
//! They are read once, and passed to [`Node::new`]. The node itself stays deterministic.

use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::address::{Address, AddressPredicate};
use crate::capabilities::Capabilities;
use crate::config::{Config, Label};
#[cfg(feature = "crypto")]
use crate::crypto::{EncryptionMode, KeyRing, NonceParams};
#[cfg(feature = "crypto")]
use crate::error::InitError;
use crate::error::{BuildError, TagsError};
use crate::member::NodeId;
use crate::node::snapshot::Snapshot;
use crate::node::{Identity, Node};
use crate::storage::Growable;
use crate::tags::TagsBuf;
use crate::time::Instant;

/// The settings of a new node, from [`Node::builder`].
///
/// The node gets its ID from its name, a random secret, and the Unix time as its epoch. Without
/// keys, it accepts no [public](Address::is_public) addresses outside its own IPv6 /64.
///
/// ```
/// use std::net::SocketAddr;
/// use swim_protocol::{Clock, Config, Node};
///
/// let clock = Clock::start();
/// let node = Node::builder("db-2", SocketAddr::from(([10, 0, 0, 2], 7946)))
///     .label("production")
///     .tag("zone", "a")
///     .config(Config::wan())
///     .build(clock.now())?;
/// assert_eq!(node.local().tag("zone"), Some("a"));
/// # Ok::<(), swim_protocol::error::BuildError>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Builder<A> {
    address: A,
    /// The name and the tags, or the first error in them.
    tags: Result<TagsBuf, TagsError>,
    config: Config,
    /// These override the labels in `config`, whichever is set first.
    label: Option<Label>,
    also_accept_label: Option<Label>,
    storage: Growable,
    capabilities: Capabilities,
    min_epoch: u32,
    /// Separate from `min_epoch`, so that the order of the setters does not matter.
    restored_epoch: u32,
    snapshot: Snapshot<A>,
    allows_public_addresses: bool,
    #[cfg(feature = "crypto")]
    keys: Option<KeyRing>,
}

impl<A: Address> Builder<A> {
    pub(super) fn new(name: &str, address: A) -> Self {
        Self {
            address,
            tags: TagsBuf::new(name),
            config: Config::lan(),
            label: None,
            also_accept_label: None,
            storage: Growable::default(),
            capabilities: Capabilities::NONE,
            min_epoch: 0,
            restored_epoch: 0,
            snapshot: Snapshot::default(),
            allows_public_addresses: false,
            #[cfg(feature = "crypto")]
            keys: None,
        }
    }

    /// Sets a tag, which all members see. The name and the tags share 512 bytes.
    pub fn tag(self, key: &str, value: &str) -> Self {
        Self { tags: self.tags.and_then(|tags| tags.with(key, value)), ..self }
    }

    /// Sets the name of the cluster, so that it cannot merge with another one by accident. See
    /// [`Config::label`].
    pub fn label(self, name: &str) -> Self {
        Self { label: Some(Label::new(name)), ..self }
    }

    /// Also accepts packets with a second label, while you
    /// [change the label](Config::also_accept_label) of a running cluster.
    pub fn also_accept_label(self, name: &str) -> Self {
        Self { also_accept_label: Some(Label::new(name)), ..self }
    }

    /// Sets the configuration. Defaults to [`Config::lan`].
    pub fn config(self, config: Config) -> Self {
        Self { config, ..self }
    }

    /// Sets the limits of the member table. Defaults to [`Growable::default`].
    pub fn storage(self, storage: Growable) -> Self {
        Self { storage, ..self }
    }

    /// Sets [`Identity::capabilities`]. Defaults to none.
    pub fn capabilities(self, capabilities: Capabilities) -> Self {
        Self { capabilities, ..self }
    }

    /// Sets a lower bound for the [epoch](Identity::epoch), in case the clock is behind. Pass one
    /// more than the epoch that the previous run has saved, or [`restore`](Self::restore) it.
    pub fn min_epoch(self, min_epoch: u32) -> Self {
        Self { min_epoch, ..self }
    }

    /// Continues from the [`Snapshot`] that the previous run has saved: the node starts in a later
    /// epoch, and [contacts the saved peers](Node::restore). A further call adds the peers of
    /// another snapshot.
    pub fn restore(mut self, snapshot: Snapshot<A>) -> Self {
        self.restored_epoch = self.restored_epoch.max(snapshot.next_epoch());
        self.snapshot.extend(snapshot.records());
        self
    }

    /// Requires encryption with `keys`, and therefore allows public addresses.
    #[cfg(feature = "crypto")]
    pub fn keys(self, keys: KeyRing) -> Self {
        Self { keys: Some(keys), ..self }
    }

    /// Allows public addresses without keys. Any host that reaches the node can then add and accuse
    /// members, so use a firewall or [your own filter](Node::set_address_filter).
    pub fn allow_public_addresses(self) -> Self {
        Self { allows_public_addresses: true, ..self }
    }

    /// Creates the node, which forms a cluster of one until it [joins](Node::add_seed) another.
    ///
    /// # Errors
    ///
    /// Returns a [`BuildError`] if the name, a tag, a setting or the address is invalid, if the
    /// address is a public IPv4 address and that is not allowed, or if there is no source of
    /// randomness.
    pub fn build(self, now: Instant) -> Result<Node<A, Growable>, BuildError> {
        let tags = self.tags?;
        let start_time = SystemTime::now();
        let identity = Identity::new(NodeId::from_name(tags.as_tags().name()), self.address)
            .with_metadata(tags.as_bytes())
            .with_capabilities(self.capabilities)
            .with_epoch(self.min_epoch.max(self.restored_epoch))
            .with_start_time(start_time);
        let secret = u128::from_le_bytes(random_bytes().map_err(BuildError::NoRandomness)?);
        let mut config = self.label.map_or(self.config, |label| self.config.with_label(label));
        config.also_accept_label = self.also_accept_label.or(config.also_accept_label);
        let mut node = Node::new(identity, config, self.storage, secret, now)?;
        if self.allows_public_addresses {
            node.set_address_filter(AddressPredicate::from_fn(|_| true));
        }
        #[cfg(feature = "crypto")]
        if let Some(keys) = self.keys {
            let nonces = NonceParams::random(start_time).map_err(BuildError::NoRandomness)?;
            node.set_keys(keys, EncryptionMode::Require, nonces, now)
                .map_err(InitError::Datagram)?;
        }
        if !node.core.is_address_allowed(&self.address) {
            return Err(BuildError::PublicAddress);
        }
        node.restore(self.snapshot.records(), now);
        Ok(node)
    }
}

impl<A> Identity<'_, A> {
    /// Raises the [`epoch`](Self::epoch) to the Unix time of `time`, in seconds. A higher epoch,
    /// such as one that follows a saved run, is kept.
    #[must_use]
    pub fn with_start_time(self, time: SystemTime) -> Self {
        Self { epoch: self.epoch.max(unix_seconds(time)), ..self }
    }
}

#[cfg(feature = "crypto")]
impl NonceParams {
    /// Returns parameters with a random salt. `time` is the current wall-clock time.
    ///
    /// # Errors
    ///
    /// Returns an error if the operating system's random number generator fails.
    pub fn random(time: SystemTime) -> io::Result<Self> {
        Ok(Self { salt: u64::from_le_bytes(random_bytes()?), seconds: unix_seconds(time) })
    }
}

fn random_bytes<const LEN: usize>() -> io::Result<[u8; LEN]> {
    let mut bytes = [0; LEN];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

/// Saturates, because a wrong clock must not keep a node from starting.
fn unix_seconds(time: SystemTime) -> u32 {
    let seconds = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    u32::try_from(seconds).unwrap_or(u32::MAX)
}
