//! Tracking of stalls of the local process (R12).
//!
//! When a process is suspended, swapped out or starved of CPU, all of its timers fire late at once.
//! Those timeouts say nothing about other members, so all probes in flight are discarded. The stall
//! does show how long the local node can be silent. If other members suspected the node during the
//! stall without knowing that its host was up (R14), the node asks them for a longer grace period,
//! which is the minimum suspicion timeout that they apply to it.

use crate::member::GracePeriod;
use crate::time::{Duration, Instant};

/// Time after a stall within which the process is assumed to have read all the packets that queued
/// up.
const BACKLOG_DRAIN_TIME: Duration = Duration::from_secs(1);

/// Time after a stall within which the process is assumed to have heard of any suspicions that the
/// stall caused.
const ACCUSATION_WINDOW: Duration = Duration::from_secs(10);

/// What other members have reported about the local node since a stall. Later variants take
/// precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AccusationSeverity {
    None,
    Suspect,
    /// The node was suspected, but its host responded, so other members will also be able to tell
    /// its next pause from a crash (R14).
    Paused,
    /// The stall outlasted the suspicion timeout, so the node was declared dead.
    Dead,
}

/// Tracks the most recent stall, and the grace period that the local node requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StallTracker {
    began_at: Instant,
    /// When the last stall or sleep ended, or when the node started if there has been neither.
    pub ended_at: Instant,
    /// The suspicion timeout that the local node would have needed to survive its last stall.
    needed_grace_period: GracePeriod,
    accusation: AccusationSeverity,
    /// The minimum suspicion timeout that the local node requests from other members.
    pub grace_period: GracePeriod,
    /// The grace period that was requested before the last stall.
    previous_grace_period: GracePeriod,
}

impl StallTracker {
    /// Creates a tracker with no recorded stall. `grace_period` is carried over from the previous
    /// run.
    pub(crate) const fn new(grace_period: GracePeriod, now: Instant) -> Self {
        Self {
            began_at: now,
            ended_at: now,
            needed_grace_period: GracePeriod::NONE,
            accusation: AccusationSeverity::None,
            grace_period,
            previous_grace_period: grace_period,
        }
    }

    /// Returns how long a packet read at `now` may have been queued because of a stall.
    pub(crate) fn max_queueing_delay(self, now: Instant) -> Duration {
        let is_drained = now.duration_since(self.ended_at) >= BACKLOG_DRAIN_TIME;
        if is_drained { Duration::ZERO } else { self.ended_at.duration_since(self.began_at) }
    }

    /// Records the end of a pause that needs no grace period, such as a planned sleep.
    pub(crate) fn record_planned_pause(&mut self, now: Instant) {
        *self = Self::new(self.grace_period, now);
    }

    /// Records a stall that lasted from `began_at` to `now`. `needed_grace_period` is the grace
    /// period that would have covered the stall.
    pub(crate) fn record_stall(
        &mut self,
        (began_at, now): (Instant, Instant),
        needed_grace_period: GracePeriod,
    ) {
        let (previous, gap) = (*self, began_at.duration_since(self.ended_at));
        *self = Self { began_at, needed_grace_period, ..Self::new(self.grace_period, now) };
        // Treat two consecutive stalls as one if other members have not yet reported what the first
        // stall caused.
        if gap < ACCUSATION_WINDOW && previous.accusation == AccusationSeverity::None {
            self.needed_grace_period = needed_grace_period.max(previous.needed_grace_period);
        }
        // Packets that arrived during the previous stall may still be unread.
        if gap < BACKLOG_DRAIN_TIME {
            self.began_at = previous.began_at;
        }
    }

