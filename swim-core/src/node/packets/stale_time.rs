//! Holds back the packets of layers while peers would reject them as replays.
//!
//! A node without a wall clock counts slowly, so its time is outside the replay window after a long
//! sleep. The node repeats its own packets once a key hint has corrected that, but a layer may not.

use core::time::Duration;

use crate::address::Address;
use crate::node::Node;
use crate::storage::Storage;
use crate::time::Instant;

/// A sleep after which the time is still recent, even if the timer is 10% slow.
const MAX_SHORT_SLEEP: Duration = Duration::from_secs(480);
/// How many probe timeouts the layers wait for any packet.
const MAX_WAIT_TIMEOUTS: u32 = 4;

/// Whether a sleep has made this node's time stale.
#[derive(Clone, Copy, Debug)]
pub(in crate::node) enum StaleTime {
    No,
    AfterThisSleep,
    LayersWaitUntil(Instant),
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Returns the time before which the layers are not polled for packets.
    pub(crate) fn layers_wait_until(&self) -> Instant {
        match self.stale_time {
            StaleTime::LayersWaitUntil(until) if cfg!(feature = "crypto") => until,
            _ => Instant::ZERO,
        }
    }

    pub(in crate::node) fn expect_stale_time(&mut self, sleep: Duration) {
        if sleep > MAX_SHORT_SLEEP && self.core.crypto.packets.sends_without_wall_clock() {
            self.stale_time = StaleTime::AfterThisSleep;
        }
    }

    /// Call this at the end of a sleep.
    pub(in crate::node) fn wait_for_shared_time(&mut self) {
        if let StaleTime::AfterThisSleep = self.stale_time {
            let wait = self.core.config.probe_timeout.saturating_mul(MAX_WAIT_TIMEOUTS);
            self.stale_time = StaleTime::LayersWaitUntil(self.core.now.saturating_add(wait));
        }
    }

    /// Call this for each decrypted packet, which has told this node the time.
    pub(in crate::node) fn record_shared_time(&mut self) {
        if let StaleTime::LayersWaitUntil(_) = self.stale_time {
            self.stale_time = StaleTime::No;
        }
    }
}
