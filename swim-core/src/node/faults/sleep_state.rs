//! The state machine for the local node's announced sleep.
//!
//! ```text
//! awake --sleep--> announcing --announcement gossiped--> asleep --until--> awake
//! ```
//!
//! The sleep is announced in the node's own record, at a new incarnation. Waking up raises the
//! incarnation again.

use crate::time::Instant;

/// Whether this node is asleep, and until when. The default is awake.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SleepState {
    /// When the sleep ends, or `None` if the node is awake.
    pub until: Option<Instant>,
    /// The time at which the node falls asleep even if its announcement has not been fully
    /// gossiped. Set only during the announcement.
    announce_deadline: Option<Instant>,
    /// Whether [`Event::Asleep`](crate::Event::Asleep) is waiting to be polled.
    pub has_pending_event: bool,
}

impl SleepState {
    /// Starts announcing a sleep that lasts until `until`. The announcement phase ends at
    /// `announce_deadline` at the latest.
    pub(crate) fn announce(&mut self, until: Instant, announce_deadline: Instant) {
        *self = Self {
            until: Some(until),
            announce_deadline: Some(announce_deadline),
            has_pending_event: false,
        };
    }

    /// Falls asleep if the announcement has been `gossiped` or has timed out. Returns whether the
    /// node fell asleep.
    pub(crate) fn try_fall_asleep(&mut self, gossiped: bool, now: Instant) -> bool {
        let falls_asleep = self
            .announce_deadline
            .is_some_and(|announce_deadline| gossiped || now >= announce_deadline);
        if falls_asleep {
            (self.announce_deadline, self.has_pending_event) = (None, true);
        }
        falls_asleep
    }

    /// Ends a sleep whose duration has elapsed. If the node was still announcing the sleep, the
    /// `Asleep` event is queued anyway.
    pub(crate) fn expire(&mut self) {
        *self = Self { has_pending_event: self.is_announcing(), ..Self::default() };
    }

    /// Ends or cancels the sleep. Returns whether the node was asleep or announcing a sleep.
    pub(crate) fn end(&mut self) -> bool {
        core::mem::take(self).until.is_some()
    }

    /// Returns whether the sleep is still being announced.
    pub(crate) const fn is_announcing(&self) -> bool {
        self.announce_deadline.is_some()
    }

    /// Returns whether the node is asleep.
    pub(crate) const fn is_asleep(&self) -> bool {
        self.until.is_some() && self.announce_deadline.is_none()
    }

    /// Returns the time of the next phase change, or [`Instant::MAX`] if the node is awake.
    pub(crate) fn deadline(&self) -> Instant {
        self.until.unwrap_or(Instant::MAX).min(self.announce_deadline.unwrap_or(Instant::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> Instant {
        Instant::from_secs(secs)
    }

    #[test]
    fn falls_asleep_once_announced_and_reports_it_once() {
        let mut sleep_state = SleepState::default();
        assert!(!sleep_state.try_fall_asleep(true, at(0)));
        sleep_state.announce(at(30), at(5));
        assert_eq!(sleep_state.deadline(), at(5));
        assert!(!sleep_state.try_fall_asleep(false, at(4)));
        assert!(sleep_state.try_fall_asleep(true, at(4)));
        assert!(sleep_state.is_asleep() && core::mem::take(&mut sleep_state.has_pending_event));
        assert!(!sleep_state.try_fall_asleep(true, at(6)) && !sleep_state.has_pending_event);
        assert_eq!(sleep_state.deadline(), at(30));
        assert!(sleep_state.end() && !sleep_state.end());
    }

    #[test]
    fn falls_asleep_at_the_latest_when_the_announcement_times_out() {
        let mut sleep_state = SleepState::default();
        sleep_state.announce(at(30), at(5));
        assert!(sleep_state.try_fall_asleep(false, at(5)));
        sleep_state.announce(at(3), at(5));
        assert_eq!(
            sleep_state.deadline(),
            at(3),
            "the sleep ends before the announcement times out"
        );
    }
}
