//! Stalls of the local process (R12).
//!
//! A process that was stopped, swapped out or starved sees all its timers late at once. That proves
//! nothing about other members, so all running probes are void. But it shows for how long this node
//! can be silent. If others suspected it meanwhile, and did not know that its host ran (R14), it
//! asks them for a longer grace period.

use crate::member::GracePeriod;
use crate::time::{Duration, Instant};

/// A timer that is later than this indicates a stall, not a busy scheduler.
pub(crate) const STALL_MIN: Duration = Duration::from_millis(250);

/// After a stall, this process has read the packets that have waited for it within this time.
const BACKLOG_TIME: Duration = Duration::from_secs(1);

/// After a stall, this process has heard of the suspicions that it caused within this time.
const SUSPICION_TIME: Duration = Duration::from_secs(10);

/// What others have reported about this node since a stall. A later one counts more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Accusation {
    None,
    Suspect,
    /// Suspect, but its host answered. So others will know the next pause from a crash too (R14).
    Paused,
    /// The stall was longer than any suspicion.
    Dead,
}

/// The last stall, and the grace period this node asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stall {
    began_at: Instant,
    /// When the last stall or sleep ended, or the node started.
    pub ended_at: Instant,
    /// The grace period that would cover the last stall.
    covering: GracePeriod,
    accusation: Accusation,
    /// The minimum suspicion time that this node requests from others.
    pub grace_period: GracePeriod,
    /// The one before the last stall.
    former_grace_period: GracePeriod,
}

impl Stall {
    /// No stall yet. `grace_period` is the one of the previous run.
    pub(crate) const fn new(grace_period: GracePeriod, now: Instant) -> Self {
        Self {
            began_at: now,
            ended_at: now,
            covering: GracePeriod::NONE,
            accusation: Accusation::None,
            grace_period,
            former_grace_period: grace_period,
        }
    }

    /// How long a packet that is read now may have waited for this process.
    pub(crate) fn backlog(self, now: Instant) -> Duration {
        let is_read = now.elapsed(self.ended_at) >= BACKLOG_TIME;
        if is_read { Duration::ZERO } else { self.ended_at.elapsed(self.began_at) }
    }

    /// A pause that needs no grace period, such as a planned sleep, ended at `now`.
    pub(crate) fn end_without_grace(&mut self, now: Instant) {
        *self = Self::new(self.grace_period, now);
    }

    /// A stall since `began_at` ended at `now`. A grace period of `covering` would cover it.
    pub(crate) fn end(&mut self, (began_at, now): (Instant, Instant), covering: GracePeriod) {
        let (former, before) = (*self, began_at.elapsed(self.ended_at));
        *self = Self { began_at, covering, ..Self::new(self.grace_period, now) };
        // Two stalls in a row are one if the others have not told yet what the first one caused.
        if before < SUSPICION_TIME && former.accusation == Accusation::None {
            self.covering = covering.max(former.covering);
        }
        // Packets that arrived during the former stall may still be unread.
        if before < BACKLOG_TIME {
            self.began_at = former.began_at;
        }
    }

    /// Others report this node. Returns whether it needs another grace period because of that.
    pub(crate) fn note_accusation(&mut self, accusation: Accusation, now: Instant) -> bool {
        // The stall did not cause this accusation, so a grace period would not prevent it.
        if now.elapsed(self.ended_at) >= SUSPICION_TIME {
            return false;
        }
        self.accusation = self.accusation.max(accusation);
        // A grace period delays the detection of a real crash. So it is taken back if the others
        // report later that the host answered.
        let needed = match self.accusation {
            Accusation::None | Accusation::Paused => self.former_grace_period,
            Accusation::Suspect | Accusation::Dead => self.former_grace_period.max(self.covering),
        };
        core::mem::replace(&mut self.grace_period, needed) != needed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: fn(u64) -> Instant = Instant::from_secs;

    /// A stall of so many seconds until `at`, in seconds.
    fn end(stall: &mut Stall, secs: u64, at: u64) {
        let len = Duration::from_secs(secs);
        stall.end((AT(at).before(len), AT(at)), GracePeriod::covering(len));
    }

    fn requested(stall: &Stall) -> u64 {
        stall.grace_period.duration().as_secs()
    }

    #[test]
    fn a_grace_period_is_requested_if_others_suspected_this_node() {
        let mut stall = Stall::new(GracePeriod::NONE, Instant::ZERO);
        end(&mut stall, 4, 9);
        assert_eq!((requested(&stall), stall.ended_at), (0, AT(9)), "without harm");
        assert!(stall.note_accusation(Accusation::Suspect, AT(9)));
        assert!(!stall.note_accusation(Accusation::Suspect, AT(10)));
        assert_eq!(requested(&stall), 4);
        end(&mut stall, 3, 20);
        assert!(
            !stall.note_accusation(Accusation::Suspect, AT(20)),
            "a longer one was covered before"
        );
        end(&mut stall, 8, 40);
        assert!(
            !stall.note_accusation(Accusation::Suspect, AT(3_600)),
            "that is not about the stall"
        );
        assert_eq!(requested(&stall), 4);
    }

    #[test]
    fn a_stall_during_which_the_host_answered_leaves_the_grace_period_as_it_was() {
        let mut stall = Stall::new(GracePeriod::NONE, Instant::ZERO);
        end(&mut stall, 4, 9);
        stall.note_accusation(Accusation::Suspect, AT(9));
        end(&mut stall, 8, 30);
        assert!(
            stall.note_accusation(Accusation::Suspect, AT(30)),
            "an accuser that had no answer comes first"
        );
        assert!(stall.note_accusation(Accusation::Paused, AT(31)));
        assert!(!stall.note_accusation(Accusation::Suspect, AT(31)));
        assert_eq!(requested(&stall), 4);
    }

    #[test]
    fn a_short_stall_does_not_hide_the_long_one_before_it() {
        let mut stall = Stall::new(GracePeriod::NONE, Instant::ZERO);
        end(&mut stall, 4, 9);
        end(&mut stall, 1, 10);
        assert_eq!(stall.backlog(AT(10)), Duration::from_secs(5));
        stall.note_accusation(Accusation::Suspect, AT(10));
        assert_eq!(requested(&stall), 4);
    }

    #[test]
    fn a_suspicion_after_a_sleep_is_not_about_the_stall_before_it() {
        let mut stall = Stall::new(GracePeriod::NONE, Instant::ZERO);
        end(&mut stall, 4, 9);
        stall.end_without_grace(AT(3_600));
        assert!(!stall.note_accusation(Accusation::Suspect, AT(3_601)));
    }

    #[test]
    fn packets_may_have_waited_for_as_long_as_the_stall() {
        let mut stall = Stall::new(GracePeriod::NONE, Instant::ZERO);
        end(&mut stall, 4, 9);
        let backlog = [9_000, 9_999, 10_000].map(|at| stall.backlog(Instant::from_millis(at)));
        assert_eq!(backlog, [4, 4, 0].map(Duration::from_secs));
    }
}
