//! Limits on how many new members an unverified packet may add.

use crate::rate_limit::RateLimiter;
use crate::time::{Duration, Instant};

/// Maximum number of new members that a single unverified packet may add.
pub const MAX_NEW_MEMBERS_PER_PACKET: u8 = 64;

/// Rate-limits new members.
#[derive(Debug)]
pub(crate) struct NewMemberLimiter {
    live_limiter: RateLimiter,
    /// A separate rate limit for members that are dead or have left, so that they cannot crowd out
    /// live members.
    departed_limiter: RateLimiter,
    /// How many more new members the current packet may add.
    remaining_in_packet: u8,
    /// Whether the current packet is a response to a request from the local node. A response may
    /// add any number of members.
    pub is_requested: bool,
    /// Whether the current packet may come from another cluster, in which case it must not add any
    /// members.
    pub is_foreign: bool,
    /// The earliest time at which unverified gossip may add another member without a ping to check
    /// its address.
    next_unverified_at: Instant,
    /// Whether all members are admitted from unverified updates. See
    /// `Node::trust_unverified_addresses`.
    #[cfg(feature = "internals")]
    pub trusts_unverified: bool,
}

impl NewMemberLimiter {
    pub(crate) const fn new(max_per_second: u16) -> Self {
        let live_limiter = RateLimiter::new(max_per_second, max_per_second);
        Self {
            live_limiter,
            departed_limiter: live_limiter,
            remaining_in_packet: 0,
            is_requested: false,
            is_foreign: false,
            next_unverified_at: Instant::ZERO,
            #[cfg(feature = "internals")]
            trusts_unverified: false,
        }
    }

    /// Resets the per-packet limits for a new packet.
    pub(crate) fn begin_packet(&mut self, is_requested: bool, is_foreign: bool) {
        self.remaining_in_packet = MAX_NEW_MEMBERS_PER_PACKET;
        self.is_requested = is_requested;
        self.is_foreign = is_foreign;
    }

    /// Returns whether a member may be admitted without a ping. At most one such admission is
    /// allowed per `interval`.
    pub(crate) fn try_admit_unverified(&mut self, interval: Duration, now: Instant) -> bool {
        if now < self.next_unverified_at {
            return false;
        }
        self.next_unverified_at = now.saturating_add(interval);
        true
    }

    /// Counts one new member against the per-packet and per-second limits. Returns `false` if
    /// either limit has been reached.
    pub(crate) fn try_admit(&mut self, is_live: bool, now: Instant) -> bool {
        let limiter = if is_live { &mut self.live_limiter } else { &mut self.departed_limiter };
        let may_enter = self.remaining_in_packet > 0 && limiter.try_acquire(now);
        self.remaining_in_packet = self.remaining_in_packet.saturating_sub(may_enter.into());
        may_enter
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_members_are_limited_per_packet_and_per_second() {
        let mut limiter = NewMemberLimiter::new(100);
        let now = Instant::from_secs(1);
        let mut packet = |now| {
            limiter.begin_packet(false, false);
            (0..1_000).filter(|_| limiter.try_admit(true, now)).count()
        };
        assert_eq!([packet(now), packet(now), packet(now)], [64, 36, 0]);
        assert_eq!(packet(Instant::from_secs(2)), 64);
    }

    #[test]
    fn dead_members_do_not_use_up_the_limit_of_live_ones() {
        let mut limiter = NewMemberLimiter::new(10);
        let now = Instant::from_secs(1);
        limiter.begin_packet(false, false);
        assert_eq!((0..20).filter(|_| limiter.try_admit(false, now)).count(), 10);
        assert_eq!((0..20).filter(|_| limiter.try_admit(true, now)).count(), 10);
    }

    #[test]
    fn with_a_limit_of_zero_no_member_is_added() {
        let mut limiter = NewMemberLimiter::new(0);
        limiter.begin_packet(false, false);
        assert!(!limiter.try_admit(true, Instant::from_secs(1)));
    }
}
