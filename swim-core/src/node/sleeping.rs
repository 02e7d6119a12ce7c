//! Planned sleep: that of this node, and that of others.

use crate::address::Address;
use crate::config::SLEEP_MAX;
use crate::error::SleepError;
use crate::member::Status;
use crate::members::{Change, LOCAL};
use crate::storage::{Counter, Storage};
use crate::time::{Duration, Instant};

use super::{Lifecycle, Node};

impl<A: Address, S: Storage> Node<A, S> {
    /// Announces that this node will be silent for `duration`, so that it is not suspected.
    ///
    /// [`Event::Asleep`](crate::Event::Asleep) reports that enough members have been told. From
    /// then on the node still replies, but sends nothing else, and the driver may stop calling it.
    /// The first input after `duration`, or [`handle_timeout`](Self::handle_timeout), wakes it.
    ///
    /// The other members probe it again [`sleep_margin`](crate::Config::sleep_margin) after that
    /// time. Call this again to announce a new duration.
    ///
    /// # Errors
    ///
    /// The duration is zero or above [`SLEEP_MAX`], or this node has left
    /// or is leaving. Nothing has changed.
    pub fn sleep(
        &mut self,
        duration: core::time::Duration,
        now: Instant,
    ) -> Result<(), SleepError> {
        let now = self.advance(now);
        if self.local.lifecycle != Lifecycle::Alive {
            return Err(SleepError::NotAlive);
        }
        if duration.is_zero() {
            return Err(SleepError::Zero);
        }
        if duration > SLEEP_MAX {
            return Err(SleepError::TooLong { sleep_max: SLEEP_MAX });
        }
        if self.local.sleep.is_asleep() {
            self.end_sleep();
        }
        let until = now.after(duration);
        self.local.sleep.announce(until, now.after(self.config.leave_timeout));
        self.local.answers_until = now.after(self.config.join_retry_min);
        self.sync.sessions.clear();
        self.raise_incarnation(self.incarnation());
        self.table.put_to_sleep(LOCAL, until.after(self.config.sleep_margin));
        self.gossip_to_some();
        Ok(())
    }

    /// Ends a sleep early, or withdraws its announcement.
    pub fn wake(&mut self, now: Instant) {
        self.advance(now);
        if self.local.sleep.end() {
            self.announce_awake();
        }
    }

    /// Cancels a sleep because this node leaves the cluster.
    pub(super) fn give_up_sleep(&mut self) {
        self.local.sleep.end();
        self.table.wake_local();
    }

    /// Announces that this node is awake again.
    #[cold]
    pub(super) fn announce_awake(&mut self) {
        self.end_sleep();
        self.table.wake_local();
        if self.local.lifecycle == Lifecycle::Alive {
            self.raise_incarnation(self.incarnation());
            self.gossip_to_some();
        }
    }

    /// Restarts probes, suspicions and syncs, as after a stall (R12). A planned sleep does not
    /// lengthen the grace period.
    fn end_sleep(&mut self) {
        self.stats.probes_void.inc_by(self.detector.reset(self.now));
        self.detector.stall.end_without_grace(self.now);
        self.detector.prober.skip(self.config.probe_interval, self.now);
        self.sync.sessions.mark_diverged(usize::MAX, self.sync_backoff(), &mut self.rng, self.now);
    }

    /// Falls asleep once the announcement has been gossiped, or the time for that has passed.
    pub(super) fn sleep_if_announced(&mut self) {
        if self.local.sleep.settle(self.is_announced(), self.now) {
            self.stats.sleeps.inc();
            self.stats.probes_void.inc_by(self.detector.reset(self.now));
        }
    }

    /// Another member has announced a sleep of this duration. It is not probed for so long, but for
    /// no longer than [`SLEEP_MAX`].
    pub(super) fn note_sleep(&mut self, change: &Change, asleep: Duration) {
        if change.after != Status::Alive || asleep.is_zero() {
            return;
        }
        self.stats.sleeps_received.inc();
        let Some(sleeper) = self.table.record(change.row).map(|row| row.id) else { return };
        self.detector.prober.forget(sleeper);
        let sleep_max = const { crate::time::Duration::of(SLEEP_MAX) };
        let granted = asleep.min(sleep_max).saturating_add(self.config.sleep_margin);
        self.table.note(change.row, &|row| row.active.reported.note_update());
        self.table.put_to_sleep(change.row, self.now.after(granted));
    }

    /// The sleep of another member has ended: it is probed again.
    pub(super) fn expect_awake(&mut self, row: u32) {
        if row != LOCAL {
            self.table.note(row, &|sleeper| sleeper.wake());
        }
    }
}
