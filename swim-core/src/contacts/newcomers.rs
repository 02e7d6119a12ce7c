//! Limits on new members from unverified packets, and on what these make this node send.

use crate::rate_limit::Quota;
use crate::time::{Duration, Instant};

/// Maximum number of new members from one unverified packet.
pub const NEWCOMERS_PER_PACKET_MAX: u8 = 64;

/// All pings to the addresses in a cleartext packet are at most so many times as long as it.
const AMPLIFICATION_MAX: u32 = 4;

/// Counts new members.
#[derive(Debug)]
pub(crate) struct Newcomers {
    quota: Quota,
    /// For members that are dead or have left, so that they do not displace live ones.
    ended: Quota,
    /// New members that this packet may still add.
    left: u8,
    /// The packet answers a request of this node. Its new members are not limited.
    pub is_requested: bool,
    /// The packet may come from another cluster. It adds no members.
    pub is_foreign: bool,
    /// Bytes that this node may still send to the addresses in the packet, to ask whether they are
    /// right. They may belong to third parties.
    question_bytes: u16,
    /// What is left of [`AMPLIFICATION_MAX`], for these questions and the pings of hearsay.
    ping_bytes: u32,
    /// From this time on, one more member may be admitted from hearsay, without a ping.
    trust_at: Instant,
    /// All members are admitted from hearsay: see `Node::trust_hearsay`.
    #[cfg(feature = "internals")]
    pub trusts_hearsay: bool,
}

impl Newcomers {
    pub(crate) const fn new(per_second_max: u16) -> Self {
        let quota = Quota::new(per_second_max, per_second_max);
        Self {
            quota,
            ended: quota,
            left: 0,
            is_requested: false,
            is_foreign: false,
            question_bytes: 0,
            ping_bytes: 0,
            trust_at: Instant::ZERO,
            #[cfg(feature = "internals")]
            trusts_hearsay: false,
        }
    }

    /// Begins a packet, which may cause questions of so many bytes.
    pub(crate) fn begin_packet(
        &mut self,
        is_requested: bool,
        is_foreign: bool,
        question_bytes: u16,
    ) {
        self.left = NEWCOMERS_PER_PACKET_MAX;
        (self.is_requested, self.is_foreign) = (is_requested, is_foreign);
        self.question_bytes = question_bytes;
        self.ping_bytes = u32::from(question_bytes).saturating_mul(AMPLIFICATION_MAX);
    }

    /// Whether the packet may cause one more question, of `len` bytes in all.
    pub(crate) fn take_question(&mut self, len: u16) -> bool {
        let may_ask = self.question_bytes > 0;
        self.question_bytes = self.question_bytes.saturating_sub(len);
        may_ask && self.take_ping_bytes(len)
    }

    /// Whether the packet may cause pings of `len` more bytes.
    pub(crate) fn take_ping_bytes(&mut self, len: u16) -> bool {
        let Some(left) = self.ping_bytes.checked_sub(len.into()) else { return false };
        self.ping_bytes = left;
        true
    }

    /// Whether a member may be admitted without a ping. If so, the next one may be after
    /// `interval`.
    pub(crate) fn take_trust(&mut self, interval: Duration, now: Instant) -> bool {
        if now < self.trust_at {
            return false;
        }
        self.trust_at = now.after(interval);
        true
    }

    /// Whether one more member may be added.
    pub(crate) fn take(&mut self, is_live: bool, now: Instant) -> bool {
        let quota = if is_live { &mut self.quota } else { &mut self.ended };
        let may_enter = self.left > 0 && quota.take(now);
        self.left = self.left.saturating_sub(may_enter.into());
        may_enter
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_members_are_limited_per_packet_and_per_second() {
        let mut newcomers = Newcomers::new(100);
        let now = Instant::from_secs(1);
        let mut packet = |now| {
            newcomers.begin_packet(false, false, 0);
            (0..1_000).filter(|_| newcomers.take(true, now)).count()
        };
        assert_eq!([packet(now), packet(now), packet(now)], [64, 36, 0]);
        assert_eq!(packet(Instant::from_secs(2)), 64);
    }

    #[test]
    fn dead_members_do_not_use_up_the_limit_of_live_ones() {
        let mut newcomers = Newcomers::new(10);
        let now = Instant::from_secs(1);
        newcomers.begin_packet(false, false, 0);
        assert_eq!((0..20).filter(|_| newcomers.take(false, now)).count(), 10);
        assert_eq!((0..20).filter(|_| newcomers.take(true, now)).count(), 10);
    }

    #[test]
    fn with_a_limit_of_zero_no_member_is_added() {
        let mut newcomers = Newcomers::new(0);
        newcomers.begin_packet(false, false, 0);
        assert!(!newcomers.take(true, Instant::from_secs(1)));
    }
}
