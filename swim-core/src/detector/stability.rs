//! Flap detection (R15): whether this node is unstable.
//!
//! A node is unstable if it has to refute repeatedly while its own probes go badly too. This is
//! Lifeguard's self-awareness applied to the node's own record: the node decides and announces the
//! result, so all members agree on it. Refutations alone are not evidence, because a healthy node
//! also refutes after a partition, or when a faulty member accuses it.

/// Good probes after which refutations are forgotten and an unstable node is stable again.
pub const STABLE_AFTER_PROBES: u8 = 60;
/// One bad probe cancels this many good ones.
const BAD_PROBE_WEIGHT: u8 = 3;
/// Refutations that make a node unstable, unless it recovers between them.
const UNSTABLE_REFUTATIONS: u8 = 2;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stability {
    /// Good probes that are still needed to recover.
    probes_needed: u8,
    /// Refutations since the last recovery.
    refutations: u8,
}

impl Stability {
    pub(crate) fn is_unstable(self) -> bool {
        self.refutations >= UNSTABLE_REFUTATIONS
    }

    /// A probe was answered in time. Returns whether this has made the node stable again.
    pub(crate) fn note_good_probe(&mut self) -> bool {
        self.probes_needed = self.probes_needed.saturating_sub(1);
        self.probes_needed == 0 && core::mem::take(self).is_unstable()
    }

    /// A probe was answered late, or not even its relays responded.
    pub(crate) fn note_bad_probe(&mut self) {
        let needed = self.probes_needed.saturating_add(BAD_PROBE_WEIGHT);
        self.probes_needed = needed.min(STABLE_AFTER_PROBES);
    }

    /// This process stalled for long enough to be suspected. The recovery restarts even without a
    /// suspicion, because probers wait longer for an unstable node and so hide its stalls.
    pub(crate) fn note_long_stall(&mut self) {
        self.probes_needed = STABLE_AFTER_PROBES;
    }

    /// This node refutes a suspicion or its death.
    pub(crate) fn note_refutation(&mut self) {
        if self.probes_needed > 0 {
            self.probes_needed = STABLE_AFTER_PROBES;
            self.refutations = self.refutations.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unstable() -> Stability {
        let mut stability = Stability::default();
        stability.note_bad_probe();
        stability.note_refutation();
        assert!(!stability.is_unstable(), "one refutation is not enough");
        stability.note_refutation();
        assert!(stability.is_unstable());
        stability
    }

    fn probes_until_stable(mut stability: Stability) -> Option<u8> {
        (1..=u8::MAX).find(|_| stability.note_good_probe())
    }

    #[test]
    fn refutations_do_not_count_while_probes_go_well() {
        let mut stability = Stability::default();
        (0..300).for_each(|_| stability.note_refutation());
        assert!(!stability.is_unstable());
        assert_eq!(probes_until_stable(stability), None);
    }

    #[test]
    fn bad_probes_and_stalls_delay_the_recovery() {
        let mut stability = unstable();
        assert_eq!(probes_until_stable(stability), Some(STABLE_AFTER_PROBES));
        (0..50).for_each(|_| assert!(!stability.note_good_probe()));
        stability.note_bad_probe();
        assert_eq!(probes_until_stable(stability), Some(13));
        stability.note_long_stall();
        assert_eq!(probes_until_stable(stability), Some(STABLE_AFTER_PROBES));
    }
}
