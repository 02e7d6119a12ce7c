//! Limits on how often and how far a node raises its incarnation to refute reports about itself.
//!
//! Incarnations use serial number arithmetic (RFC 1982), so an incarnation that is more than half
//! the number space behind counts as being ahead. A node must therefore not raise its incarnation
//! faster than other members can follow. However, the node must still be able to overtake any
//! reported incarnation, even one that is half the number space ahead.

use crate::member::Incarnation;
use crate::rate_limit::RateLimiter;

/// Maximum increase of the incarnation in a single jump. Two jumps span at most half the number
/// space, so a member that misses one jump can still follow the next.
pub(crate) const MAX_JUMP: u32 = 1 << 30;

/// Maximum number of refutations per second. Reports over the limit are refuted when they are
/// received again.
pub const MAX_REFUTATIONS_PER_SECOND: u16 = 20;

/// Maximum number of accusers per second that are sent a refutation directly. Other accusers learn
/// of the refutation through gossip.
pub const MAX_ACCUSERS_PER_SECOND: u16 = 40;

/// The rate limits on refutations, and any reported incarnation that the local node has yet to
/// overtake.
#[derive(Debug)]
pub(crate) struct RefutationLimiter {
    /// Rate limit for refutations.
    pub rate_limiter: RateLimiter,
    /// Rate limit for direct replies to accusers.
    pub replies: RateLimiter,
    jump_target: Option<Incarnation>,
}

impl RefutationLimiter {
    pub(crate) const fn new() -> Self {
        let rate_limiter = RateLimiter::new(MAX_REFUTATIONS_PER_SECOND, MAX_REFUTATIONS_PER_SECOND);
        let replies = RateLimiter::new(MAX_ACCUSERS_PER_SECOND, MAX_ACCUSERS_PER_SECOND);
        Self { rate_limiter, replies, jump_target: None }
    }

    /// Records that the local node must raise its incarnation above `reported`. Does nothing if it
    /// is still catching up with an earlier report.
    pub(crate) fn set_incarnation_to_overtake(&mut self, reported: Incarnation) {
        self.jump_target.get_or_insert(reported);
    }

    /// Returns the incarnation that the local node must exceed next to refute a report about
    /// itself, or `None` if no incarnation to overtake is recorded or `current` is already ahead of
    /// it. An incarnation exactly half the number space away counts as being ahead.
    pub(crate) fn next_incarnation_jump(&mut self, current: Incarnation) -> Option<Incarnation> {
        let goal = self.jump_target?;
        if goal != current
            && goal.distance_ahead_of(current) == 0
            && !goal.is_half_range_apart(current)
        {
            self.jump_target = None;
            return None;
        }
        let distance = goal.number().wrapping_sub(current.number());
        if distance < MAX_JUMP {
            self.jump_target = None;
            return Some(goal);
        }
        Some(Incarnation::new(current.number().wrapping_add(MAX_JUMP.wrapping_sub(1))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Instant;

    /// Returns the incarnations that a node starting at 0 passes through until it has overtaken
    /// `goal`.
    fn jumps(goal: u32) -> Vec<u32> {
        let mut refutation = RefutationLimiter::new();
        refutation.set_incarnation_to_overtake(Incarnation::new(goal));
        let mut current = Incarnation::new(0);
        core::iter::from_fn(|| {
            current = refutation.next_incarnation_jump(current)?.next();
            Some(current.number())
        })
        .collect()
    }

    #[test]
    fn a_goal_is_overtaken_in_jumps() {
        assert_eq!(jumps(5), [6]);
        assert_eq!(jumps(MAX_JUMP - 1), [MAX_JUMP]);
        assert_eq!(jumps(MAX_JUMP), [MAX_JUMP, MAX_JUMP + 1]);
        assert_eq!(jumps(1 << 31), [MAX_JUMP, 1 << 31, (1 << 31) + 1]);
        assert_eq!(jumps((1 << 31) + 1), [], "behind already");
    }

    #[test]
    fn a_second_goal_is_ignored_until_the_first_is_reached() {
        let mut refutation = RefutationLimiter::new();
        refutation.set_incarnation_to_overtake(Incarnation::new(7));
        refutation.set_incarnation_to_overtake(Incarnation::new(1 << 31));
        assert_eq!(
            refutation.next_incarnation_jump(Incarnation::new(3)),
            Some(Incarnation::new(7))
        );
        assert_eq!(refutation.next_incarnation_jump(Incarnation::new(8)), None);
    }

    #[test]
    fn refutations_per_second_are_limited() {
        let mut refutation = RefutationLimiter::new();
        let now = Instant::from_secs(9);
        let taken = (0..100).filter(|_| refutation.rate_limiter.try_acquire(now)).count();
        assert_eq!(taken, MAX_REFUTATIONS_PER_SECOND.into());
    }

    #[test]
    fn a_goal_that_was_passed_otherwise_does_not_block_the_next_one() {
        let mut refutation = RefutationLimiter::new();
        refutation.set_incarnation_to_overtake(Incarnation::new(7));
        assert_eq!(refutation.next_incarnation_jump(Incarnation::new(8)), None);
        refutation.set_incarnation_to_overtake(Incarnation::new(100));
        assert_eq!(
            refutation.next_incarnation_jump(Incarnation::new(8)),
            Some(Incarnation::new(100))
        );
    }
}
