//! **Tombstones**: the row of a dead or left member stays for `tombstone_timeout`, so that a
//! delayed Alive cannot revive the member.
//!
//! The row's deadline removes it, once the application has polled its event. After a forced
//! removal, which changes Dead to Left, an earlier deadline gossips that change a second time.

use crate::address::Address;
use crate::member::Status;
use crate::merge::StateMergeAction;
use crate::node::Node;
use crate::storage::{Counter, Storage};
use crate::table::{RowChange, RowId};
use crate::time::CompactDuration;

/// The delay before the forced removal of a member is gossiped a second time, as a multiple of the
/// pause tolerance. A later repeat is unnecessary, because a member that was partitioned for longer
/// gets suspected, and syncs its table when it refutes.
const REMOVAL_REGOSSIP_FACTOR: u32 = 2;

/// How much longer a tombstone is kept if the application has not yet polled its event.
const TOMBSTONE_REAP_RETRY_DELAY: CompactDuration = CompactDuration::from_secs(1);

impl<A: Address, S: Storage> Node<A, S> {
    /// Handles a member that has died or left. Its row is kept as a tombstone for a while.
    pub(super) fn handle_death_or_leave(&mut self, change: &RowChange) {
        let &RowChange { row, before, .. } = change;
        // A further remover must not cancel the second gossip.
        let has_new_accuser = matches!(change.merge_action, StateMergeAction::MergeAccusers(_));
        if has_new_accuser && change.after == Status::Left {
            return;
        }
        // Digests do not cover tombstones, so anti-entropy would not repair a missed change from
        // dead to left. The change is therefore gossiped a second time later.
        let next = match (before, change.after) {
            (Some(Status::Dead), Status::Left) => {
                self.core.config.pause_tolerance.saturating_mul(REMOVAL_REGOSSIP_FACTOR)
            }
            _ => self.core.tombstone_timeout(),
        };
        self.core.table.set_deadline(row, self.core.now.saturating_add(next));
        if before.is_some_and(Status::is_live) {
            self.update_isolation_on_departure(change);
        }
        if change.after == Status::Left {
            self.end_isolation_if_all_left();
        }
        if let Some(ended) = self.core.table.row(row) {
            self.detector.prober.cancel_probes(ended.id);
            self.join.seeds_mut().handle_departure(ended.id, self.core.next_join_at());
            if change.after == Status::Left && self.core.has_partial_view() {
                self.recent_leaves.add(ended.id, ended.state());
            }
        }
        if self.core.is_alone() {
            // No member is left to tell this node about others, so rejoin through the seeds.
            self.join.seeds_mut().retry_all(self.core.next_join_at());
            self.reconnect.start_burst(&mut self.core);
        }
    }

    /// Removes a tombstone if it has expired, and otherwise gossips it again.
    pub(super) fn expire_tombstone(&mut self, row: RowId) {
        let Some(tombstone) = self.core.table.record(row) else { return };
        let end = tombstone.since.saturating_add(self.core.tombstone_timeout());
        if end > self.core.now {
            self.core.table.queue_gossip(row);
            self.core.table.set_deadline(row, end);
        } else if self.core.table.remove(row) {
            self.core.stats.reaped.inc();
        } else {
            self.core
                .table
                .set_deadline(row, self.core.now.saturating_add(TOMBSTONE_REAP_RETRY_DELAY));
        }
    }
}
