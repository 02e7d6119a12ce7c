//! Commands issued by the application: join, leave, rejoin, and change the metadata or address.

use crate::address::{Address, as_advertised};
use crate::error::{InvalidAddress, JoinError, MetadataTooLong, RemoveError};
use crate::event::AnnouncementOutcome;
use crate::member::{NodeId, Status};
use crate::merge::MemberState;
use crate::node::joining::admission::AddressCheck;
use crate::node::joining::advertised_address::{AddressPolicy, AddressSource};
use crate::node::records::refutation::OwnDeaths;
use crate::node::{Lifecycle, Node};
use crate::storage::Storage;
use crate::time::Instant;

impl<A: Address, S: Storage> Node<A, S> {
    /// Joins the cluster that `seed` belongs to.
    ///
    /// The node retries indefinitely with exponential backoff until the seed responds, and then
    /// emits [`Event::Joined`](crate::Event::Joined). It keeps the seed for as long as it runs, and
    /// contacts it again whenever no live member has that address, so that clusters with a common
    /// seed merge. For host names, see `join_name` (feature `alloc`).
    ///
    /// A seed is also *pinned*: a node with a [partial view](Self::has_partial_view) never evicts
    /// it. Join the members that the application depends on, such as its gateway, and call
    /// [`cancel_join`](Self::cancel_join) to unpin one.
    ///
    /// # Errors
    ///
    /// Returns a [`JoinError`] if the node is not alive, the seed is the node's own address or is
    /// not allowed, or there are already [`MAX_SEEDS`](crate::storage::MAX_SEEDS) seeds. The node
    /// is unchanged, except that `seed_count` records that this node is itself a seed. You can
    /// therefore give all members the same seed list and ignore [`JoinError::LocalAddress`].
    pub fn join(&mut self, seed: A, now: Instant) -> Result<(), JoinError> {
        let now = self.advance_clock(now);
        if self.local.lifecycle != Lifecycle::Alive {
            return Err(JoinError::NotAlive);
        }
        if seed == self.address() {
            self.contacts.seeds.includes_self = true;
            return Err(JoinError::LocalAddress);
        }
        if !self.contacts.allowed.allows(&seed) {
            return Err(JoinError::Forbidden);
        }
        let seq = self.random_seq();
        match self.contacts.seeds.add_address(seed, seq, now) {
            true => Ok(()),
            false => Err(JoinError::TooManySeeds),
        }
    }

    /// Returns the seed addresses that have not responded to a join request for 1.5 s. The node
    /// keeps trying them. Log them, because a wrong address or a firewall causes no event.
    pub fn unresponsive_seeds(&self) -> impl Iterator<Item = A> {
        // A node that has left or lost its ID sends no join requests.
        let is_alive = self.local.lifecycle == Lifecycle::Alive;
        is_alive.then(|| self.contacts.seeds.unresponsive(self.now)).into_iter().flatten()
    }

    /// Removes a seed and stops sending join requests to it. Returns `false` if it was not a seed.
    #[must_use = "false when it was not a seed"]
    pub fn cancel_join(&mut self, seed: A) -> bool {
        self.contacts.seeds.remove_address(seed)
    }

    /// Tells this node whether it will get seeds later, for example from discovery.
    ///
    /// Until then, the node does not count as [synchronized](Self::is_synchronized).
    pub fn expect_seeds(&mut self, are_expected: bool) {
        self.contacts.seeds.are_expected = are_expected;
    }

    /// Leaves the cluster gracefully, so that the other members do not report this node as dead.
    /// Keep driving the node until it emits [`Event::LeftCluster`](crate::Event::LeftCluster),
    /// which says whether a member has acknowledged the leave.
    ///
    /// A leaving node sends no layer packets. Use [`Layered::leave`](crate::Layered::leave) to
    /// flush the layers and recent metadata first.
    pub fn leave(&mut self, now: Instant) {
        let now = self.advance_clock(now);
        self.local.pending_leave = None;
        match self.local.lifecycle {
            Lifecycle::Alive => {}
            // The ID now belongs to another node, which is not leaving, so announce nothing.
            Lifecycle::IdLost => return self.finish_leave(AnnouncementOutcome::NoPeers),
            Lifecycle::Leaving | Lifecycle::Left => return,
        }
        self.local.lifecycle = Lifecycle::Leaving;
        self.cancel_sleep();
        // Stalls go unnoticed from here on, so a later ack would not be a valid RTT sample.
        self.detector.prober.clear();
        self.sync.sessions.cancel_all();
        self.table.set_local_incarnation(self.incarnation(), Status::Left, now);
        self.hand_over_id();
        self.start_announcement();
    }

    /// Marks a dead member as permanently gone, like Serf's `force-leave`. All members then list it
    /// as left and stop trying to reconnect to it. If its process is in fact running, it refutes
    /// the removal. A [withheld](crate::Member::withheld) member counts as dead. Removing the
    /// last member that an [isolated](Self::is_isolated) node has lost ends the isolation.
    ///
    /// # Errors
    ///
    /// Returns a [`RemoveError`] if the member is unknown or alive. The node is unchanged.
    pub fn remove(&mut self, id: NodeId, now: Instant) -> Result<(), RemoveError> {
        self.advance_clock(now);
        let member = self.table.find_record(id).ok_or(RemoveError::NoSuchMember)?;
        if member.is_live() || id == self.id() {
            return Err(RemoveError::Alive);
        }
        let left = MemberState::new(member.incarnation, Status::Left);
        self.merge_state(id, left, true);
        self.end_isolation_if_all_removed();
        Ok(())
    }

