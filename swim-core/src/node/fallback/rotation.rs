//! A set of members that take turns at a limited rate.

use alloc::collections::BTreeMap;
use core::ops::Bound::{self, Excluded, Unbounded};

use crate::member::NodeId;
use crate::time::{CompactDuration, Instant};

pub(super) struct Rotation<A> {
    pub members: BTreeMap<A, NodeId>,
    last: Bound<A>,
    next_at: Instant,
}

impl<A: Copy + Ord> Rotation<A> {
    pub(super) const fn new() -> Self {
        Self { members: BTreeMap::new(), last: Unbounded, next_at: Instant::ZERO }
    }

    pub(super) fn deadline(&self) -> Instant {
        if self.members.is_empty() { Instant::MAX } else { self.next_at }
    }

    /// Returns the member whose turn has come. The next one follows after `interval`.
    pub(super) fn poll(&mut self, interval: CompactDuration, now: Instant) -> Option<(A, NodeId)> {
        if now < self.deadline() {
            return None;
        }
        let next = self.members.range((self.last, Unbounded)).next();
        let (&address, &id) = next.or(self.members.first_key_value())?;
        (self.last, self.next_at) = (Excluded(address), now.saturating_add(interval));
        Some((address, id))
    }

    /// Lets the next turn come no later than `at`.
    pub(super) fn hurry(&mut self, at: Instant) {
        self.next_at = self.next_at.min(at);
    }
}
