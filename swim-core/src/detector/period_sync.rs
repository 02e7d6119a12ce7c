//! The cluster-wide protocol period number, which determines the member to probe in each period
//! (R1).
//!
//! Members are sorted by the hash of their ID. In each protocol period, all members use the same
//! offset, and each probes the member that many positions ahead of it. A cyclic shift by any offset
//! is a permutation, so every member is probed exactly once per period. With random targets, one in
//! seven crashed members would go unprobed for more than two periods (SWIM section 3.1).
//!
//! If member tables differ, or hold only part of the cluster, target selection is effectively
//! random.
//!
//! An attacker who controls the nodes' period numbers also controls their probe targets, and could
//! steer all probes away from a crashed member. As a defense, a node picks random targets for a
//! while after other members have changed its period number.

use crate::member::NodeId;

/// A received protocol period number is reported if it is more than this many periods ahead (over
/// an hour at one period per second). The node still follows the jump, because all that matters is
/// that members agree on the number.
const MAX_PERIODS_AHEAD: u16 = 4_096;

/// Number of periods for which a node picks random targets after other members have changed its
/// period number. This is long enough that, if an attacker changes the number on one node after
/// another, many nodes are picking random targets at the same time.
const RANDOM_TARGET_PERIODS: u8 = 32;

/// Number of periods after startup or a stall during which a node is still learning the period
/// number. Learning takes time because the first packets read after a stall carry outdated numbers,
/// and because two members must confirm a new number.
const LEARNING_PERIODS: u8 = 16;

/// The cluster-wide protocol period number. It counts from 1 to 65,535 and then wraps to 1. Zero
/// means no period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeriodSynchronizer {
    /// The local node's current period, which is sent in packet headers. Zero before the first
    /// period.
    pub current: u16,
    /// The highest protocol period number that at least two members have announced.
    latest: u16,
    /// A later period that so far only the member `claimed_by` has announced.
    claimed: u16,
    claimed_by: NodeId,
    /// For how many more protocol periods the node is still catching up with the cluster's period
    /// number after startup or a stall.
    learning_periods_left: u8,
    /// How many more periods the node picks random targets instead of using the period number.
    random_periods_left: u8,
}

impl PeriodSynchronizer {
    /// Creates the state before the first period, in which the node adopts any period number it
    /// receives.
    // A call would make the compiler build the enclosing structs on the stack.
    #[inline(always)]
    pub(crate) fn new() -> Self {
        Self { learning_periods_left: LEARNING_PERIODS, ..Self::default() }
    }

    /// Records a period number received from another node. `member` is the sender's ID, if the
    /// sender is a member. A later period is adopted only once two members have reached it, so that
    /// a single member cannot choose the targets of all the others. Returns `false` if the period
    /// is more than [`MAX_PERIODS_AHEAD`] ahead.
    pub(crate) fn observe(&mut self, period: u16, member: Option<NodeId>) -> bool {
        if self.latest == 0 {
            self.latest = period;
            return true;
        }
        let Some(by) = member.filter(|_| period != 0 && is_later(period, self.latest)) else {
            return true;
        };
        let is_far = period.wrapping_sub(self.latest) > MAX_PERIODS_AHEAD;
        let is_claimed = is_later(self.claimed, self.latest);
        if is_claimed && by != self.claimed_by {
            let is_latest = is_later(period, self.claimed);
            self.latest = if is_latest { self.claimed } else { period };
            if !is_latest {
                return !is_far;
            }
        }
        (self.claimed, self.claimed_by) = (period, by);
        !is_far
    }

    /// Advances to the next period, or to the latest period that other members have started.
    /// Members start their periods at different moments, so a node that is only slightly behind
    /// must not skip a period to catch up.
    pub(crate) const fn advance(&mut self) {
        let next = match self.current.wrapping_add(1) {
            0 => 1,
            next => next,
        };
        let behind = self.latest.wrapping_sub(next);
        let follow = self.latest != 0 && (self.current == 0 || behind <= u16::MAX / 2);
        let is_changed = follow && self.learning_periods_left == 0 && behind != 0;
        self.learning_periods_left = self.learning_periods_left.saturating_sub(1);
        self.random_periods_left = match is_changed {
            true => RANDOM_TARGET_PERIODS,
            false => self.random_periods_left.saturating_sub(1),
        };
        self.current = if follow { self.latest } else { next };
        self.latest = self.current;
    }

    /// Returns how many positions ahead in the sorted member list each member finds its probe
    /// target. The offset is in the range `1..live`, where `live` is the number of live members.
    /// Returns `None` if the local node is alone, or if it has recently adopted another member's
    /// protocol period number.
    pub(crate) fn probe_target_offset(self, live: usize) -> Option<usize> {
        if self.random_periods_left > 0 {
            return None;
        }
        let others = u64::try_from(live).ok()?.checked_sub(1)?;
        let hash = NodeId::new(self.current.into()).sort_key() >> 32;
        let offset = hash.checked_rem(others)?.checked_add(1)?;
        usize::try_from(offset).ok()
    }
}

