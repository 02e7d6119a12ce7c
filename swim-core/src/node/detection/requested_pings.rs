//! Measures the RTT of the pings that layers [request](crate::node::layers::ContextExt::ping).
//!
//! A sample updates only the estimate for its member. The estimates for subnets and the local delay
//! set the timeouts of other members, so they must not depend on a layer's targets or its rate.

use crate::address::Address;
use crate::member::{NodeId, RecordVersion};
use crate::node::Node;
use crate::storage::{Counter, EmbeddedLimits, Limits, List, MAX_REQUESTED_PINGS, Storage};
use crate::time::Instant;

/// The requested pings that await their ack, oldest first.
pub(crate) struct RequestedPings<L: Limits>(
    L::List<SentPing, { EmbeddedLimits::MAX_REQUESTED_PINGS }, MAX_REQUESTED_PINGS>,
);

struct SentPing {
    target: RecordVersion,
    seq: u32,
    sent_at: Instant,
}

impl<L: Limits> RequestedPings<L> {
    pub(super) fn new(limits: &L) -> Self {
        Self(limits.new_short_list())
    }

    /// Stops timing a ping.
    pub(in crate::node) fn cancel(&mut self, target: NodeId, seq: u32) {
        self.take(target, seq);
    }

    fn take(&mut self, target: NodeId, seq: u32) -> Option<SentPing> {
        let mut pings = self.0.as_slice().iter();
        let index = pings.position(|ping| ping.target.id == target && ping.seq == seq)?;
        self.0.remove(index)
    }
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Starts timing a ping that has just been queued.
    pub(in crate::node) fn time_requested_ping(&mut self, id: NodeId, seq: u32) {
        let Some(record) = self.core.table.find_record(id) else { return };
        let Some(target) = record.record_version() else { return };
        // Two layers that ping at the same instant get the same sequence number.
        self.detector.requested_pings.cancel(id, seq);
        if self.detector.requested_pings.0.is_full()
            && let Some(oldest) = self.detector.requested_pings.0.remove(0)
        {
            self.core.stats.pings_untimed.inc_if(self.is_measurable(&oldest));
        }
        // Cannot fail: a full list has just lost an entry.
        let _ =
            self.detector.requested_pings.0.push(SentPing { target, seq, sent_at: self.core.now });
    }

    /// Records an RTT sample if this is the first ack of a timed ping.
    pub(in crate::node) fn handle_requested_ack(&mut self, sender: NodeId, seq: u32) {
        if let Some(ping) = self.detector.requested_pings.take(sender, seq)
            && self.is_measurable(&ping)
            && let Some(row) = self.core.table.find_row_index(sender)
        {
            self.core.table.record_rtt(row, self.core.now.compact_since(ping.sent_at));
            self.core.table.track_changed_member(sender);
        }
    }

    /// Returns whether an ack that arrives now would measure the current path to the target, rather
    /// than a former path or a pause of either node.
    fn is_measurable(&self, ping: &SentPing) -> bool {
        // Only an alive node notices its stalls.
        let has_kept_running =
            self.core.is_alive() && self.detector.stall.ended_at() <= ping.sent_at;
        has_kept_running
            && self.core.now.compact_since(ping.sent_at)
                <= self.core.config.ack_timeout_bounds().max
            && self.unchanged_target_record(ping.target).is_some()
    }
}
