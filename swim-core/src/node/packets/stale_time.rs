//! Holds back the packets of layers while peers would reject them as replays.
//!
//! A node without a wall clock counts slowly, so its time is outside the replay window after a long
//! sleep. The node repeats its own packets once a key hint has corrected that, but a layer may not.

use core::time::Duration;

use crate::config::ValidatedConfig;
use crate::crypto::CryptoState;
use crate::time::Instant;

/// A sleep after which the time is still recent, even if the timer is 10% slow.
const MAX_SHORT_SLEEP: Duration = Duration::from_secs(480);
/// How many probe timeouts the layers wait for any packet.
const MAX_WAIT_TIMEOUTS: u32 = 4;

/// Whether a sleep has made this node's time stale.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StaleTime {
    No,
    AfterThisSleep,
    LayersWaitUntil(Instant),
}

impl StaleTime {
    /// Returns the time before which the layers are not polled for packets.
    pub(crate) fn layers_wait_until(self) -> Instant {
        match self {
            Self::LayersWaitUntil(until) if cfg!(feature = "crypto") => until,
            _ => Instant::ZERO,
        }
    }

    pub(crate) fn start_sleep<A>(&mut self, sleep: Duration, crypto: &CryptoState<A>) {
        if sleep > MAX_SHORT_SLEEP && crypto.packets.sends_without_wall_clock() {
            *self = Self::AfterThisSleep;
        }
    }

    pub(crate) fn end_sleep(&mut self, config: &ValidatedConfig, now: Instant) {
        if let Self::AfterThisSleep = self {
            let wait = config.probe_timeout.saturating_mul(MAX_WAIT_TIMEOUTS);
            *self = Self::LayersWaitUntil(now.saturating_add(wait));
        }
    }

    /// Call this for each decrypted packet, which has told this node the time.
    pub(crate) fn record_shared_time(&mut self) {
        if let Self::LayersWaitUntil(_) = self {
            *self = Self::No;
        }
    }
}
