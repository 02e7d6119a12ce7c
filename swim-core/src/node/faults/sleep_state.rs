//! The state machine for the local node's announced sleep.
//!
//! ```text
//! awake --sleep--> announcing --announcement ends--> asleep --until--> awake
//! ```
//!
//! The sleep is announced in the node's own record, at a new incarnation. Waking up raises the
//! incarnation again.

use crate::event::AnnouncementOutcome;
use crate::time::Instant;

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
