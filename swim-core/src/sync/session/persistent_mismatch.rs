//! Detects persistent differences between member tables.
//!
//! In-flight gossip also makes tables differ, but by a different amount each time. An update that
//! reaches both tables does not change the difference between their hash sums. A difference that
//! gossip fails to repair therefore keeps a constant value, regardless of which member reports it
//! and how many matching digests arrive in between.

use crate::time::{Duration, Instant};
use crate::wire::{Digest, HashHalf};

/// How long to keep watching one digest difference before switching to another, as a multiple of
/// `persistence_time`.
const RETENTION_FACTOR: u32 = 3;

/// The arithmetic difference between the fingerprints of two member tables. A fingerprint is the
/// low or high 32 bits of the sum of a table's record hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DigestDifference {
    half: HashHalf,
    sum: u32,
}

impl DigestDifference {
    /// Computes the difference between two digests. Both must use the same 32-bit half of the
    /// 64-bit hash.
    pub(crate) const fn between(local: Digest, remote: Digest, half: HashHalf) -> Self {
        Self { half, sum: remote.fingerprint.wrapping_sub(local.fingerprint) }
    }

    /// Returns `true` if both differences are equal to within 1. The tolerance is needed because a
    /// carry from the low half of the hash sum can change the high half.
    fn is_nearly_equal(self, other: Self) -> bool {
        self.half == other.half && self.sum.wrapping_sub(other.sum).wrapping_add(1) <= 2
    }
}

/// Tracks one digest difference to find out whether it persists.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PersistentMismatchTracker(Option<TrackedDifference>);

#[derive(Clone, Copy, Debug)]
struct TrackedDifference {
    difference: DigestDifference,
    since: Instant,
}

impl PersistentMismatchTracker {
    /// Records a difference. Returns `true` if the same difference was first seen at least
    /// `persistence_time` ago.
    pub(super) fn record_and_check_persistent(
        &mut self,
        difference: DigestDifference,
        persistence_time: Duration,
        now: Instant,
    ) -> bool {
        let retention = persistence_time.saturating_mul(RETENTION_FACTOR);
        match self.0 {
            Some(seen) if seen.difference.is_nearly_equal(difference) => {
                now.duration_since(seen.since) >= persistence_time
            }
            Some(seen) if now.duration_since(seen.since) < retention => false,
            _ => {
                self.0 = Some(TrackedDifference { difference, since: now });
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERSISTENCE_TIME: Duration = Duration::from_secs(2);

    /// Records differences of the low half, each with its time in milliseconds. Returns which of
    /// them persist.
    fn persist<const N: usize>(seen: [(u64, u32); N]) -> [bool; N] {
        let mut tracker = PersistentMismatchTracker::default();
        seen.map(|(millis, sum)| {
            let difference = DigestDifference { half: HashHalf::Low, sum };
            tracker.record_and_check_persistent(
                difference,
                PERSISTENCE_TIME,
                Instant::from_millis(millis),
            )
        })
    }

    #[test]
    fn a_difference_persists_while_others_come_and_go() {
        let seen = [(0, 77), (1_000, 99), (1_999, 77), (2_000, 77), (5_999, 99), (5_999, 77)];
        assert_eq!(persist(seen), [false, false, false, true, false, true]);
    }

    #[test]
    fn a_difference_that_is_not_repeated_is_replaced() {
        assert_eq!(persist([(0, 77), (6_000, 99), (8_000, 99)]), [false, false, true]);
    }

    #[test]
    fn a_difference_may_deviate_by_a_carry() {
        let persists = |sum| persist([(0, 77), (2_000, sum)])[1];
        assert_eq!([75, 76, 77, 78, 79].map(persists), [false, true, true, true, false]);
    }

    #[test]
    fn differences_in_the_two_hash_halves_are_distinct() {
        let mut tracker = PersistentMismatchTracker::default();
        let mut note = |half, millis| {
            tracker.record_and_check_persistent(
                DigestDifference { half, sum: 77 },
                PERSISTENCE_TIME,
                Instant::from_millis(millis),
            )
        };
        assert!(!note(HashHalf::Low, 0));
        assert!(!note(HashHalf::High, 2_000));
        assert!(note(HashHalf::Low, 2_000));
    }
}
