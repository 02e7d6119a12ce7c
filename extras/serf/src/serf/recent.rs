//! Events and queries arrive several times, and count once.

use std::collections::BTreeSet;

use crate::clock::Clock;
use crate::wire::table::EVENTS_MAX;

/// The events or queries that arrived last, with their times.
#[derive(Debug, Default)]
pub(super) struct Recent<T> {
    pub clock: Clock,
    /// Earlier messages are ignored, because they may have been forgotten. `None` until the time of
    /// the cluster is known.
    pub time_min: Option<u64>,
    pub known: BTreeSet<(u64, T)>,
}

impl<T: Ord> Recent<T> {
    /// Takes the clock of another member. Messages from before the first such time are ignored;
    /// with `skips`, also those from before this time.
    pub(super) fn begin(&mut self, time: u64, skips: bool) {
        if self.clock.witness_present(time) && (skips || self.time_min.is_none()) {
            self.time_min = self.time_min.max(Some(time));
        }
    }

    /// Returns whether the message is new.
    pub(super) fn insert(&mut self, time: u64, message: T) -> bool {
        let is_new = self.time_min.is_some_and(|min| time >= min)
            && self.clock.witness(time)
            && self.known.insert((time, message));
        if self.known.len() > EVENTS_MAX
            && let Some((oldest, _)) = self.known.pop_first()
        {
            self.time_min = self.time_min.max(Some(oldest.saturating_add(1)));
        }
        is_new
    }
}
