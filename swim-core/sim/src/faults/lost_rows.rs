//! Removes rows from member tables, so that anti-entropy has a difference to repair.

use crate::engine::cluster::Cluster;

impl Cluster {
    /// Removes `other` from the member table of `node`. Returns `false` if events about `other` are
    /// still pending. No real fault does this, so the checks of lists and of schedules do not allow
    /// for it.
    #[doc(hidden)]
    pub fn forget_member(&mut self, node: usize, other: usize) -> bool {
        let id = self.processes[other].id;
        if self.with_node(node, |node, _| node.forget(id)) != Some(true) {
            return false;
        }
        self.checks.record_lost_row(node, id);
        true
    }
}
