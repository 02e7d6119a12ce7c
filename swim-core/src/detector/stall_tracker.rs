//! Tracking of stalls of the local process.
//!
//! When a process is suspended, swapped out or starved of CPU, all of its timers fire late at once,
//! and its packets are old. Neither says anything about other members.

use crate::time::{Duration, Instant};

/// Time after a stall within which the process is assumed to have read all the packets that queued
/// up.
const BACKLOG_DRAIN_TIME: Duration = Duration::from_secs(1);

/// The most recent stall.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StallTracker {
    began_at: Instant,
    /// When the last stall or sleep ended, or when the node started if there has been neither.
    pub ended_at: Instant,
}

impl StallTracker {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { began_at: now, ended_at: now }
    }

    /// Returns how long a packet read at `now` may have been queued because of a stall.
    pub(crate) fn max_queueing_delay(self, now: Instant) -> Duration {
        let is_drained = now.duration_since(self.ended_at) >= BACKLOG_DRAIN_TIME;
        if is_drained { Duration::ZERO } else { self.ended_at.duration_since(self.began_at) }
    }

    /// Records the end of a sleep, during which no packets were queued.
    pub(crate) fn record_planned_pause(&mut self, now: Instant) {
        *self = Self::new(now);
    }

    /// Records a stall that lasted from `began_at` to `now`.
    pub(crate) fn record_stall(&mut self, began_at: Instant, now: Instant) {
        // Packets that arrived during the previous stall may still be unread.
        if began_at.duration_since(self.ended_at) >= BACKLOG_DRAIN_TIME {
            self.began_at = began_at;
        }
        self.ended_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: fn(u64) -> Instant = Instant::from_secs;

    #[test]
    fn packets_may_have_waited_for_as_long_as_the_stall() {
        let mut stall = StallTracker::new(Instant::ZERO);
        stall.record_stall(AT(5), AT(9));
        let max_queueing_delay =
            [9_000, 9_999, 10_000].map(|at| stall.max_queueing_delay(Instant::from_millis(at)));
        assert_eq!(max_queueing_delay, [4, 4, 0].map(Duration::from_secs));
    }

    #[test]
    fn a_short_stall_does_not_hide_the_long_one_before_it() {
        let mut stall = StallTracker::new(Instant::ZERO);
        stall.record_stall(AT(5), AT(9));
        stall.record_stall(AT(9), AT(10));
        assert_eq!(stall.max_queueing_delay(AT(10)), Duration::from_secs(5));
    }
}
