//! Connects the replica to the node, the seeds and the disk.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::storage::Storage;
use swim_protocol::{Address, Event, Instant, Layer, Node, Received, SeedCount, WritePacket};
use swim_state::{ValueUpdateError, WriteId};

use crate::shared::{ValueError, View};

use super::Runner;

/// A write that no other member has acknowledged after this time is saved to disk at once.
const SAVE_DELAY: Duration = Duration::from_millis(100);

/// The replica as a layer of the node. It takes the lock for each call.
pub(super) struct SharedReplica(pub Arc<View>);

impl Runner {
    /// Returns whether this member is synchronised.
    pub(super) fn await_synchronisation(&mut self) -> bool {
        self.is_synchronisation_awaited = true;
        self.bootstrap_if_due();
        self.shared.view.replica().is_none_or(|replica| replica.is_complete())
    }

    /// Tells the replica what is known about the seeds. The node only knows resolved addresses.
    pub(super) fn bootstrap_if_due(&mut self) {
        let now = self.clock.now();
        let shared = Arc::clone(&self.shared);
        let Some(mut replica) = shared.view.replica() else { return };
        if replica.state().is_complete() {
            return self.seeds.end_search();
        }
        if !replica.is_bootstrap_check_due(now) {
            return;
        }
        let seeds = self.search_seeds(now);
        let has_foreign_file = replica.has_foreign_file;
        replica.change(|it| it.try_bootstrap(&self.node, seeds.filter(|_| !has_foreign_file), now));
        if let Some(seeds) = seeds.filter(|_| has_foreign_file)
            && replica.change(|it| it.is_cluster_new(seeds, now))
        {
            drop(replica);
            self.note_new_cluster();
        }
    }

    /// On an operator's command: waits neither for a synchronised member nor for dead ones.
    pub(super) fn bootstrap(&mut self) -> Result<(), ValueError> {
        if !self.shared.view.replica().ok_or(ValueError::SwitchedOff)?.state().is_complete() {
            self.note_new_cluster();
        }
        self.shared.view.replica().ok_or(ValueError::SwitchedOff)?.change(|it| it.bootstrap());
        self.keep_state();
        Ok(())
    }

    pub(super) fn update_values(
        &mut self,
        changes: &[(String, Option<Vec<u8>>)],
    ) -> Result<(), ValueError> {
        let mut replica = self.shared.view.replica().ok_or(ValueError::SwitchedOff)?;
        replica.update_values(&self.node, changes, self.clock.now()).map_err(|error| match error {
            ValueUpdateError::Leaving => ValueError::Leaving,
            error => ValueError::Update(error),
        })
    }

    /// Asks another member, or else the disk, to store all writes so far.
    pub(super) fn make_durable(&mut self) -> Result<WriteId, ValueError> {
        let now = self.clock.now();
        let node = &*self.node.node;
        let mut replica = self.shared.view.replica().ok_or(ValueError::SwitchedOff)?;
        let write = replica.change(|it| it.request_ack(node, now));
        if let Some(data_writer) = &mut self.data_writer {
            let has_live_peer = replica.has_live_peer(node);
            data_writer.save_values_by(if has_live_peer { now.after(SAVE_DELAY) } else { now });
        } else if replica.is_only_replica(node) {
            replica.note_durable(write);
        }
        Ok(write)
    }

    /// Contacts all seeds that are not members yet, and counts them. `None` while this member is
    /// alone and may be about to find a cluster: the program can still call `join`, or members of
    /// the last run can still respond.
    fn search_seeds(&mut self, now: Instant) -> Option<SeedCount> {
        let awaits_former = self.data_writer.as_ref().is_some_and(|it| it.former.are_awaited(now));
        if self.node.is_alone() && (!self.is_synchronisation_awaited || awaits_former) {
            return None;
        }
        let live = self.node.members().filter(|it| it.status.is_live() && !it.withheld);
        let members: BTreeSet<_> = live.filter_map(|member| member.address).collect();
        for lookup in self.seeds.search(&members, now) {
            self.lookups.start(lookup);
        }
        Some(self.seeds.count(&members))
    }

    fn note_new_cluster(&mut self) {
        if let Some(data_writer) = &mut self.data_writer {
            data_writer.note_new_cluster(&self.node);
        }
    }
}

impl SharedReplica {
    /// `None` if entries are disabled.
    fn change<R>(&self, change: impl FnOnce(&mut swim_state::Replica) -> R) -> Option<R> {
        Some(self.0.replica()?.change(change))
    }
}

impl Layer for SharedReplica {
    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        received: &Received<'_>,
        now: Instant,
    ) {
        self.change(|replica| replica.handle_packet(node, received, now));
    }

    fn handle_event<A: Address, S: Storage>(&mut self, node: &Node<A, S>, event: &Event<A>) {
        self.change(|replica| replica.handle_event(node, event));
    }

    fn handle_timeout<A: Address, S: Storage>(&mut self, node: &Node<A, S>, now: Instant) {
        self.change(|replica| replica.handle_timeout(node, now));
    }

    fn poll_transmit<T>(&mut self, now: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        self.change(|replica| replica.poll_transmit(now, write))?
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.0.replica()?.poll_timeout()
    }

    fn flush<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        self.change(|replica| replica.flush(node, requested_at, now))?
    }
}
