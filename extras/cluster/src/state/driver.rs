//! Drives the replication of per-node state and the KV store, including bootstrapping a new cluster
//! and making writes durable.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use swim_protocol::driver::SeedCount;
use swim_protocol::layer::{Layer, WritePacket};
use swim_protocol::storage::Growable;
use swim_protocol::{AcceptedPacket, Event, Instant, Lifecycle, NodeId, Transmit};
use swim_state::{KvUpdateError, WriteId};
use swim_tokio::layer::{Closing, Context, Extension};

use super::replica::{EntryError, KvError};
use crate::data_dir::DataDirWriter;
use crate::shared::{MemberInfo, Node, Shared};

/// How long a local write waits for further writes to share its save. This leaves a margin to the
/// documented 100 ms.
const SAVE_DELAY: Duration = Duration::from_millis(90);

/// Runs the shared replica and the data directory in the member's task. Each call locks the
/// replica.
pub(crate) struct StateDriver {
    shared: Arc<Shared>,
    data_writer: Option<DataDirWriter>,
    /// Whether the application has ever waited for this member's initial state sync.
    is_synchronization_awaited: bool,
    /// Whether a member has changed in this round of the event loop.
    has_member_changed: bool,
}

impl StateDriver {
    pub(crate) fn new(shared: Arc<Shared>, data_writer: Option<DataDirWriter>) -> Self {
        Self { shared, data_writer, is_synchronization_awaited: false, has_member_changed: false }
    }

    /// Sets local state entries, and removes those whose value is `None`. If `ttl` is set, the
    /// entries expire after that time.
    pub(super) fn update_entries(
        &self,
        changes: &[(String, Option<Vec<u8>>)],
        ttl: Option<Duration>,
    ) -> Result<(), EntryError> {
        let mut replica = self.shared.table.lock_replica().ok_or(EntryError::Disabled)?;
        replica.update_entries(changes, ttl, self.shared.clock.now()).map_err(EntryError::Update)
    }

    /// Records that the application is waiting for synchronization, and returns whether this member
    /// is already synchronized.
    pub(super) fn mark_sync_awaited(&mut self, member: &Context<'_>) -> bool {
        self.is_synchronization_awaited = true;
        self.bootstrap_if_due(member);
        self.shared.table.lock_replica().is_none_or(|replica| replica.is_synchronized())
    }

    /// Bootstraps the replicated state of a new cluster when due, based on which seeds have joined
    /// and which are still missing. The driver decides this, because it knows the data directory.
    fn bootstrap_if_due(&mut self, member: &Context<'_>) {
        let now = member.now();
        let shared = Arc::clone(&self.shared);
        let Some(mut replica) = shared.table.lock_replica() else { return };
        if !replica.is_bootstrap_check_due(now) {
            return;
        }
        let seeds = self.seeds_for_bootstrap(member, now);
        let has_foreign_file = replica.has_foreign_snapshot;
        replica
            .modify(|it| it.try_bootstrap(member.node(), seeds.filter(|_| !has_foreign_file), now));
        if let Some(seeds) = seeds.filter(|_| has_foreign_file)
            && replica.modify(|it| it.is_cluster_new(seeds, now))
        {
            drop(replica);
            self.handle_new_cluster(member);
        }
    }

    /// Bootstraps the KV store on an operator's command, without waiting for a synchronized member
    /// or for dead members.
    pub(super) fn force_kv_bootstrap(&mut self, member: &Context<'_>) -> Result<(), KvError> {
        if member.node().lifecycle() == Lifecycle::IdLost {
            return Err(KvError::IdLost);
        }
        if !self.shared.table.lock_replica().ok_or(KvError::Disabled)?.state().is_synchronized() {
            self.handle_new_cluster(member);
        }
        self.shared.table.lock_replica().ok_or(KvError::Disabled)?.modify(|it| it.bootstrap());
        Ok(())
    }

    /// Sets values in the KV store, and deletes the keys whose value is `None`.
    pub(super) fn update_kv(
        &mut self,
        member: &Context<'_>,
        changes: &[(String, Option<Vec<u8>>)],
    ) -> Result<(), KvError> {
        let mut replica = self.shared.table.lock_replica().ok_or(KvError::Disabled)?;
        replica.update_kv(member.node(), changes, member.now()).map_err(|error| match error {
            KvUpdateError::Leaving => KvError::Leaving,
            KvUpdateError::IdLost => KvError::IdLost,
            error => KvError::Update(error),
        })?;
        // A peer's acknowledgment does not replace the save, because both may lose power at once.
        if let Some(data_writer) = &mut self.data_writer {
            data_writer.kv_file.schedule_save(member.now() + SAVE_DELAY);
        }
        Ok(())
    }

