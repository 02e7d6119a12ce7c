//! The methods for seeds, readiness and the advertised address. `joining` has their rules.

#[cfg(feature = "alloc")]
use alloc::string::String;
use core::time::Duration;

use crate::address::Address;
use crate::error::{AddSeedError, InvalidAddress, SyncError, UnknownSeed};
use crate::event::WaitingFor;
use crate::node::Node;
use crate::node::joining::advertised_address::AddressSource;
use crate::storage::Storage;
use crate::time::Instant;

/// # Seeds
impl<A: Address, S: Storage> Node<A, S> {
    /// Adds a seed, through which this node joins the cluster that the seed belongs to.
    ///
    /// The node retries indefinitely with exponential backoff until the seed responds, and then
    /// emits [`Event::JoinAccepted`](crate::Event::JoinAccepted). It keeps the seed until it is
    /// removed, and contacts it again whenever no live member has that address, so that clusters
    /// with a common seed merge. For host names, use `add_seed_name`, which needs the `alloc`
    /// feature.
    ///
    /// A seed is also *pinned*: a node with a [partial view](Self::has_partial_view) never evicts
    /// it. Add the members that the application depends on, such as its gateway, and call
    /// [`Node::remove_seed`] to unpin one.
    ///
    /// All members can share one list of seeds, because a node does not wait for its own address.
    /// A node on `0.0.0.0` recognizes an address of its host when its request comes back to it,
    /// unless it requires encryption. Call [`offer_address`](Self::offer_address) first then.
    ///
    /// # Errors
    ///
    /// Returns an [`AddSeedError`] if the node is not alive, the seed is not allowed, or there are
    /// already [`MAX_SEEDS`](crate::storage::MAX_SEEDS) seeds. The node is unchanged.
    #[doc(alias = "join")]
    pub fn add_seed(&mut self, seed: A, now: Instant) -> Result<(), AddSeedError> {
        self.advance_clock(now);
        self.joiner().add_seed(seed.canonical())
    }

    /// Removes a seed that was passed to [`add_seed`](Self::add_seed), and stops sending join
    /// requests to it.
    ///
    /// This never makes the node [synchronized](Self::is_synchronized), even if the seed was the
    /// last one. Add another seed, or call [`start_alone_after`](Node::start_alone_after).
    ///
    /// # Errors
    ///
    /// Returns [`UnknownSeed`] if the address is not a seed.
    pub fn remove_seed(&mut self, seed: A) -> Result<(), UnknownSeed> {
        self.joiner().remove_seed(seed.canonical())
    }

    /// Like [`add_seed`](crate::Node::add_seed), but for a name whose addresses may change, such as
    /// a host name. A name that resolves only to this node does not make it ready, because its
    /// other addresses may be late: the node [waits](Self::start_alone_after) for a second member.
    ///
    /// A host name needs a [label](crate::Config::label) or a key, unless it resolves only to
    /// loopback. Otherwise the node does not contact it, and reports
    /// [`Warning::SeedNeedsLabel`](crate::Warning::SeedNeedsLabel).
    ///
    /// The node decides when to resolve `name` and which addresses to contact, and the driver does
    /// the lookups:
    ///
    /// ```
    /// use std::net::{SocketAddr, ToSocketAddrs};
    /// use swim_protocol::storage::Fixed;
    /// use swim_protocol::{Config, Identity, Instant, Label, Node, NodeId};
    ///
    /// let now = Instant::ZERO;
    /// let identity = Identity::new(NodeId::new(1), SocketAddr::from(([10, 0, 0, 1], 7946)));
    /// let config = Config::lan().with_label(Label::new("production"));
    /// let mut node = Node::new(identity, config, Fixed::<8, 0>::new(), 41, now)?;
    /// node.add_seed_name("localhost:7947", now)?;
    ///
    /// node.handle_timeout(now);
    /// while let Some(name) = node.poll_lookup() {
    ///     // This blocks, so a real event loop does it on another thread.
    ///     let found: Option<Vec<_>> = name.to_socket_addrs().ok().map(Iterator::collect);
    ///     node.handle_lookup(&name, found.as_deref(), now);
    /// }
    /// assert_eq!(node.poll_transmit(now, &mut [0; 1400]).map(|join| join.to.port()), Some(7947));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an [`AddSeedError`] if the node is not alive, or if it already has
    /// [`MAX_SEED_NAMES`](crate::limits::MAX_SEED_NAMES) names and can replace none of them. The
    /// node is unchanged. It replaces the newest name that has admitted it or does not respond.
    #[cfg(feature = "alloc")]
    pub fn add_seed_name(&mut self, name: &str, now: Instant) -> Result<(), AddSeedError> {
        self.advance_clock(now);
        self.joiner().add_seed_name(name)
    }

    /// Stops resolving and contacting a name. See [`remove_seed`](crate::Node::remove_seed).
    ///
    /// # Errors
    ///
    /// Returns [`UnknownSeed`] if the name is not a seed.
    #[cfg(feature = "alloc")]
    pub fn remove_seed_name(&mut self, name: &str) -> Result<(), UnknownSeed> {
        self.join.seeds_mut().remove_seed_name(name)
    }

    /// Returns the next name to resolve. Call this after
    /// [`handle_timeout`](crate::Node::handle_timeout) until it returns `None`. Skip a name whose
    /// previous lookup is still running.
    #[must_use]
    #[cfg(feature = "alloc")]
    pub fn poll_lookup(&mut self) -> Option<String> {
        self.join.seeds_mut().pop_lookup()
    }

