//! Flap detection, which decides whether the local node is unstable.
//!
//! A node is unstable if it has to refute suspicions repeatedly while its own probes are also late
//! or lost. As with Lifeguard's self-awareness, each node judges its own health. The node announces
//! the verdict in its record, so all members agree on it. Refutations alone are not evidence of
//! instability, because a healthy node also refutes after a partition, or when a faulty member
//! accuses it. A repeated refutation therefore counts only while the node has a local problem.

/// Number of good probes after which an unstable node becomes stable again.
pub const STABLE_AFTER_PROBES: u8 = 60;
/// One late or unanswered probe cancels out this many probes that were acked in time.
const BAD_PROBE_WEIGHT: u8 = 2;
/// Limits the evidence of a local problem, so that four good probes clear the node of blame.
const MAX_LOCAL_PROBLEM_SCORE: u8 = 3 * BAD_PROBE_WEIGHT;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FlapDetector {
    /// Number of probes that must still be acked in time before the local node's past refutations
    /// are forgotten.
    probes_needed: u8,
    has_refuted: bool,
    is_unstable: bool,
    /// The weight of the recent bad probes, less the good ones.
    local_problem_score: u8,
}

impl FlapDetector {
    pub(crate) fn is_unstable(self) -> bool {
        self.is_unstable
    }

    /// Records a probe that was acked in time. Returns whether the node has just become stable
    /// again.
    pub(crate) fn record_good_probe(&mut self) -> bool {
        self.local_problem_score = self.local_problem_score.saturating_sub(1);
        self.probes_needed = self.probes_needed.saturating_sub(1);
        self.probes_needed == 0 && core::mem::take(self).is_unstable()
    }

    /// Records a probe that was acked late, or to which not even the relays responded.
    pub(crate) fn record_bad_local_probe(&mut self) {
        let needed = self.probes_needed.saturating_add(BAD_PROBE_WEIGHT);
        self.probes_needed = needed.min(STABLE_AFTER_PROBES);
        self.local_problem_score =
            self.local_problem_score.saturating_add(BAD_PROBE_WEIGHT).min(MAX_LOCAL_PROBLEM_SCORE);
    }

    /// Records that the recent bad probes were not the local node's fault after all.
    pub(crate) fn clear_local_problems(&mut self) {
        self.local_problem_score = 0;
    }

    /// Records that the local process stalled for long enough to be suspected, which restarts the
    /// count of good probes needed to become stable. The count restarts even if no member raised a
    /// suspicion, because members wait longer for an unstable node and so may not notice its
    /// stalls.
    pub(crate) fn record_long_stall(&mut self) {
        self.local_problem_score = MAX_LOCAL_PROBLEM_SCORE;
        self.probes_needed = STABLE_AFTER_PROBES;
    }

    /// Records that the local node has refuted a suspicion or a report of its death.
    pub(crate) fn record_refutation(&mut self) {
        // One bad probe is not enough, because a healing partition can cause both.
        if self.local_problem_score > BAD_PROBE_WEIGHT {
            self.is_unstable = self.has_refuted;
            self.probes_needed = STABLE_AFTER_PROBES;
        }
        // The first refutation needs no evidence, because it usually comes before this node's own
        // probes have had time to fail. Without bad probes, the next good one forgets it.
        self.has_refuted = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unstable() -> FlapDetector {
        let mut flaps = FlapDetector::default();
        flaps.record_bad_local_probe();
        flaps.record_bad_local_probe();
        flaps.record_refutation();
        assert!(!flaps.is_unstable(), "one refutation is not enough");
        flaps.record_refutation();
        assert!(flaps.is_unstable());
        flaps
    }

    fn probes_until_stable(mut flaps: FlapDetector) -> Option<u8> {
        (1..=u8::MAX).find(|_| flaps.record_good_probe())
    }

    #[test]
    fn refutations_do_not_count_while_probes_go_well() {
        let mut flaps = FlapDetector::default();
        (0..300).for_each(|_| flaps.record_refutation());
        assert!(!flaps.is_unstable());
        assert_eq!(probes_until_stable(flaps), None);
    }

    #[test]
    fn a_refutation_is_remembered_only_if_bad_probes_follow_it() {
        for is_followed_by_good_probe in [false, true] {
            let mut flaps = FlapDetector::default();
            flaps.record_refutation();
            if is_followed_by_good_probe {
                flaps.record_good_probe();
            }
            flaps.record_bad_local_probe();
            flaps.record_bad_local_probe();
            flaps.record_refutation();
            assert_eq!(flaps.is_unstable(), !is_followed_by_good_probe);
        }
    }

    #[test]
    fn bad_probes_and_stalls_delay_the_recovery() {
        let mut flaps = unstable();
        assert_eq!(probes_until_stable(flaps), Some(STABLE_AFTER_PROBES));
        (0..50).for_each(|_| assert!(!flaps.record_good_probe()));
        flaps.record_bad_local_probe();
        assert_eq!(probes_until_stable(flaps), Some(12));
        flaps.record_long_stall();
        assert_eq!(probes_until_stable(flaps), Some(STABLE_AFTER_PROBES));
    }
}
