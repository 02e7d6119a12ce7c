//! Measures the RTT of the pings that layers [request](crate::node::layers::ContextExt::ping).
//!
//! A sample updates only the estimate for its member. The estimates for subnets and the local delay
//! set the timeouts of other members, so they must not depend on a layer's targets or its rate.

use crate::address::Address;
use crate::member::{NodeId, RecordVersion};
use crate::node::{Core, FailureDetector};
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
    pub(crate) fn cancel(&mut self, target: NodeId, seq: u32) {
        self.take(target, seq);
    }

    fn take(&mut self, target: NodeId, seq: u32) -> Option<SentPing> {
        let mut pings = self.0.as_slice().iter();
        let index = pings.position(|ping| ping.target.id == target && ping.seq == seq)?;
        self.0.remove(index)
    }
}

impl<A: Address, L: Limits> FailureDetector<A, L> {
    /// Starts timing a ping that has just been queued.
    pub(crate) fn time_requested_ping(
        &mut self,
        core: &mut Core<A, impl Storage>,
        id: NodeId,
        seq: u32,
    ) {
        let Some(record) = core.table.find_record(id) else { return };
        let Some(target) = record.record_version() else { return };
        // Two layers that ping at the same instant get the same sequence number.
        self.requested_pings.cancel(id, seq);
        if self.requested_pings.0.is_full()
            && let Some(oldest) = self.requested_pings.0.remove(0)
        {
            core.stats.pings_untimed.inc_if(self.is_measurable(core, &oldest));
        }
        // Cannot fail: a full list has just lost an entry.
        let _ = self.requested_pings.0.push(SentPing { target, seq, sent_at: core.now });
    }

    /// Records an RTT sample if this is the first ack of a timed ping.
    pub(crate) fn handle_requested_ack(
        &mut self,
        core: &mut Core<A, impl Storage>,
        sender: NodeId,
        seq: u32,
    ) {
        if let Some(ping) = self.requested_pings.take(sender, seq)
            && self.is_measurable(core, &ping)
            && let Some(row) = core.table.find_row_index(sender)
        {
            core.table.record_rtt(row, core.now.compact_since(ping.sent_at));
            core.table.track_changed_member(sender);
        }
    }

    /// Returns whether an ack that arrives now would measure the current path to the target, rather
    /// than a former path or a pause of either node.
    fn is_measurable(&self, core: &Core<A, impl Storage>, ping: &SentPing) -> bool {
        // Only an alive node notices its stalls.
        let has_kept_running = core.is_alive() && self.stall.ended_at() <= ping.sent_at;
        has_kept_running
            && core.now.compact_since(ping.sent_at) <= core.config.ack_timeout_bounds().max
            && core.unchanged_record(ping.target).is_some()
    }
}
