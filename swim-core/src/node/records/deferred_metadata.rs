//! **Deferred metadata**: a node that receives nothing does not announce changes of its metadata.
//!
//! Each announcement has a new incarnation, which restarts the probes of other members and refutes
//! their suspicions. Frequent changes would thus keep an unreachable node in every healthy list.

use crate::address::Address;
use crate::node::Node;
use crate::storage::Storage;

/// After this many probe intervals without a packet, a node may be unreachable. It normally gets a
/// ping and an ack in each.
const MAX_SILENT_INTERVALS: u8 = 5;

/// Tracks whether this node receives packets, and the change that waits for one.
#[derive(Default)]
pub(in crate::node) struct DeferredMetadata {
    silent_intervals: u8,
    is_pending: bool,
}

impl<A: Address, S: Storage> Node<A, S> {
    pub(in crate::node) fn announce_or_defer_metadata(&mut self) {
        if self.deferred_metadata.silent_intervals > MAX_SILENT_INTERVALS {
            self.deferred_metadata.is_pending = true;
        } else {
            self.raise_incarnation(self.incarnation());
        }
    }

    /// Records a packet from a peer, and announces the change that has waited for it.
    pub(in crate::node) fn announce_deferred_metadata(&mut self) {
        self.deferred_metadata.silent_intervals = 0;
        // A node that has left announces its record when it rejoins.
        if self.deferred_metadata.is_pending && self.is_alive() {
            self.raise_incarnation(self.incarnation());
        }
    }
}

impl DeferredMetadata {
    pub(in crate::node) const fn end_interval(&mut self) {
        self.silent_intervals = self.silent_intervals.saturating_add(1);
    }

    /// Records a new incarnation, which announces the current metadata whatever its reason.
    pub(in crate::node) const fn record_announcement(&mut self) {
        self.is_pending = false;
    }
}