/// Returns whether `period` is later than `other` in serial number arithmetic.
const fn is_later(period: u16, other: u16) -> bool {
    let ahead = period.wrapping_sub(other);
    ahead != 0 && ahead <= u16::MAX / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the period that follows `current` if two members announce each period in `received`.
    fn next(current: u16, received: &[u16]) -> u16 {
        let mut number =
            PeriodSynchronizer { current, latest: current, ..PeriodSynchronizer::new() };
        for (&received, by) in received.iter().flat_map(|received| [(received, 1), (received, 2)]) {
            number.observe(received, Some(NodeId::new(by)));
        }
        number.advance();
        number.current
    }

    #[test]
    fn a_new_node_adopts_any_period_and_others_the_later_one() {
        assert_eq!([1, 40_000, u16::MAX].map(|period| next(0, &[period])), [1, 40_000, u16::MAX]);
        assert_eq!(next(0, &[]), 1);
        assert_eq!(next(7, &[]), 8);
        assert_eq!(next(7, &[8]), 8, "others are first in this period");
        assert_eq!(next(7, &[9, 3, 0, 8]), 9);
        assert_eq!(next(40_000, &[60_000]), 60_000, "far, but all will agree");
    }

    #[test]
    fn a_jump_is_reported() {
        let mut number = PeriodSynchronizer { current: 5, latest: 5, ..PeriodSynchronizer::new() };
        let by = Some(NodeId::new(1));
        assert!([6, 4, 4_101].iter().all(|&period| number.observe(period, by)));
        assert!(!number.observe(20_000, by));
        assert!(PeriodSynchronizer::new().observe(20_000, by), "no period to compare with");
    }

    #[test]
    fn a_period_that_one_member_announces_moves_no_other() {
        let mut number = PeriodSynchronizer { current: 5, latest: 5, ..PeriodSynchronizer::new() };
        for (expected, claims) in [(6, [9, 8]), (7, [7, 20]), (8, [60, 9])] {
            for period in claims {
                number.observe(period, Some(NodeId::new(1)));
            }
            number.advance();
            assert_eq!(number.current, expected);
        }
        number.observe(30, Some(NodeId::new(1)));
        number.observe(30, None);
        number.observe(10, Some(NodeId::new(2)));
        number.advance();
        assert_eq!(number.current, 10, "another one is there too");
    }

    /// Lets two other members announce `period`, then advances. Returns whether the period number
    /// selects the target.
    fn announce_and_advance(number: &mut PeriodSynchronizer, period: u16) -> bool {
        (1..=2).for_each(|by| _ = number.observe(period, Some(NodeId::new(by))));
        number.advance();
        number.probe_target_offset(10).is_some()
    }

    #[test]
    fn a_changed_number_selects_no_targets_for_a_while() {
        let mut number = PeriodSynchronizer::new();
        assert!((500..520).all(|period| announce_and_advance(&mut number, period)));
        assert!(announce_and_advance(&mut number, 520), "others are first in this period");
        assert!(!announce_and_advance(&mut number, 522), "a period was left out");
        let own = (0..100).take_while(|_| !announce_and_advance(&mut number, 0)).count();
        assert_eq!(own, usize::from(RANDOM_TARGET_PERIODS) - 1);
    }

    #[test]
    fn the_number_learned_after_a_stall_selects_targets_at_once() {
        let mut number = PeriodSynchronizer::new();
        number.advance();
        let waiting_and_new = [492, 500, 501, 503, 504];
        assert!(waiting_and_new.iter().all(|&period| announce_and_advance(&mut number, period)));
        assert_eq!(number.current, 504);
    }

    #[test]
    fn periods_wrap_without_passing_zero() {
        assert_eq!(next(u16::MAX, &[]), 1);
        assert_eq!(next(u16::MAX, &[1]), 1);
        assert_eq!(next(u16::MAX - 1, &[1]), 1);
    }

    #[test]
    fn offsets_stay_in_range_and_spread_over_it() {
        let mut number = PeriodSynchronizer::new();
        assert_eq!((number.probe_target_offset(0), number.probe_target_offset(1)), (None, None));
        let mut seen = [0u32; 10];
        for _ in 0..9_000 {
            number.advance();
            seen[number.probe_target_offset(10).unwrap()] += 1;
        }
        assert_eq!(seen[0], 0, "no node probes itself");
        assert!(seen[1..].iter().all(|&count| (850..1_150).contains(&count)), "{seen:?}");
    }
}
