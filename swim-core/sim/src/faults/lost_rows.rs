//! Removes rows from member tables, so that anti-entropy has a difference to repair.

use crate::engine::cluster::Cluster;

impl Cluster {
    /// Removes `other` from the member table of `node`. Returns `false` if events about `other` are
    /// still pending.
    #[doc(hidden)]
    pub fn forget_member(&mut self, node: usize, other: usize) -> bool {
        let id = self.processes[other].id;
        // The row may describe another process with the same ID.
        for subject in (0..self.processes.len()).filter(|&it| self.processes[it].id == id) {
            self.checks.lists.record_lost_row(node, subject, self.now);
        }
        if self.with_node(node, |node, _| node.forget(id)) != Some(true) {
            return false;
        }
        self.checks.record_lost_row(node, id);
        true
    }
}
