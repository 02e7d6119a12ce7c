//! How often, and how far, a node raises its own incarnation to refute what others report.
//!
//! Incarnations are serial numbers (RFC 1982): an incarnation more than half the circle behind
//! counts as ahead. So a node must not go around the circle faster than the others can follow. And
//! it must overtake every reported incarnation, even one half a circle ahead.

use crate::member::Incarnation;
use crate::rate_limit::Quota;

/// Maximum increase of an incarnation in one jump. Two jumps are at most half the circle, so a
/// member that missed one can still follow.
pub(crate) const JUMP_MAX: u32 = 1 << 30;

/// Refutations per second. Further reports are refuted when they are received again.
pub const REFUTATIONS_PER_SECOND_MAX: u16 = 20;

/// Accusers that receive a direct reply, per second. The others receive the refutation by gossip.
pub const ACCUSERS_PER_SECOND_MAX: u16 = 40;

/// The limits of refutation, and a reported incarnation that is still to be overtaken.
#[derive(Debug)]
pub(crate) struct Refutation {
    /// Refutations.
    pub quota: Quota,
    /// Direct replies to accusers.
    pub replies: Quota,
    goal: Option<Incarnation>,
}

impl Refutation {
    pub(crate) const fn new() -> Self {
        let quota = Quota::new(REFUTATIONS_PER_SECOND_MAX, REFUTATIONS_PER_SECOND_MAX);
        let replies = Quota::new(ACCUSERS_PER_SECOND_MAX, ACCUSERS_PER_SECOND_MAX);
        Self { quota, replies, goal: None }
    }

    /// Overtakes `reported` in jumps, unless an earlier goal is not reached yet.
    pub(crate) fn set_goal(&mut self, reported: Incarnation) {
        self.goal.get_or_insert(reported);
    }

    /// The incarnation that a node at `own` has to exceed next; `None` without a goal. An
    /// incarnation exactly half a circle away counts as ahead.
    pub(crate) fn jump(&mut self, own: Incarnation) -> Option<Incarnation> {
        let goal = self.goal?;
        if goal != own && goal.ahead_of(own) == 0 && !goal.is_opposite(own) {
            self.goal = None;
            return None;
        }
        let distance = goal.number().wrapping_sub(own.number());
        if distance < JUMP_MAX {
            self.goal = None;
            return Some(goal);
        }
        Some(Incarnation::new(own.number().wrapping_add(JUMP_MAX.wrapping_sub(1))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Instant;

    /// The incarnations of a node that starts at 0, until it has overtaken `goal`.
    fn jumps(goal: u32) -> Vec<u32> {
        let mut refutation = Refutation::new();
        refutation.set_goal(Incarnation::new(goal));
        let mut own = Incarnation::new(0);
        core::iter::from_fn(|| {
            own = refutation.jump(own)?.next();
            Some(own.number())
        })
        .collect()
    }

    #[test]
    fn a_goal_is_overtaken_in_jumps() {
        assert_eq!(jumps(5), [6]);
        assert_eq!(jumps(JUMP_MAX - 1), [JUMP_MAX]);
        assert_eq!(jumps(JUMP_MAX), [JUMP_MAX, JUMP_MAX + 1]);
        assert_eq!(jumps(1 << 31), [JUMP_MAX, 1 << 31, (1 << 31) + 1]);
        assert_eq!(jumps((1 << 31) + 1), [], "behind already");
    }

    #[test]
    fn a_second_goal_is_ignored_until_the_first_is_reached() {
        let mut refutation = Refutation::new();
        refutation.set_goal(Incarnation::new(7));
        refutation.set_goal(Incarnation::new(1 << 31));
        assert_eq!(refutation.jump(Incarnation::new(3)), Some(Incarnation::new(7)));
        assert_eq!(refutation.jump(Incarnation::new(8)), None);
    }

    #[test]
    fn refutations_per_second_are_limited() {
        let mut refutation = Refutation::new();
        let now = Instant::from_secs(9);
        let taken = (0..100).filter(|_| refutation.quota.take(now)).count();
        assert_eq!(taken, REFUTATIONS_PER_SECOND_MAX.into());
    }

    #[test]
    fn a_goal_that_was_passed_otherwise_does_not_block_the_next_one() {
        let mut refutation = Refutation::new();
        refutation.set_goal(Incarnation::new(7));
        assert_eq!(refutation.jump(Incarnation::new(8)), None);
        refutation.set_goal(Incarnation::new(100));
        assert_eq!(refutation.jump(Incarnation::new(8)), Some(Incarnation::new(100)));
    }
}
