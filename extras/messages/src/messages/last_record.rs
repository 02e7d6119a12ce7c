//! Tracks whether another member has this node's latest broadcast or state record, and makes a
//! leave or a sleep wait for that.

use swim_protocol::driver::WaitingFor;
use swim_protocol::layer::Context;
use swim_protocol::storage::Storage;
#[cfg(feature = "alloc")]
use swim_protocol::unstable::NodeExt;
use swim_protocol::{Address, Instant, Member, NodeId, Status};

use super::Messages;
use crate::members::Members;
use crate::storage_backends::Memory;

/// A flush gives up after this multiple of [`linger`](crate::MessagesConfig::linger) without a sign
/// that a member is fetching the record.
const MAX_IDLE_LINGERS: u32 = 10;
/// The limit for a fetch that continues. By default, the leave is then still announced within the
/// 30 s after which Kubernetes kills a pod.
const MAX_LINGERS: u32 = 40;

/// The delivery of the local broadcast or state log. All positions are in that log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastRecord {
    /// When the latest record was written, or a peer was last seen to fetch it.
    active_at: Option<Instant>,
    end: u64,
    /// The position up to which some peer has all bytes.
    confirmed_end: u64,
    /// The ID and generation of that peer.
    holder: Option<(NodeId, u16)>,
    /// The `requested_at` of the latest flush, and the end of the log when it began.
    flush: Option<(Instant, u64)>,
}

impl LastRecord {
    /// Records that no peer has the bytes from `start` to `end`, where the log now ends.
    pub(super) fn on_written(&mut self, start: u64, end: u64, now: Instant) {
        self.active_at = Some(now);
        self.end = end;
        self.confirmed_end = self.confirmed_end.min(start);
    }

    pub(super) fn on_pulled(&mut self, now: Instant) {
        self.active_at = self.active_at.and(Some(now));
    }

    /// Records that a peer knows of the bytes up to `end`. If it has them, it is their `holder`.
    pub(super) fn on_confirmed(&mut self, end: u64, holder: Option<(NodeId, u16)>, now: Instant) {
        // Other peers may be about to fetch the record, so the linger period restarts.
        if end == self.end && self.confirmed_end < end {
            self.active_at = Some(now);
        }
        if holder.is_some() && (self.confirmed_end..=self.end).contains(&end) {
            (self.confirmed_end, self.holder) = (end, holder);
        }
    }

    /// Forgets a confirmation whose process has ended, because its copy has ended with it.
    fn forget_lost_holder(&mut self, members: &dyn Members) {
        let is_lost = |&mut (id, generation): &mut (NodeId, u16)| {
            !members.peer(id).is_some_and(|peer| peer.is_live && peer.generation == generation)
        };
        if self.holder.take_if(is_lost).is_some() {
            self.confirmed_end = 0;
        }
    }

    /// Returns the position up to which a flush must deliver the log. Later records do not count,
    /// or an application that keeps writing could never leave without an error.
    fn required_end(&mut self, requested_at: Instant) -> u64 {
        let flush = self.flush.filter(|(at, _)| *at == requested_at);
        self.flush.insert(flush.unwrap_or((requested_at, self.end))).1
    }
}

impl<M: Memory> Messages<M> {
    /// Returns when to flush again, which is not in the future if the wait is over.
    pub(super) fn flush_last_record<A: Address, S: Storage>(
        &mut self,
        cx: &mut Context<'_, A, S>,
        requested_at: Instant,
    ) -> Instant {
        let (now, linger) = (cx.now(), self.config.linger);
        let required_end = self.last_record.required_end(requested_at);
        let has_readers = self.ring_successor(cx).is_some();
        // A broadcast has done its work once it is delivered, but entries must stay available.
        if self.is_state_layer() && has_readers {
            self.last_record.forget_lost_holder(cx);
        }
        let LastRecord { active_at, end, confirmed_end, .. } = self.last_record;
        let Some(active_at) = active_at else { return now };
        let max_idle = linger.saturating_mul(MAX_IDLE_LINGERS);
        // Unlike a broadcast, a state record is wanted however old it is.
        let is_wanted =
            self.is_state_layer() || requested_at < active_at.saturating_add(self.config.retention);
        let is_missing = is_wanted && confirmed_end < required_end;

        let give_up_at = if is_missing || end == required_end {
            let idle_at = active_at.max(requested_at).saturating_add(max_idle);
            idle_at.min(requested_at.saturating_add(linger.saturating_mul(MAX_LINGERS)))
        } else {
            // Records that were written during the flush would keep it going.
            requested_at.saturating_add(max_idle)
        };
        let mut check_at = active_at.saturating_add(linger);
        if is_wanted && confirmed_end < end && has_readers {
            check_at = now.saturating_add(self.config.retry_timeout);
            // Ask for a new confirmation. The first announcement has ended if the node was alone or
            // partitioned at the time, or if its successor was still fetching.
            let log = self.gossiped_log_id();
            if self.announcement_mut(log).is_none() {
                self.now = now;
                self.on_log_grown(log, 0, None);
            }
        }
        // Readers that seem to be dead, or were never reached, may be running behind a partition.
        let capability = self.config.layer.capability();
        let is_lost_reader =
            |it: Member<'_, A>| it.status == Status::Dead && it.capabilities.contains(capability);
        let is_cut_off = match cx.waiting_for() {
            // A server without seeds briefly waits to be contacted.
            #[cfg(feature = "alloc")]
            Some(WaitingFor::Seed) if cx.seeds().count().missing == 0 => false,
            Some(WaitingFor::Seed | WaitingFor::SavedPeer) => true,
            _ => cx.is_isolated(),
        };
        if is_missing && (has_readers || is_cut_off || cx.members().any(is_lost_reader)) {
            cx.report_unconfirmed_data();
        }
        check_at.min(give_up_at)
    }
}
