//! Decides when a batched watch reports its changes.

use std::time::Duration;

use swim_protocol::Instant;

/// Debounces changes to a member list by collecting them into batches. A batch is due after a quiet
/// period, or after a maximum delay.
///
/// Members that fail together are detected over several seconds, so acting on each detection would
/// rebalance several times. Like the cut detector in Rapid (Suresh et al., USENIX ATC 2018, section
/// 4.2), a batch waits until detections have settled. Unlike in Rapid, batching is local, so
/// different nodes may group changes differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChangeDebouncer {
    quiet_period: Duration,
    max_delay: Duration,
    /// The times of the first and the latest change, or `None` while the batch is empty.
    changes: Option<(Instant, Instant)>,
}

impl ChangeDebouncer {
    /// Creates a debouncer with an empty batch. A batch becomes due once there has been no change
    /// for `quiet_period`, or `max_delay` after its first change, whichever comes first.
    ///
    /// A good value for `quiet_period` is two probe intervals.
    pub(super) fn new(quiet_period: Duration, max_delay: Duration) -> Self {
        Self { quiet_period, max_delay, changes: None }
    }

    /// Records that the member list changed at `now`.
    pub(super) fn record_change(&mut self, now: Instant) {
        let first = self.changes.map_or(now, |(first, _)| first);
        self.changes = Some((first, now));
    }

    /// Returns when the recorded membership changes should be handled, or `None` if there are none.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let (first, latest) = self.changes?;
        Some(latest.saturating_add(self.quiet_period).min(first.saturating_add(self.max_delay)))
    }

    /// Clears the recorded membership changes. Call this after handling them.
    pub(super) fn clear(&mut self) {
        self.changes = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_due_after_the_quiet_period() {
        let mut batch = ChangeDebouncer::new(Duration::from_secs(2), Duration::from_secs(10));
        batch.record_change(Instant::from_secs(5));
        batch.record_change(Instant::from_secs(6));
        assert_eq!(batch.poll_timeout(), Some(Instant::from_secs(8)));
        // At that time, read the list, rebalance, and start the next batch.
        batch.clear();
        assert_eq!(batch.poll_timeout(), None);
    }

    #[test]
    fn continuous_changes_do_not_delay_a_batch_beyond_its_bound() {
        let mut batch = ChangeDebouncer::new(Duration::from_secs(2), Duration::from_secs(10));
        (5..15).for_each(|second| batch.record_change(Instant::from_secs(second)));
        assert_eq!(batch.poll_timeout(), Some(Instant::from_secs(15)));
    }

    #[test]
    fn a_batch_can_be_unbounded() {
        let mut batch = ChangeDebouncer::new(Duration::from_secs(2), Duration::MAX);
        batch.record_change(Instant::from_secs(5));
        assert_eq!(batch.poll_timeout(), Some(Instant::from_secs(7)));
    }
}
