//! The rates at which a Linux host sends ICMP errors by default.

use core::time::Duration;
use std::collections::BTreeMap;

use swim_protocol::Instant;

/// `icmp_msgs_per_sec` as the time per error, and `icmp_msgs_burst`.
const PER_HOST: (Duration, u32) = (Duration::from_millis(1), 50);
/// `icmp_ratelimit`, and the burst that the kernel allows for it.
const PER_SENDER: (Duration, u32) = (Duration::from_secs(1), 6);

/// When the token bucket of each host, and those of a host for one sender, are full again.
#[derive(Debug, Default)]
pub(crate) struct IcmpLimits(BTreeMap<(usize, Option<usize>), Instant>);

impl IcmpLimits {
    /// Returns whether `host` may send an error to `sender` now, and if so, counts it.
    pub fn try_acquire(&mut self, host: usize, sender: usize, now: Instant) -> bool {
        let buckets = [((host, None), PER_HOST), ((host, Some(sender)), PER_SENDER)];
        let mut is_allowed = true;
        let drained = buckets.map(|(bucket, (cost, burst))| {
            let full_at = self.0.get(&bucket).map_or(now, |&at| at.max(now)).saturating_add(cost);
            is_allowed &= full_at <= now.saturating_add(cost * burst);
            (bucket, full_at)
        });
        if is_allowed {
            self.0.extend(drained);
        }
        is_allowed
    }
}
