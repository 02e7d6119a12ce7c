//! **Probe rotation**: a cluster-wide period number decides which member each node probes.
//!
//! Members are sorted by the hash of their ID. In each protocol period, all members use the same
//! offset, and each probes the member that many positions ahead of it. A cyclic shift by any offset
//! is a permutation, so every member is probed exactly once per period. With random targets, one in
//! seven crashed members would go unprobed for more than two periods (SWIM section 3.1).
//!
//! The periods form passes, each of which uses every offset once. So each node also probes every
//! member itself (SWIM section 4.3), and finds a crash even if it has missed all gossip about it.
//!
//! If member tables differ, or hold only part of the cluster, target selection is effectively
//! random. A node that has skipped a period uses SWIM's shuffled list for that probe.

use crate::address::Address;
use crate::member::NodeId;
use crate::node::FailureDetector;
use crate::rng::Rng;
use crate::storage::{Limits, Storage};
use crate::table::{MemberTable, RowId};

/// The cluster-wide protocol period number. It counts from 1 to 65,535 and then wraps to 1. Zero
/// means no period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeriodSynchronizer {
    /// The local node's current period, which is sent in packet headers. Zero before the first
    /// period.
    current: u16,
    /// The latest period that this node or another one has started, or zero if none is known.
    latest: u16,
}

impl<A: Address, L: Limits> FailureDetector<A, L> {
    /// Returns the member table row of the member to probe in this protocol period. The
    /// cluster-wide period number determines how far ahead of the local node that member is in the
    /// sorted member list. If the local node does not follow the rotation, or if that member is
    /// asleep, the target is the next member in a shuffled list instead (SWIM section 4.3).
    pub(super) fn next_target<S: Storage>(
        &self,
        follows_rotation: bool,
        table: &mut MemberTable<A, S>,
        rng: &mut Rng,
    ) -> Option<RowId> {
        let offset = self.period_sync.probe_target_offset(table.live_count());
        if follows_rotation
            && let Some(offset) = offset
            && let Some(row) = table.nth_live_row_after_local(offset)
            && is_awake(table, row)
        {
            return Some(row);
        }
        let row = table.next_probe_target(rng)?;
        is_awake(table, row).then_some(row)
    }
}

impl PeriodSynchronizer {
    /// Records the period number in a received packet. Earlier periods are ignored, so replayed
    /// packets have no effect.
    pub(crate) fn observe(&mut self, period: u16) {
        if self.latest == 0 || (period != 0 && is_later(period, self.latest)) {
            self.latest = period;
        }
    }

    /// Advances to the next period, or to the latest period that other members have started.
    /// Members start their periods at different moments, so a node that is only slightly behind
    /// must not skip a period to catch up. Returns `false` if it has skipped one.
    pub(super) const fn advance(&mut self) -> bool {
        let next = match self.current.wrapping_add(1) {
            0 => 1,
            next => next,
        };
        self.current = if self.latest == self.current { next } else { self.latest };
        self.latest = self.current;
        self.current == next
    }

    pub(crate) const fn current(self) -> u16 {
        self.current
    }

    /// Returns by how many periods an observed `period` is behind the latest one.
    pub(super) const fn periods_since(self, period: u16) -> u16 {
        self.latest.wrapping_sub(period)
    }

    /// Returns how many positions ahead in the sorted member list each member finds its probe
    /// target. The offset is in the range `1..live`, where `live` is the number of live members.
    /// Returns `None` if the local node is alone.
    fn probe_target_offset(self, live: usize) -> Option<usize> {
        let others = u64::try_from(live).ok()?.checked_sub(1)?;
        let period = u64::from(self.current);
        let pass = period.checked_div(others)?;
        // With a fixed start, a periodic fault could hit the probe of one member in every pass.
        let start = NodeId::new(pass).sort_key() >> 32;
        let offset = start.wrapping_add(period).checked_rem(others)?.checked_add(1)?;
        usize::try_from(offset).ok()
    }
}

/// Returns whether `period` is later than `other` in serial number arithmetic.
const fn is_later(period: u16, other: u16) -> bool {
    let ahead = period.wrapping_sub(other);
    ahead != 0 && ahead <= u16::MAX / 2
}

fn is_awake<A: Address, S: Storage>(table: &MemberTable<A, S>, row: RowId) -> bool {
    table.row(row).is_some_and(|row| !row.is_asleep())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the period that follows `current` if other members announce those in `received`.
    fn next(current: u16, received: &[u16]) -> u16 {
        let mut number = PeriodSynchronizer { current, latest: current };
        received.iter().for_each(|&period| number.observe(period));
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
    fn periods_wrap_without_passing_zero() {
        assert_eq!(next(u16::MAX, &[]), 1);
        assert_eq!(next(u16::MAX, &[1]), 1);
        assert_eq!(next(u16::MAX - 1, &[1]), 1);
    }

    #[test]
    fn offsets_stay_in_range_and_spread_over_it() {
        let mut number = PeriodSynchronizer::default();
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
