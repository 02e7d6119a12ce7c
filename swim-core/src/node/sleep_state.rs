//! The planned sleep of the local node.
//!
//! ```text
//! awake --sleep--> announcing --announcement gossiped--> asleep --until--> awake
//! ```
//!
//! The announcement is part of the node's own record, at a new incarnation. Waking raises the
//! incarnation again.

use crate::time::Instant;

/// Whether this node is asleep, and until when. The default is awake.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SleepState {
    /// When the sleep ends; `None` if the node is awake.
    pub until: Option<Instant>,
    /// While the sleep is announced: when the node falls asleep even if the announcement has not
    /// been gossiped.
    asleep_by: Option<Instant>,
    /// [`Event::Asleep`](crate::Event::Asleep) has yet to be polled.
    pub unreported: bool,
}

impl SleepState {
    /// Begins to announce a sleep until `until`. The announcement ends at `asleep_by` at the
    /// latest.
    pub(crate) fn announce(&mut self, until: Instant, asleep_by: Instant) {
        *self = Self { until: Some(until), asleep_by: Some(asleep_by), unreported: false };
    }

    /// Falls asleep if the announcement has been `gossiped` or has taken too long. Returns whether
    /// it did.
    pub(crate) fn settle(&mut self, gossiped: bool, now: Instant) -> bool {
        let settles = self.asleep_by.is_some_and(|asleep_by| gossiped || now >= asleep_by);
        if settles {
            (self.asleep_by, self.unreported) = (None, true);
        }
        settles
    }

    /// The planned time is over. If the node was still announcing, the application has yet to be
    /// told that the sleep took place.
    pub(crate) fn run_out(&mut self) {
        *self = Self { unreported: self.is_announcing(), ..Self::default() };
    }

    /// Ends or cancels the sleep. Returns whether there was one.
    pub(crate) fn end(&mut self) -> bool {
        core::mem::take(self).until.is_some()
    }

    /// Whether the sleep is being announced.
    pub(crate) const fn is_announcing(&self) -> bool {
        self.asleep_by.is_some()
    }

    /// Whether the node is asleep.
    pub(crate) const fn is_asleep(&self) -> bool {
        self.until.is_some() && self.asleep_by.is_none()
    }

    /// When the phase changes next; [`Instant::MAX`] if the node is awake.
    pub(crate) fn deadline(&self) -> Instant {
        self.until.unwrap_or(Instant::MAX).min(self.asleep_by.unwrap_or(Instant::MAX))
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
        assert!(!sleep_state.settle(true, at(0)));
        sleep_state.announce(at(30), at(5));
        assert_eq!(sleep_state.deadline(), at(5));
        assert!(!sleep_state.settle(false, at(4)));
        assert!(sleep_state.settle(true, at(4)));
        assert!(sleep_state.is_asleep() && core::mem::take(&mut sleep_state.unreported));
        assert!(!sleep_state.settle(true, at(6)) && !sleep_state.unreported);
        assert_eq!(sleep_state.deadline(), at(30));
        assert!(sleep_state.end() && !sleep_state.end());
    }

    #[test]
    fn falls_asleep_at_the_latest_when_the_announcement_times_out() {
        let mut sleep_state = SleepState::default();
        sleep_state.announce(at(30), at(5));
        assert!(sleep_state.settle(false, at(5)));
        sleep_state.announce(at(3), at(5));
        assert_eq!(
            sleep_state.deadline(),
            at(3),
            "the sleep ends before the announcement times out"
        );
    }
}