    /// Handles the result of a lookup: all addresses of `name`, including this node's own, in any
    /// order. Pass an empty list if there is no such name, and `None` if the lookup failed, as
    /// after a timeout.
    ///
    /// The name keeps its previous addresses in both cases, because many resolvers report an outage
    /// as a missing name. Once it has been missing for two minutes, the node contacts them only
    /// while it has no peer, or has lost one.
    ///
    /// The node ignores addresses that are not [allowed](crate::Node::set_address_filter), and
    /// keeps a random sample of 256 if there are more. Poll for packets afterward.
    #[cfg(feature = "alloc")]
    pub fn handle_lookup(&mut self, name: &str, addresses: Option<&[A]>, now: Instant) {
        self.advance_clock(now);
        let is_asleep = self.sleep.is_asleep();
        let multiplier = self.detector.congestion.multiplier();
        self.joiner().handle_lookup(name, addresses, is_asleep, multiplier);
    }
}

/// # Readiness
impl<A: Address, S: Storage> Node<A, S> {
    /// Returns whether this node has received the member list. A seed's response names only a few
    /// members, so wait for this before you query all members or assign keys to them.
    ///
    /// - A new node without seeds or saved peers has nothing to wait for.
    /// - Any other node waits until one of them responds, or it
    ///   [starts alone](Node::start_alone_after). Removing the seeds does not end that wait.
    /// - It is then synchronized once it has copied the list of a peer whose list is complete, or
    ///   once its table is [full](Self::has_partial_view). That usually takes a few round trips.
    /// - At the latest, it is synchronized once its list has not grown during ten probe intervals
    ///   in which a peer responded, or all were asleep. If its list is still shorter than a peer's,
    ///   it waits for 30 such intervals, and then reports
    ///   [`Warning::MembersMissing`](crate::Warning::MembersMissing).
    ///
    /// Nodes that are all still joining cannot tell a new cluster from an unreachable one. Those
    /// that are their own or each other's seeds, or have saved peers, count as synchronized once
    /// their tables agree, after at least two probe intervals. The others wait for them.
    ///
    /// The result becomes `false` again only if this node has left, [rejoins](Self::rejoin) or
    /// [loses its ID](crate::Lifecycle::IdLost), or if it is given seeds or saved peers, or is
    /// admitted, before it has listed a live peer or started alone. It says nothing about
    /// [isolation](Self::is_isolated).
    pub fn is_synchronized(&self) -> bool {
        self.join.is_synchronized(&self.core)
    }

    /// Returns what this node waits for, or `None` if it is [synchronized](Self::is_synchronized).
    /// [`Warning::NotSynchronized`](crate::Warning::NotSynchronized) reports a long wait for a
    /// peer.
    pub fn waiting_for(&self) -> Option<WaitingFor> {
        self.join.waiting_for(&self.core, &self.reconnect)
    }

    /// Returns why waiting for [`is_synchronized`](Self::is_synchronized) is futile, if it is. A
    /// node that has [lost its ID](crate::Lifecycle::IdLost) first waits for the other process to
    /// go.
    pub fn sync_error(&self) -> Option<SyncError> {
        self.join.sync_error(&self.core)
    }

    /// Makes the node start alone whenever it has waited for `timeout` while alone or
    /// [isolated](Self::is_isolated). By default, it does so only if it has no seed, and no saved
    /// peer that may still run.
    ///
    /// The node is then synchronized as a cluster of one, reports
    /// [`Warning::StartedAlone`](crate::Warning::StartedAlone), and reports withheld members as
    /// dead. It keeps trying its seeds and saved peers. If they are only unreachable, there are two
    /// clusters until they meet.
    pub fn start_alone_after(&mut self, timeout: Duration) {
        self.join.start_alone_after(timeout);
    }
}

/// # The advertised address
impl<A: Address, S: Storage> Node<A, S> {
    /// Replaces the address at which the other members reach this node, and gossips it. Setting the
    /// current address again sends nothing.
    ///
    /// The node keeps this address even if it is unreachable. A wildcard such as `0.0.0.0` sets
    /// only the port, and lets the node [choose](Self::offer_address) its IP address again.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidAddress`] if the address cannot be advertised to other members. The node is
    /// unchanged.
    pub fn set_address(&mut self, address: A, now: Instant) -> Result<(), InvalidAddress> {
        self.offer_address(address, AddressSource::Explicit, now)
    }

    /// Tells the node about a local address, such as the source address of the route to a peer,
    /// with the bound port. The node advertises it unless it has one from a stronger `source`.
    ///
    /// Calling this is optional. Unless its address is explicit, a node that its peers cannot reach
    /// also tries the IP address from which they see its packets come. It takes the observed port
    /// only if two peers report the same one.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidAddress`] if the address would be chosen, but cannot be advertised, or is
    /// neither explicit nor [allowed](Self::set_address_filter). The node is unchanged.
    pub fn offer_address(
        &mut self,
        address: A,
        source: AddressSource,
        now: Instant,
    ) -> Result<(), InvalidAddress> {
        self.advance_clock(now);
        let finding = self.joiner().offer_address(address.canonical(), source)?;
        self.react_to_join(finding);
        Ok(())
    }
}