    /// Records that another member has suspected the local node or declared it dead. Returns
    /// whether the requested grace period has changed as a result.
    pub(crate) fn record_accusation(
        &mut self,
        accusation: AccusationSeverity,
        now: Instant,
    ) -> bool {
        // This accusation came too late to be caused by the stall, so a grace period would not have
        // prevented it.
        if now.duration_since(self.ended_at) >= ACCUSATION_WINDOW {
            return false;
        }
        self.accusation = self.accusation.max(accusation);
        // A grace period delays the detection of a real crash. Withdraw the increase if other
        // members report that the host responded, because they can then tell a pause from a crash.
        let needed = match self.accusation {
            AccusationSeverity::None | AccusationSeverity::Paused => self.previous_grace_period,
            AccusationSeverity::Suspect | AccusationSeverity::Dead => {
                self.previous_grace_period.max(self.needed_grace_period)
            }
        };
        core::mem::replace(&mut self.grace_period, needed) != needed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: fn(u64) -> Instant = Instant::from_secs;

    /// Records a stall of `secs` seconds that ends at second `at`.
    fn end(stall: &mut StallTracker, secs: u64, at: u64) {
        let len = Duration::from_secs(secs);
        stall.record_stall(
            (AT(at).saturating_sub(len), AT(at)),
            GracePeriod::from_duration_ceil(len),
        );
    }

    fn requested(stall: &StallTracker) -> u64 {
        stall.grace_period.duration().as_secs()
    }

    #[test]
    fn a_grace_period_is_requested_if_others_suspected_this_node() {
        let mut stall = StallTracker::new(GracePeriod::NONE, Instant::ZERO);
        end(&mut stall, 4, 9);
        assert_eq!((requested(&stall), stall.ended_at), (0, AT(9)), "without harm");
        assert!(stall.record_accusation(AccusationSeverity::Suspect, AT(9)));
        assert!(!stall.record_accusation(AccusationSeverity::Suspect, AT(10)));
        assert_eq!(requested(&stall), 4);
        end(&mut stall, 3, 20);
        assert!(
            !stall.record_accusation(AccusationSeverity::Suspect, AT(20)),
            "a longer one was covered before"
        );
        end(&mut stall, 8, 40);
        assert!(
            !stall.record_accusation(AccusationSeverity::Suspect, AT(3_600)),
            "that is not about the stall"
        );
        assert_eq!(requested(&stall), 4);
    }

    #[test]
    fn a_stall_during_which_the_host_responded_leaves_the_grace_period_unchanged() {
        let mut stall = StallTracker::new(GracePeriod::NONE, Instant::ZERO);
        end(&mut stall, 4, 9);
        stall.record_accusation(AccusationSeverity::Suspect, AT(9));
        end(&mut stall, 8, 30);
        assert!(
            stall.record_accusation(AccusationSeverity::Suspect, AT(30)),
            "an accuser that had no response comes first"
        );
        assert!(stall.record_accusation(AccusationSeverity::Paused, AT(31)));
        assert!(!stall.record_accusation(AccusationSeverity::Suspect, AT(31)));
        assert_eq!(requested(&stall), 4);
    }

    #[test]
    fn a_short_stall_does_not_hide_the_long_one_before_it() {
        let mut stall = StallTracker::new(GracePeriod::NONE, Instant::ZERO);
        end(&mut stall, 4, 9);
        end(&mut stall, 1, 10);
        assert_eq!(stall.max_queueing_delay(AT(10)), Duration::from_secs(5));
        stall.record_accusation(AccusationSeverity::Suspect, AT(10));
        assert_eq!(requested(&stall), 4);
    }

    #[test]
    fn a_suspicion_after_a_sleep_is_not_about_the_stall_before_it() {
        let mut stall = StallTracker::new(GracePeriod::NONE, Instant::ZERO);
        end(&mut stall, 4, 9);
        stall.record_planned_pause(AT(3_600));
        assert!(!stall.record_accusation(AccusationSeverity::Suspect, AT(3_601)));
    }

    #[test]
    fn packets_may_have_waited_for_as_long_as_the_stall() {
        let mut stall = StallTracker::new(GracePeriod::NONE, Instant::ZERO);
        end(&mut stall, 4, 9);
        let max_queueing_delay =
            [9_000, 9_999, 10_000].map(|at| stall.max_queueing_delay(Instant::from_millis(at)));
        assert_eq!(max_queueing_delay, [4, 4, 0].map(Duration::from_secs));
    }
}
