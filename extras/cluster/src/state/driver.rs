//! Drives the replication of per-node state and the KV store, including bootstrapping a new cluster
//! and making writes durable.

use std::sync::Arc;
use std::time::Duration;

use swim_protocol::driver::SeedCount;
use swim_protocol::layer::{Layer, WritePacket};
use swim_protocol::storage::Storage;
use swim_protocol::{AcceptedPacket, Address, Event, Instant, Node};
use swim_state::{KvUpdateError, WriteId};

use super::replica::{EntryError, KvError, StateCommand};
use crate::options::Options;
use crate::runner::Runner;
use crate::shared::SharedState;

/// How long a local write waits for further writes to share its save. This leaves a margin to the
/// documented 100 ms.
const SAVE_DELAY: Duration = Duration::from_millis(90);

/// Exposes the shared replica as a [`Layer`] of the node. Each call locks the replica.
pub(crate) struct StateDriver {
    table: Arc<SharedState>,
    /// Whether the application has ever waited for this member's initial state sync.
    is_synchronization_awaited: bool,
}

/// Returns the capability bits of a member with these options.
pub(crate) fn capabilities(options: &Options) -> u8 {
    options.entries.map_or(0, |_| swim_state::Replica::CAPABILITIES)
}

impl Runner<'_> {
    pub(crate) fn handle_state_command(&mut self, command: StateCommand) {
        let now = self.clock.now();
        match command {
            StateCommand::UpdateEntries { changes, ttl, reply } => {
                self.run_and_reply(reply, |it| {
                    let mut replica = it.shared.table.lock_replica().ok_or(EntryError::Disabled)?;
                    replica.update_entries(&changes, ttl, now).map_err(EntryError::Update)
                })
            }
            StateCommand::UpdateKv { changes, reply } => {
                self.run_and_reply(reply, |it| it.update_kv(&changes));
            }
            StateCommand::UpdateKvDurably { changes, reply } => self.run_and_reply(reply, |it| {
                it.update_kv(&changes)?;
                it.start_making_writes_durable()
            }),
            StateCommand::AwaitSynchronization(reply) => {
                self.run_and_reply(reply, Self::mark_sync_awaited)
            }
            StateCommand::Bootstrap(reply) => self.run_and_reply(reply, Self::force_kv_bootstrap),
        }
    }

    /// Records that the application is waiting for synchronization, and returns whether this member
    /// is already synchronized.
    fn mark_sync_awaited(&mut self) -> bool {
        self.layers.state.is_synchronization_awaited = true;
        self.bootstrap_if_due();
        self.shared.table.lock_replica().is_none_or(|replica| replica.is_synchronized())
    }

    /// Bootstraps the replicated state of a new cluster when due, based on which seeds have joined
    /// and which are still missing. The runner decides this, because it knows the data directory.
    pub(crate) fn bootstrap_if_due(&mut self) {
        let now = self.clock.now();
        let shared = Arc::clone(&self.shared);
        let Some(mut replica) = shared.table.lock_replica() else { return };
        if !replica.is_bootstrap_check_due(now) {
            return;
        }
        let seeds = self.seeds_for_bootstrap(now);
        let has_foreign_file = replica.has_foreign_snapshot;
        replica.modify(|it| it.try_bootstrap(self.node, seeds.filter(|_| !has_foreign_file), now));
        if let Some(seeds) = seeds.filter(|_| has_foreign_file)
            && replica.modify(|it| it.is_cluster_new(seeds, now))
        {
            drop(replica);
            self.handle_new_cluster();
        }
    }

    /// Bootstraps the KV store on an operator's command, without waiting for a synchronized member
    /// or for dead members.
    fn force_kv_bootstrap(&mut self) -> Result<(), KvError> {
        if !self.shared.table.lock_replica().ok_or(KvError::Disabled)?.state().is_synchronized() {
            self.handle_new_cluster();
        }
        self.shared.table.lock_replica().ok_or(KvError::Disabled)?.modify(|it| it.bootstrap());
        Ok(())
    }

    fn update_kv(&mut self, changes: &[(String, Option<Vec<u8>>)]) -> Result<(), KvError> {
        let mut replica = self.shared.table.lock_replica().ok_or(KvError::Disabled)?;
        replica.update_kv(self.node, changes, self.clock.now()).map_err(|error| match error {
            KvUpdateError::Leaving => KvError::Leaving,
            error => KvError::Update(error),
        })?;
        // A peer's acknowledgment does not replace the save, because both may lose power at once.
        if let Some(data_writer) = &mut self.layers.data_writer {
            data_writer.kv_file.schedule_save(self.clock.now() + SAVE_DELAY);
        }
        Ok(())
    }

    /// Starts making all previous writes durable, either through a peer's acknowledgment or by
    /// saving them to disk.
    fn start_making_writes_durable(&mut self) -> Result<WriteId, KvError> {
        let now = self.clock.now();
        let node = self.node;
        let mut replica = self.shared.table.lock_replica().ok_or(KvError::Disabled)?;
        let write = replica.modify(|it| it.request_ack(node, now));
        if let Some(data_writer) = &mut self.layers.data_writer {
            if !replica.has_live_kv_peer(node) {
                data_writer.kv_file.schedule_save(now);
            }
        } else if replica.is_only_replica(node) {
            replica.mark_durable(write);
        }
        Ok(write)
    }

    /// Counts the seeds. Returns `None` while this member is alone but may still find a cluster,
    /// through a later `join` call or a peer saved by its previous run.
    fn seeds_for_bootstrap(&self, now: Instant) -> Option<SeedCount> {
        let awaits_former = self
            .layers
            .data_writer
            .as_ref()
            .is_some_and(|it| it.former_members.is_awaiting_saved_members(now));
        if self.node.is_alone() && (!self.layers.state.is_synchronization_awaited || awaits_former)
        {
            return None;
        }
        // The seeds that the node expects just after startup must not delay a seedless bootstrap.
        Some(if self.member.seeds().next().is_none() {
            SeedCount::default()
        } else {
            self.node.seed_count()
        })
    }

    /// Handles the discovery that no member has synchronized state. A KV snapshot that was saved
    /// under earlier encryption keys can then be restored.
    fn handle_new_cluster(&mut self) {
        if let Some(data_writer) = &mut self.layers.data_writer {
            data_writer.kv_file.reconcile_startup_snapshot(self.node, &self.shared, true);
        }
    }
}

impl StateDriver {
    pub(crate) fn new(table: Arc<SharedState>) -> Self {
        Self { table, is_synchronization_awaited: false }
    }

    /// Calls `change` with the locked replica. Returns `None` if per-node state is disabled.
    fn modify<R>(&self, change: impl FnOnce(&mut swim_state::Replica) -> R) -> Option<R> {
        Some(self.table.lock_replica()?.modify(change))
    }
}

impl Layer for StateDriver {
    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
        self.modify(|replica| replica.handle_packet(node, received, now));
    }

    fn handle_event<A: Address, S: Storage>(&mut self, node: &Node<A, S>, event: &Event<A>) {
        self.modify(|replica| replica.handle_event(node, event));
    }

    fn handle_timeout<A: Address, S: Storage>(&mut self, node: &Node<A, S>, now: Instant) {
        self.modify(|replica| replica.handle_timeout(node, now));
    }

    fn poll_transmit<T>(&mut self, now: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        self.modify(|replica| replica.poll_transmit(now, write))?
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.table.lock_replica()?.poll_timeout()
    }

    fn flush<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        self.modify(|replica| replica.flush(node, requested_at, now))?
    }
}
