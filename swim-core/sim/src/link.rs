//! Latency and loss between two nodes.

use core::time::Duration;

use swim_protocol::internals::Rng;

use super::burst::{Burst, exponential};

/// The properties of the link from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// Minimum latency.
    pub latency_min: Duration,
    /// Maximum latency. Latencies are distributed evenly, so packets are reordered if the range is
    /// wider than the time between them.
    pub latency_max: Duration,
    /// Mean of a further, exponentially distributed delay of each packet.
    pub jitter: Duration,
    /// How many of 1 000 datagrams are lost, independently.
    pub loss_permille: u16,
    /// How many of 1 000 datagrams arrive twice.
    pub duplication_permille: u16,
    /// Additional loss in bursts.
    pub burst: Option<Burst>,
}

impl Link {
    /// A network of servers: 0.5 to 2 ms, no loss.
    pub const fn lan() -> Self {
        Self {
            latency_min: Duration::from_micros(500),
            latency_max: Duration::from_millis(2),
            jitter: Duration::ZERO,
            loss_permille: 0,
            duplication_permille: 0,
            burst: None,
        }
    }

    /// A radio network with one shared frequency: 20 to 500 ms, no loss.
    pub const fn radio() -> Self {
        let (latency_min, latency_max) = (Duration::from_millis(20), Duration::from_millis(500));
        Self { latency_min, latency_max, ..Self::lan() }
    }

    /// This link with this loss.
    #[must_use]
    pub const fn losing(self, loss_permille: u16) -> Self {
        Self { loss_permille, ..self }
    }

    /// This link with loss in bursts.
    #[must_use]
    pub const fn bursting(self, burst: Burst) -> Self {
        Self { burst: Some(burst), ..self }
    }

    /// This link with up to `spread` more latency, which reorders packets.
    #[must_use]
    pub const fn reordering(self, spread: Duration) -> Self {
        Self { latency_max: self.latency_max.saturating_add(spread), ..self }
    }

    pub(super) fn latency(&self, rng: &mut Rng) -> Duration {
        let latency =
            self.latency_min + rng.up_to(self.latency_max.saturating_sub(self.latency_min));
        if self.jitter.is_zero() { latency } else { latency + exponential(self.jitter, rng) }
    }

    pub(super) const fn is_lossless(&self) -> bool {
        self.loss_permille == 0 && self.burst.is_none()
    }
}
