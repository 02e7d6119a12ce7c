//! **Tombstones**: the row of a dead or left member stays for `tombstone_timeout`, so that a
//! delayed Alive cannot revive the member.
//!
//! The row's deadline removes it, once the application has polled its event. After a forced
//! removal, which changes Dead to Left, an earlier deadline gossips that change a second time.

use crate::address::Address;
use crate::member::Status;
use crate::node::Core;
use crate::pause_tolerance::time_to_respond;
use crate::storage::{Counter, Storage};
use crate::table::{RowChange, RowId};
use crate::time::CompactDuration;

/// The delay before the forced removal of a member is gossiped a second time, as a multiple of the
/// pause tolerance. A later repeat is unnecessary, because a member that was partitioned for longer
/// gets suspected, and syncs its table when it refutes.
const REMOVAL_REGOSSIP_FACTOR: u32 = 2;

/// How much longer a tombstone is kept if the application has not yet polled its event.
const TOMBSTONE_REAP_RETRY_DELAY: CompactDuration = CompactDuration::from_secs(1);

impl<A: Address, S: Storage> Core<A, S> {
    /// Keeps the row of a member that has died or left for a while.
    pub(crate) fn keep_tombstone(&mut self, change: &RowChange) {
        // Digests do not cover tombstones, so anti-entropy would not repair a missed change from
        // dead to left. The change is therefore gossiped a second time later. So is the removal of
        // a live member, which a receiver may have turned into a death.
        let is_removal = self.table.row(change.row).is_some_and(|row| row.state().is_removal());
        let next = match (change.before, change.after) {
            (Some(before), Status::Left)
                if before == Status::Dead || (before.is_live() && is_removal) =>
            {
                time_to_respond(self.config.pause_tolerance).saturating_mul(REMOVAL_REGOSSIP_FACTOR)
            }
            _ => self.tombstone_timeout(),
        };
        self.table.set_deadline(change.row, self.now.saturating_add(next));
    }

    /// Removes a tombstone if it has expired, and otherwise gossips it again.
    pub(super) fn expire_tombstone(&mut self, row: RowId) {
        let Some(tombstone) = self.table.record(row) else { return };
        let end = tombstone.since.saturating_add(self.tombstone_timeout());
        if end > self.now {
            self.table.queue_gossip(row);
            self.table.set_deadline(row, end);
        } else if self.table.remove(row) {
            self.stats.reaped.inc();
        } else {
            self.table.set_deadline(row, self.now.saturating_add(TOMBSTONE_REAP_RETRY_DELAY));
        }
    }
}
