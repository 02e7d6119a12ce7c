//! Batching of list changes, so that correlated failures cause one reconfiguration.

use crate::time::{Duration, Instant};

/// Decides when to act on the changes of a list: after a quiet period, with an upper bound.
///
/// Members that fail together are detected over a few seconds. Acting on each detection would
/// rebalance several times. Like the cut detector of Rapid (Suresh et al., USENIX ATC 2018, section
/// 4.2), a batch waits until the detections have settled. Unlike Rapid, it is local: nodes do not
/// agree on their batches.
///
/// ```
/// use core::time::Duration;
/// use swim_protocol::{ChangeBatch, Instant};
///
/// let mut batch = ChangeBatch::new(Duration::from_secs(2), Duration::from_secs(10));
/// batch.note_change(Instant::from_secs(5));
/// batch.note_change(Instant::from_secs(6));
/// assert_eq!(batch.poll_timeout(), Some(Instant::from_secs(8)));
/// // At that time, read the list, rebalance, and start the next batch.
/// batch.clear();
/// assert_eq!(batch.poll_timeout(), None);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeBatch {
    quiet_period: Duration,
    max_delay: Duration,
    /// The times of the first and the latest change. `None` while the batch is empty.
    changes: Option<(Instant, Instant)>,
}

impl ChangeBatch {
    /// Creates an empty batch. It is due when there has been no change for `quiet_period`, and at
    /// the latest `max_delay` after its first change.
    ///
    /// Two probe intervals are a good quiet period.
    pub fn new(quiet_period: core::time::Duration, max_delay: core::time::Duration) -> Self {
        Self { quiet_period: quiet_period.into(), max_delay: max_delay.into(), changes: None }
    }

    /// Adds a change of the list to the batch.
    pub fn note_change(&mut self, now: Instant) {
        let first = self.changes.map_or(now, |(first, _)| first);
        self.changes = Some((first, now));
    }

    /// The time at which the batch is due, or `None` if it is empty.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let (first, latest) = self.changes?;
        Some(latest.after(self.quiet_period).min(first.after(self.max_delay)))
    }

    /// Empties the batch, after its changes have been handled.
    pub fn clear(&mut self) {
        self.changes = None;
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    #[test]
    fn continuous_changes_do_not_delay_a_batch_beyond_its_bound() {
        let mut batch = ChangeBatch::new(Duration::from_secs(2), Duration::from_secs(10));
        (5..15).for_each(|second| batch.note_change(Instant::from_secs(second)));
        assert_eq!(batch.poll_timeout(), Some(Instant::from_secs(15)));
    }

    #[test]
    fn a_batch_can_be_unbounded() {
        let mut batch = ChangeBatch::new(Duration::from_secs(2), Duration::MAX);
        batch.note_change(Instant::from_secs(5));
        assert_eq!(batch.poll_timeout(), Some(Instant::from_secs(7)));
    }
}
