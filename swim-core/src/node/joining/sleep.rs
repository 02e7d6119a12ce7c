//! The state machine for the local node's announced sleep.
//!
//! ```text
//! awake --sleep--> announcing --announcement ends--> asleep --until--> awake
//! ```
//!
//! The sleep is announced in the node's own record, at a new incarnation. Waking up raises the
//! incarnation again.
//!
//! Announced sleep, both of the local node and of other members.
//!
//! Long absences: a suspension, a sleep, or the time between a leave and a rejoin.
//!
//! Members can die or leave during an absence. Their rows would then revive them at every node that
//! lacks the tombstone, because it has expired or the node has joined since. So a node that returns
//! marks all its rows as *stale*, and does not pass a row on until the member responds or a peer's
//! table lists it.
//!
//! An absence goes unnoticed if the driver's clock stops during it, as in a system suspend.

use crate::address::Address;
use crate::config::MAX_SLEEP;
use crate::error::SleepError;
use crate::event::AnnouncementOutcome;
use crate::member::{NodeId, Status};
use crate::node::Node;
use crate::storage::{Counter, Storage};
use crate::table::{Input, RowChange};
use crate::time::{CompactDuration, Instant};

/// Whether this node is asleep, and until when. The default is awake.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SleepState {
    /// When the sleep ends, or `None` if the node is awake.
    pub until: Option<Instant>,
    is_announcing: bool,
    /// The [`Event::Asleep`](crate::Event::Asleep) that is waiting to be polled.
    pub event: Option<AnnouncementOutcome>,
}

impl SleepState {
    /// Starts announcing a sleep that lasts until `until`.
    pub(crate) fn announce(&mut self, until: Instant) {
        *self = Self { until: Some(until), is_announcing: true, event: None };
    }

    pub(crate) fn fall_asleep(&mut self, outcome: AnnouncementOutcome) {
        self.is_announcing = false;
        self.event = Some(outcome);
    }

    /// Ends a sleep whose duration has elapsed. If the node was still announcing the sleep, the
    /// `Asleep` event is queued anyway.
    pub(crate) fn expire(&mut self, outcome: AnnouncementOutcome) {
        *self = Self { event: self.is_announcing.then_some(outcome), ..Self::default() };
    }

    /// Ends or cancels the sleep. Returns whether the node was asleep or announcing a sleep.
    pub(crate) fn end(&mut self) -> bool {
        core::mem::take(self).until.is_some()
    }

    /// Returns whether the sleep is still being announced.
    pub(crate) const fn is_announcing(&self) -> bool {
        self.is_announcing
    }

    /// Returns whether the node is asleep.
    pub(crate) const fn is_asleep(&self) -> bool {
        self.until.is_some() && !self.is_announcing
    }

    /// Returns when the sleep ends, or [`Instant::MAX`] if the node is awake.
    pub(crate) fn deadline(&self) -> Instant {
        self.until.unwrap_or(Instant::MAX)
    }
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Announces that this node will be silent for `duration`, so that it is not suspected.
    ///
    /// The node emits [`Event::Asleep`](crate::Event::Asleep), with the announcement's outcome.
    /// From then on it still replies to packets but sends nothing else, and the driver may stop
    /// calling it. The node wakes on the first input after `duration`, including a call to
    /// [`handle_timeout`](Self::handle_timeout).
    ///
    /// The other members resume probing this node [`sleep_margin`](crate::Config::sleep_margin)
    /// after the sleep ends. Call this method again to announce a new duration.
    ///
    /// # Errors
    ///
    /// Returns a [`SleepError`] if `duration` is zero or exceeds [`MAX_SLEEP`], or if this node is
    /// leaving or has left. The node is unchanged.
    pub fn sleep(
        &mut self,
        duration: core::time::Duration,
        now: Instant,
    ) -> Result<(), SleepError> {
        let now = self.advance_clock(now);
        if !self.is_active() {
            return Err(SleepError::NotAlive);
        }
        if duration.is_zero() {
            return Err(SleepError::ZeroDuration);
        }
        if duration > MAX_SLEEP {
            return Err(SleepError::TooLong { max_sleep: MAX_SLEEP });
        }
        if self.sleep.is_asleep() {
            self.resume_after_sleep();
        }
        let until = now.saturating_add(duration);
        self.sleep.announce(until);
        self.sync.sessions.cancel_all();
        self.raise_incarnation(self.incarnation());
        self.table.mark_local_asleep_until(until.saturating_add(self.config.sleep_margin));
        self.start_announcement();
        Ok(())
    }

