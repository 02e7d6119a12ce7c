//! Stale rows after a long absence: a stall, a sleep, or the time between a leave and a rejoin.
//!
//! Members can die or leave during an absence. Their rows would then revive them at every node that
//! lacks the tombstone, because it has expired or the node has joined since. So a node that returns
//! marks its rows as *stale*, and does not pass a row on until the member responds or a peer's
//! table lists it. An absence goes unnoticed if the driver's clock stops, as in a system suspend.
//!
//! Rule in `PROTOCOL.md`: **Stale rows**.

use crate::address::Address;
use crate::member::NodeId;
use crate::node::Node;
use crate::storage::Storage;
use crate::time::CompactDuration;

impl<A: Address, S: Storage> Node<A, S> {
    /// Marks the rows as stale if this node has just returned from a long absence.
    pub(in crate::node) fn detect_return(&mut self) {
        if !self.core.is_alive() || self.sleep.is_asleep() {
            return;
        }
        let absence = self.core.now.compact_since(self.local.present_at);
        self.local.present_at = self.core.now;
        let limit = self.core.silence_timeout().min(self.max_excused_sleep());
        // An idle node has an input in every probe interval.
        if absence.saturating_sub(self.core.config.probe_interval) > limit {
            self.mark_rows_stale();
        }
    }

    /// Counts the sleep that has just ended. A device that sleeps often cannot afford a sweep each
    /// time, but needs one eventually, because its probes may never have time to fail.
    pub(in crate::node) fn accumulate_sleep(&mut self) {
        let sleep = self.core.now.compact_since(self.local.present_at);
        self.local.present_at = self.core.now;
        self.local.slept = self.local.slept.saturating_add(sleep);
        if self.local.slept > self.max_excused_sleep() {
            self.mark_rows_stale();
        }
    }

    /// Records that a member still exists.
    pub(in crate::node) fn confirm_row(&mut self, id: NodeId) {
        if let Some(row) = self.core.table.find_row_index(id) {
            self.core.table.set_stale(row, false);
        }
    }

    /// Returns the longest absence that leaves half of a tombstone's life to learn of it.
    fn max_excused_sleep(&self) -> CompactDuration {
        self.core.tombstone_timeout().divided_by(2)
    }

    fn mark_rows_stale(&mut self) {
        self.local.slept = CompactDuration::ZERO;
        self.for_each_peer(&|row| row.has_node_info(), &mut |node, row| {
            // A sleeper cannot confirm its row, and is not expected to respond yet.
            if !node.core.table.is_asleep_at(row, node.core.now) {
                node.core.table.set_stale(row, true);
            }
        });
        // Anti-entropy may not confirm the rows, because it leaves equal tables alone.
        self.start_sweep();
    }
}
