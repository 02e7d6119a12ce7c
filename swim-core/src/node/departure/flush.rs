//! A leave that waits until the layers have flushed their data, and new metadata has spread.

use crate::time::Instant;

/// What delays a leave, and the leave that is waiting for it.
#[derive(Default)]
pub(crate) struct Flush {
    /// Whether the node has been combined with layers, which flush before it leaves.
    has_layers: bool,
    pending_leave: Option<DeferredLeave>,
    /// Whether a layer has given up on its data in the latest flush.
    pub has_unconfirmed_data: bool,
    pub metadata_changed_at: Option<Instant>,
}

/// A leave that is waiting for the layers to flush. See [`Layered::leave`](crate::Layered::leave).
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeferredLeave {
    pub requested_at: Instant,
    /// When to check again whether the layers have flushed.
    pub check_at: Instant,
    queues: LayerQueues,
}

/// What a pending leave knows about the packets that the layers have queued. A layer cannot be
/// asked for their number, so the leave learns from the driver's polls when all have been sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LayerQueues {
    /// Every layer so far decides by itself when it has flushed.
    Ignored,
    Awaited,
    Drained,
}

impl Flush {
    /// Makes every later leave wait for the layers.
    pub(crate) const fn attach_layers(&mut self) {
        self.has_layers = true;
    }

    /// Returns the pending leave if it is time to ask the layers whether they have flushed.
    pub(crate) fn due_leave(&self, now: Instant) -> Option<DeferredLeave> {
        self.pending_leave.filter(|leave| leave.check_at <= now)
    }

    /// Records a leave that waits for the layers, which are asked again at `check_at`.
    pub(crate) fn postpone_leave(&mut self, requested_at: Instant, check_at: Instant) {
        let queues = self.pending_leave.map_or(LayerQueues::Ignored, |leave| leave.queues);
        self.pending_leave = Some(DeferredLeave { requested_at, check_at, queues });
    }

    /// Records that the layers have no packet left, and resumes a leave that waits for that.
    pub(crate) fn record_drained_layers(&mut self, now: Instant) {
        if let Some(leave) = &mut self.pending_leave
            && leave.queues == LayerQueues::Awaited
        {
            leave.queues = LayerQueues::Drained;
            leave.check_at = now;
        }
    }

    /// Returns whether a leave that is requested `now` has to wait for the layers, and records it.
    pub(crate) fn try_postpone_leave(&mut self, now: Instant) -> bool {
        if self.has_layers {
            self.postpone_leave(self.pending_leave.map_or(now, |leave| leave.requested_at), now);
        }
        self.has_layers
    }

    /// Makes the pending leave wait until the layers have no packet left. Returns whether it does.
    pub(crate) fn await_layer_queues(&mut self) -> bool {
        let leave = self.pending_leave.as_mut().filter(|it| it.queues != LayerQueues::Drained);
        let Some(leave) = leave else { return false };
        leave.queues = LayerQueues::Awaited;
        true
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.pending_leave.map(|leave| leave.check_at)
    }

    pub(crate) const fn is_leave_pending(&self) -> bool {
        self.pending_leave.is_some()
    }

    pub(crate) const fn cancel(&mut self) {
        self.pending_leave = None;
    }
}