    /// Wakes the node early, or withdraws a sleep that is still being announced.
    pub fn wake(&mut self, now: Instant) {
        self.advance_clock(now);
        if self.sleep.end() {
            self.announce_awake();
        }
    }

    /// Cancels any sleep because this node is leaving the cluster.
    pub(in crate::node) fn cancel_sleep(&mut self) {
        self.sleep.end();
        self.table.wake_local();
    }

    /// Announces that this node is awake again.
    #[cold]
    pub(in crate::node) fn announce_awake(&mut self) {
        self.resume_after_sleep();
        self.table.wake_local();
        if self.is_alive() {
            self.raise_incarnation(self.incarnation());
            self.announce_local_record();
        }
    }

    /// Restarts probes, suspicions and syncs, as after a stall.
    fn resume_after_sleep(&mut self) {
        self.cancel_all_probes();
        self.detector.stall.record_planned_pause(self.now);
        self.excuse_short_sleep();
        self.detector.prober.schedule_next(self.config.probe_interval, self.now);
        self.sync_soon();
    }

    pub(in crate::node) fn fall_asleep(&mut self, outcome: AnnouncementOutcome) {
        self.sleep.fall_asleep(outcome);
        self.stats.sleeps.inc();
        self.cancel_all_probes();
    }

    /// Handles another member's announcement that it sleeps for `asleep`. The member is not probed
    /// during that time, which is capped at [`MAX_SLEEP`].
    pub(in crate::node) fn handle_member_sleep(
        &mut self,
        change: &RowChange,
        asleep: CompactDuration,
    ) {
        if change.after != Status::Alive || asleep.is_zero() {
            return;
        }
        self.stats.sleeps_received.inc();
        let Some(sleeper) = self.table.record(change.row).map(|row| row.id) else { return };
        self.detector.prober.cancel_probes(sleeper);
        let max_sleep = const { crate::time::CompactDuration::from_std(MAX_SLEEP) };
        let granted = asleep.min(max_sleep).saturating_add(self.config.sleep_margin);
        self.step_member(change.row, Input::SleepAnnounced);
        self.table.set_deadline(change.row, self.now.saturating_add(granted));
    }
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Marks all rows as stale if this node has just returned from a long absence.
    pub(in crate::node) fn detect_return(&mut self) {
        if !self.is_alive() || self.sleep.is_asleep() {
            return;
        }
        let absence = self.now.duration_since(self.local.present_at);
        self.local.present_at = self.now;
        let limit = self.silence_timeout().min(self.max_excused_sleep());
        // An idle node has an input in every probe interval.
        if absence.saturating_sub(self.config.probe_interval) > limit {
            self.mark_rows_stale();
        }
    }

    /// Excuses an announced sleep, because a device that sleeps often cannot afford a sweep each
    /// time.
    fn excuse_short_sleep(&mut self) {
        if self.now.duration_since(self.local.present_at) <= self.max_excused_sleep() {
            self.local.present_at = self.now;
        }
    }

    /// Returns the longest absence that leaves half of a tombstone's life to learn of it.
    fn max_excused_sleep(&self) -> CompactDuration {
        self.tombstone_timeout().div_by(2)
    }

    fn mark_rows_stale(&mut self) {
        self.for_each_peer(&|row| row.has_node_info(), &mut |node, row| {
            node.table.set_stale(row, true);
        });
        // Anti-entropy may not confirm the rows, because it leaves equal tables alone.
        self.start_sweep();
    }

    /// Records that a member still exists.
    pub(in crate::node) fn confirm_row(&mut self, id: NodeId) {
        if let Some(row) = self.table.find_row_index(id) {
            self.table.set_stale(row, false);
        }
    }
}
