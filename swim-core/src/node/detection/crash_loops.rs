//! Flap damping for a member whose process keeps crashing or resetting.
//!
//! Each new process starts without the evidence of [`local_faults`](super::local_faults). So its
//! peers count the crashes, and tell it. The process then announces that it is flapping, so that
//! all members compute the same healthy lists, whatever they have seen themselves.
//!
//! Rule in `PROTOCOL.md`: **Crash loop**.

use crate::address::Address;
use crate::member::Status;
use crate::node::detection::local_faults::FLAP_RECOVERY_PROBES;
use crate::node::packets::outbox::Body;
use crate::node::{Inbound, Node, OutgoingPacket};
use crate::storage::Storage;
use crate::table::RowId;
use crate::wire::Receiver;

/// How many crashes in a row are a loop. Two would include a rollout that is rolled back at once.
const MIN_CRASHES: u8 = 3;

/// For how many probe intervals each packet of a new process gets a notice, in case one is lost.
const NOTICE_INTERVALS: u32 = 2;

/// A process of another member that has not announced its end.
#[derive(Clone, Copy)]
pub(crate) struct Run {
    generation: u16,
    /// How many of its predecessors have crashed, unless it has been stable since.
    crashes: u8,
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Returns what [`count_crash`](Self::count_crash) needs to know of a row before it changes.
    pub(crate) fn current_run(&self, row: RowId) -> Option<Run> {
        let row = self.core.table.record(row)?;
        let stable_time =
            self.core.config.probe_interval.saturating_mul(FLAP_RECOVERY_PROBES.into());
        let is_stable =
            row.status() == Status::Alive && self.core.now.compact_since(row.since) >= stable_time;
        // A node that has slept or stalled may have missed an announcement.
        let is_observed = row.since >= self.detector.stall.ended_at();
        let crashes = if is_observed && !is_stable { row.crashes() } else { 0 };
        (row.has_node_info() && !row.is_absent() && row.status() != Status::Left)
            .then(|| Run { generation: row.generation(), crashes })
    }

    /// Updates a member's count after a change of its row, which held `before` until then.
    pub(crate) fn count_crash(&mut self, row: RowId, before: Option<Run>) {
        let generation = self.core.table.record(row).map(|row| row.generation());
        let crashes = before.map_or(0, |run| {
            run.crashes.saturating_add((generation != Some(run.generation)).into())
        });
        self.core.table.set_crashes(row, crashes);
    }

    /// Tells the sender of a packet if it is the latest process of a crash loop.
    pub(crate) fn notify_crash_loop(&mut self, inbound: &Inbound<'_, A>) {
        let Some(row) = self.core.live_sender(inbound) else { return };
        let window = self.core.config.probe_interval.saturating_mul(NOTICE_INTERVALS);
        if row.crashes() >= MIN_CRASHES
            && !row.is_flapping()
            && self.core.now.compact_since(row.since) < window
            && self.core.can_enqueue_for_update()
        {
            let receiver = Receiver::Process(row.id, row.generation());
            let notice = OutgoingPacket::updates(inbound.from).without_gossip();
            let notice = OutgoingPacket { body: Body::CrashLoopNotice, receiver, ..notice };
            self.core.enqueue_reply(notice, inbound);
        }
    }

    pub(crate) fn handle_crash_loop_notice(&mut self) {
        if self.core.is_alive() && !self.detector.flaps.is_flapping() {
            self.detector.flaps.record_crash_loop();
            self.raise_incarnation(self.core.incarnation());
        }
    }
}
