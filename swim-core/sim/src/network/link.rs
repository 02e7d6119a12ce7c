//! The latency and packet loss of a link between two nodes.

use core::time::Duration;

use swim_protocol::internals::Rng;

use super::burst_loss::{BurstLoss, sample_exponential};

/// The properties of a one-way link between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// Minimum latency.
    pub min_latency: Duration,
    /// Maximum latency. Latencies are uniformly distributed, so packets are reordered if the range
    /// is wider than the interval between packets.
    pub max_latency: Duration,
    /// The mean of an additional, exponentially distributed delay for each packet.
    pub jitter: Duration,
    /// The probability that a datagram is lost, in permille. Losses are independent of each other.
    pub loss_permille: u16,
    /// The probability that a datagram is delivered twice, in permille.
    pub duplication_permille: u16,
    /// Additional bursty loss, if any.
    #[doc(hidden)]
    pub burst: Option<BurstLoss>,
}

impl Link {
    /// Returns a data center link, with 0.5 to 2 ms of latency and no loss.
    pub const fn lan() -> Self {
        Self {
            min_latency: Duration::from_micros(500),
            max_latency: Duration::from_millis(2),
            jitter: Duration::ZERO,
            loss_permille: 0,
            duplication_permille: 0,
            burst: None,
        }
    }

    /// Returns a link on a shared radio channel, with 20 to 500 ms of latency and no loss.
    pub const fn radio() -> Self {
        let (min_latency, max_latency) = (Duration::from_millis(20), Duration::from_millis(500));
        Self { min_latency, max_latency, ..Self::lan() }
    }

    /// Returns this link with the given loss rate, in permille.
    #[must_use]
    pub const fn with_loss(self, loss_permille: u16) -> Self {
        Self { loss_permille, ..self }
    }

    /// Returns this link with the given bursty loss.
    #[must_use]
    #[doc(hidden)]
    pub const fn with_burst_loss(self, burst: BurstLoss) -> Self {
        Self { burst: Some(burst), ..self }
    }

    /// Returns this link with up to `spread` of additional latency, which reorders packets.
    #[must_use]
    pub const fn with_reordering(self, spread: Duration) -> Self {
        Self { max_latency: self.max_latency.saturating_add(spread), ..self }
    }

    pub(crate) fn sample_latency(&self, rng: &mut Rng) -> Duration {
        let latency = self.min_latency
            + rng.duration_below(self.max_latency.saturating_sub(self.min_latency));
        if self.jitter.is_zero() { latency } else { latency + sample_exponential(self.jitter, rng) }
    }

    pub(crate) const fn is_lossless(&self) -> bool {
        self.loss_permille == 0 && self.burst.is_none()
    }
}
