//! Deduplication of user events and queries, which gossip delivers more than once.

use std::collections::BTreeSet;

use crate::lamport_clock::LamportClock;
use crate::wire::push_pull_state::MAX_EVENTS;

/// The most recent user events or queries, with their Lamport times.
#[derive(Debug, Default)]
pub(super) struct DedupBuffer<T> {
    pub clock: LamportClock,
    /// The lowest Lamport time that is accepted. Older messages are ignored, because they may
    /// already have been evicted from the buffer. `None` until another member's Lamport time is
    /// known.
    pub min_time: Option<u64>,
    pub seen: BTreeSet<(u64, T)>,
}

impl<T: Ord> DedupBuffer<T> {
    /// Sets the minimum accepted time from another member's Lamport clock. The first call makes the
    /// buffer ignore all messages older than `time`. Later calls only raise the minimum if
    /// `skip_older` is set.
    pub(super) fn ignore_older_than(&mut self, time: u64, skip_older: bool) {
        if self.clock.witness_remote_clock(time) && (skip_older || self.min_time.is_none()) {
            self.min_time = self.min_time.max(Some(time));
        }
    }

    /// Records a message, and returns whether it is new.
    pub(super) fn insert_if_new(&mut self, time: u64, message: T) -> bool {
        let is_new = self.min_time.is_some_and(|min| time >= min)
            && self.clock.witness(time)
            && self.seen.insert((time, message));
        if self.seen.len() > MAX_EVENTS
            && let Some((oldest, _)) = self.seen.pop_first()
        {
            self.min_time = self.min_time.max(Some(oldest.saturating_add(1)));
        }
        is_new
    }
}