    /// Starts making all previous writes durable, either through a peer's acknowledgment or by
    /// saving them to disk.
    pub(super) fn start_making_writes_durable(
        &mut self,
        member: &Context<'_>,
    ) -> Result<WriteId, KvError> {
        let now = member.now();
        let node = member.node();
        let mut replica = self.shared.table.lock_replica().ok_or(KvError::Disabled)?;
        let write = replica.modify(|it| it.request_ack(node, now));
        if let Some(data_writer) = &mut self.data_writer {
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
    fn seeds_for_bootstrap(&self, member: &Context<'_>, now: Instant) -> Option<SeedCount> {
        let awaits_former = self
            .data_writer
            .as_ref()
            .is_some_and(|it| it.former_members.is_awaiting_saved_members(now));
        if member.node().is_alone() && (!self.is_synchronization_awaited || awaits_former) {
            return None;
        }
        // The seeds that the node expects just after startup must not delay a seedless bootstrap.
        Some(if member.seeds().next().is_none() {
            SeedCount::default()
        } else {
            member.node().seed_count()
        })
    }

    /// Handles the discovery that no member has synchronized state. A KV snapshot that was saved
    /// under earlier encryption keys can then be restored.
    fn handle_new_cluster(&mut self, member: &Context<'_>) {
        if let Some(data_writer) = &mut self.data_writer {
            data_writer.kv_file.reconcile_startup_snapshot(member.node(), &self.shared, true);
        }
    }

    /// Calls `change` with the locked replica. Returns `None` if per-node state is disabled.
    fn modify<R>(&self, change: impl FnOnce(&mut swim_state::Replica) -> R) -> Option<R> {
        Some(self.shared.table.lock_replica()?.modify(change))
    }
}

impl Extension for StateDriver {
    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        self.data_writer.as_mut().map_or(Poll::Pending, |writer| writer.poll_write(context))
    }

    fn after_send(&mut self, member: &mut Context<'_>) {
        self.bootstrap_if_due(member);
        if let Some(data_writer) = &mut self.data_writer {
            data_writer.write_if_due(member);
        }
        // Wake the watches again, because `swim-tokio` publishes a change only after
        // `member_changed` returns. A watch on another thread may have been woken too early.
        if std::mem::take(&mut self.has_member_changed) {
            self.shared.table.notifier.notify();
        }
    }

    fn member_changed(&mut self, id: NodeId, member: Option<&MemberInfo>) {
        let health = member.filter(|it| it.status.is_live()).map(MemberInfo::health);
        self.shared.table.set_health(id, health);
        self.has_member_changed = true;
    }

    fn close<'a>(&'a mut self, node: &'a Node) -> Closing<'a> {
        Box::pin(async {
            if let Some(data_writer) = self.data_writer.take() {
                data_writer.close(node).await;
            }
        })
    }
}

/// Lets all watches report their last changes, and then return `Closed`.
impl Drop for StateDriver {
    fn drop(&mut self) {
        if self.has_member_changed {
            self.shared.table.notifier.notify();
        }
        self.shared.table.notifier.close();
    }
}

impl Layer<SocketAddr, Growable> for StateDriver {
    fn handle_packet(&mut self, node: &mut Node, received: &AcceptedPacket<'_>, now: Instant) {
        self.modify(|replica| replica.handle_packet(node, received, now));
    }

    fn handle_event(&mut self, node: &Node, event: &Event<SocketAddr>) {
        self.modify(|replica| replica.handle_event(node, event));
        if let Some(data_writer) = &mut self.data_writer {
            data_writer.handle_event(node, event);
        }
    }

    fn handle_timeout(&mut self, node: &mut Node, now: Instant) {
        self.modify(|replica| replica.handle_timeout(node, now));
    }

    fn poll_transmit(
        &mut self,
        now: Instant,
        write: &mut WritePacket<'_, SocketAddr>,
    ) -> Option<Transmit<SocketAddr>> {
        self.modify(|replica| Layer::<SocketAddr, Growable>::poll_transmit(replica, now, write))?
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let replica = self.shared.table.lock_replica();
        let replica = replica.and_then(|it| Layer::<SocketAddr, Growable>::poll_timeout(&**it));
        let write = self.data_writer.as_ref().and_then(DataDirWriter::deadline);
        replica.into_iter().chain(write).min()
    }

    fn flush(&mut self, node: &Node, requested_at: Instant, now: Instant) -> Option<Instant> {
        self.modify(|replica| replica.flush(node, requested_at, now))?
    }
}
