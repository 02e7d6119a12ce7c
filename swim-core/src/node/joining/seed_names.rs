//! Joining through names, such as host names, which the driver resolves on request.

use alloc::string::String;
use alloc::vec::Vec;

use crate::address::Address;
use crate::contacts::seeds::SeedAddress;
use crate::contacts::seeds::name::{JoinStatus, SeedCount};
use crate::error::JoinError;
use crate::node::{Lifecycle, Node};
use crate::storage::Storage;
use crate::time::Instant;

impl<A: Address, S: Storage> Node<A, S> {
    /// Like [`join`](Self::join), but for a name whose addresses may change, such as a host name.
    /// The node does not interpret `name`. It decides when to resolve it and which addresses to
    /// contact, and the driver does the lookups:
    ///
    /// ```
    /// use std::net::{SocketAddr, ToSocketAddrs};
    /// use swim_protocol::storage::Fixed;
    /// use swim_protocol::{Config, Identity, Instant, Node, NodeId};
    ///
    /// let now = Instant::ZERO;
    /// let identity = Identity::new(NodeId::new(1), SocketAddr::from(([10, 0, 0, 1], 7946)));
    /// let mut node = Node::new(identity, Config::lan(), Fixed::<8, 0>::new(), 41, now)?;
    /// node.join_name("localhost:7947", now)?;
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
    /// Returns a [`JoinError`] if the node is not alive, or if it already has
    /// [`MAX_SEED_NAMES`](crate::limits::MAX_SEED_NAMES) names and none of them has admitted it.
    /// The node is unchanged.
    pub fn join_name(&mut self, name: &str, now: Instant) -> Result<(), JoinError> {
        let now = self.advance_clock(now);
        if self.local.lifecycle != Lifecycle::Alive {
            return Err(JoinError::NotAlive);
        }
        let is_added = self.contacts.seeds.add_name(name, &mut self.rng, now);
        is_added.then_some(()).ok_or(JoinError::TooManySeeds)
    }

    /// Stops resolving and contacting a name. Returns `false` if it was not a seed.
    #[must_use = "false when it was not a seed"]
    pub fn cancel_join_name(&mut self, name: &str) -> bool {
        self.contacts.seeds.remove_name(name)
    }

    /// Returns the next name to resolve. Call this after [`handle_timeout`](Self::handle_timeout)
    /// until it returns `None`. Skip a name whose previous lookup is still running.
    #[must_use]
    pub fn poll_lookup(&mut self) -> Option<String> {
        self.contacts.seeds.pop_lookup()
    }

    /// Handles the result of a lookup: all addresses of `name`, including this node's own, in any
    /// order. Pass `None` if the lookup failed or found nothing, to keep the previous addresses.
    ///
    /// The node ignores addresses that are not [allowed](Self::set_address_filter), and keeps a
    /// random sample of 256 if there are more. Poll for packets afterward.
    pub fn handle_lookup(&mut self, name: &str, addresses: Option<&[A]>, now: Instant) {
        self.advance_clock(now);
        let found = addresses.map(|addresses| self.allowed_seed_addresses(addresses));
        let may_send = matches!(self.local.lifecycle, Lifecycle::Alive | Lifecycle::IdLost)
            && !self.local.sleep.is_asleep();
        let (seeds, mut context) = self.seeds_with_context();
        seeds.handle_lookup(name, found, may_send, &mut context);
        self.send_join_requests();
    }

    /// Returns how far joining through `name` has come, or `None` if it is not a seed.
    pub fn join_status(&self, name: &str) -> Option<JoinStatus> {
        Some(self.contacts.seeds.find_by_name(name)?.status(self.now))
    }

    /// Counts the seeds, in time proportional to the number of members.
    ///
    /// Each address of a name is a seed, but several addresses of one member count once. A name
    /// that has not resolved counts as one missing seed. So do [expected](Self::expect_seeds) ones,
    /// unless another seed is a member. [Discovered](crate::driver::Discovery) addresses do not
    /// count.
    pub fn seed_count(&self) -> SeedCount {
        self.contacts.seeds.count(&self.table)
    }

    fn allowed_seed_addresses(&mut self, addresses: &[A]) -> Vec<SeedAddress<A>> {
        let mut allowed = Vec::new();
        for &address in addresses {
            if address == self.address() || self.contacts.allowed.allows(&address) {
                allowed.push(SeedAddress::new(address, self.random_seq()));
            }
        }
        allowed
    }
}
