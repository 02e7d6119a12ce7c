//! What reacts to what.
//!
//! Components do not call each other. Each returns what it has found, and this file passes that on
//! to the others. The order within a reaction decides the order of packets and random numbers.

use crate::address::Address;
use crate::node::Node;
use crate::node::anti_entropy::{AntiEntropy, SyncContext, SyncFindings};
use crate::storage::Storage;

impl<A: Address, S: Storage> Node<A, S> {
    /// Reacts to what anti-entropy has found out about the table.
    pub(super) fn react_to_sync(&mut self, findings: SyncFindings<A>) {
        if let Some(members) = findings.peer_members {
            self.expect_members(members);
        }
        if findings.may_list_departed {
            self.start_sweep();
        }
        if let Some(peer) = findings.synced_with {
            self.record_table_synced(peer);
        }
        if let Some(peer) = findings.still_differs_from {
            let (sync, mut cx) = self.sync_with_context();
            sync.reconcile_with(&mut cx, peer);
        }
    }

    pub(super) fn sync_with_context(&mut self) -> (&mut AntiEntropy<A, S>, SyncContext<'_, A, S>) {
        (&mut self.sync, SyncContext { core: &mut self.core, rtt: &self.detector.rtt_estimator })
    }
}
