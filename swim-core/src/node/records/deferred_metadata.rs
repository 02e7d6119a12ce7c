//! **Deferred metadata**: a node that receives nothing does not announce changes of its metadata.
//!
//! Each announcement has a new incarnation, which restarts the probes of other members and refutes
//! their suspicions. Frequent changes would thus keep an unreachable node in every healthy list.

/// After this many probe intervals without a packet, a node may be unreachable. It normally gets a
/// ping and an ack in each.
const MAX_SILENT_INTERVALS: u8 = 5;

/// Tracks whether this node receives packets, and the change that waits for one.
#[derive(Default)]
pub(crate) struct DeferredMetadata {
    silent_intervals: u8,
    is_pending: bool,
}

impl DeferredMetadata {
    /// Records a change, and returns whether its announcement must wait.
    pub(crate) const fn try_defer(&mut self) -> bool {
        self.is_pending = self.silent_intervals > MAX_SILENT_INTERVALS;
        self.is_pending
    }

    /// Records a packet from a peer, and returns whether a change has waited for it.
    pub(crate) const fn record_packet(&mut self) -> bool {
        self.silent_intervals = 0;
        self.is_pending
    }

    pub(crate) const fn end_interval(&mut self) {
        self.silent_intervals = self.silent_intervals.saturating_add(1);
    }

    /// Records a new incarnation, which announces the current metadata whatever its reason.
    pub(crate) const fn record_announcement(&mut self) {
        self.is_pending = false;
    }
}