    /// Probes a member immediately. Call this when the application fails to reach the member, which
    /// often happens before the cluster notices. The usual probe rules apply, so a member that acks
    /// directly or through a relay stays alive.
    ///
    /// Returns `false` without probing if the member is not live or is asleep, if this node has
    /// left or is asleep, or if another unscheduled probe is still running. Each call sends the
    /// member a ping, so rate-limit your calls.
    pub fn probe_now(&mut self, id: NodeId, now: Instant) -> bool {
        self.advance_clock(now);
        let may_probe = self.local.lifecycle == Lifecycle::Alive && !self.local.sleep.is_asleep();
        may_probe && id != self.id() && self.start_unscheduled_probe(id)
    }

    /// Rejoins the cluster after leaving it. The node keeps its seeds and member table. Also
    /// cancels a [pending](Self::is_leave_pending) leave.
    ///
    /// A node that has [lost its ID](Lifecycle::IdLost) rejoins by itself, unless it reaches no
    /// member. If you call this method earlier, it loses the ID again to a holder that responds.
    pub fn rejoin(&mut self, now: Instant) {
        let now = self.advance_clock(now);
        self.local.pending_leave = None;
        if self.local.lifecycle == Lifecycle::Alive {
            return;
        }
        self.local.lifecycle = Lifecycle::Alive;
        self.local.leave_event = None;
        self.id_conflict.cancel();
        self.raise_incarnation(self.incarnation());
        self.local.own_deaths = OwnDeaths::new(self.incarnation());
        self.contacts.seeds.start_over(self.next_join_at());
        self.detector.prober.clear();
        self.stop_sweep();
        self.detector.last_contact_at = now;
        self.detector.prober.schedule_next(self.config.probe_interval, now);
        self.sync.sessions.cancel_all();
        self.detector.relays.clear();
        if self.is_alone() && !self.contacts.lost_peers.is_empty() {
            self.expect_peer_table();
            self.start_reconnect_burst();
        }
        self.announce_local_record();
    }

    /// Replaces this node's metadata, and gossips it at a new incarnation, even if it is unchanged.
    ///
    /// # Errors
    ///
    /// Returns [`MetadataTooLong`] if the metadata does not fit in the storage or in a datagram.
    /// The node is unchanged.
    pub fn set_metadata(&mut self, metadata: &[u8], now: Instant) -> Result<(), MetadataTooLong> {
        self.advance_clock(now);
        let size = self.record_size(self.address(), self.crypto.packets.overhead_len());
        size.check_metadata(metadata.len(), self.table.storage.max_metadata_len())?;
        self.table.set_local_metadata(metadata);
        self.local.metadata_changed_at = Some(self.now);
        self.raise_incarnation(self.incarnation());
        Ok(())
    }

    /// Adds all members listed in a cleartext packet to the table, as if they were long-standing
    /// members.
    #[cfg(feature = "internals")]
    #[doc(hidden)]
    pub fn preload_members(&mut self, packet: &[u8], now: Instant) {
        self.advance_clock(now);
        self.detector.last_contact_at = now;
        let Ok(packet) = crate::wire::Packet::parse(packet) else { return };
        let id = self.id();
        for update in packet.updates().filter(|update| update.id != id) {
            self.merge_update(&update, false);
        }
    }

    /// Removes a member from the local table only, to simulate an inconsistent table. Returns
    /// `false` if the member is unknown or has an event that the application has not polled yet.
    #[cfg(feature = "internals")]
    #[doc(hidden)]
    pub fn forget(&mut self, id: NodeId) -> bool {
        self.table.find_row_index(id).is_some_and(|row| self.table.remove(row))
    }

    /// Returns the status of a member as this node would gossip it, which can differ from what the
    /// application sees. Returns `None` if the member is unknown or only presumed dead.
    #[cfg(feature = "internals")]
    #[doc(hidden)]
    pub fn gossiped_status(&self, id: NodeId) -> Option<Status> {
        let row = self.table.find_row(id)?;
        (!row.is_presumed_dead()).then(|| row.status())
    }

    /// Replaces the address at which the other members reach this node, and gossips it.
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
        let policy = self.address_policy.after_offer(address, source);
        if source == AddressSource::Explicit {
            self.announce_address(policy)
        } else {
            self.follow_address_policy(policy)
        }
    }

    /// Stores an automatic choice, and announces its address if that is a new one.
    pub(super) fn follow_address_policy(
        &mut self,
        policy: AddressPolicy<A>,
    ) -> Result<(), InvalidAddress> {
        if policy.advertised() == self.address_policy.advertised() {
            self.address_policy = policy;
            return Ok(());
        }
        // Members with the same filter would ignore this node.
        if !self.contacts.allowed.allows(&policy.advertised()) {
            return Err(InvalidAddress);
        }
        self.announce_address(policy)
    }

    fn announce_address(&mut self, policy: AddressPolicy<A>) -> Result<(), InvalidAddress> {
        let address = as_advertised(policy.advertised()).ok_or(InvalidAddress)?;
        let size = self.record_size(address, self.crypto.packets.overhead_len());
        size.check_datagram(self.local().metadata.len()).map_err(|_| InvalidAddress)?;
        self.address_policy = policy;
        self.table.set_local_address(address);
        self.address_check = AddressCheck::new();
        self.raise_incarnation(self.incarnation());
        Ok(())
    }

    pub(super) fn finish_leave(&mut self, outcome: AnnouncementOutcome) {
        self.local.lifecycle = Lifecycle::Left;
        self.local.leave_event = Some(outcome);
    }
}
