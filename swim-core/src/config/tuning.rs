//! The values that only presets choose. Tests and the simulator change them through `internals`.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Config;

/// The part of a [`Config`] that its preset chooses. Any release may change these values.
///
/// | | `lan` | `lan_fast` | `wan` | `local` | `radio` |
/// |---|---|---|---|---|---|
/// | `probe_timeout_min` | 200ms | 200ms | 200ms | 200ms | 2s |
/// | `grace_period_max` | 15s | 15s | 30s | 15s | 120s |
/// | `indirect_probes` | 3 | 3 | 3 | 1 | 2 |
/// | `gossip_to_dead_time` | 30s | 30s | 60s | 15s | 120s |
/// | `anti_entropy` | true | true | true | true | true |
/// | `sync_delay_min` | 20ms | 20ms | 20ms | 20ms | 1s |
/// | `sync_delay_max` | 16s | 16s | 16s | 16s | 300s |
/// | `sync_timeout` | 100ms | 100ms | 100ms | 100ms | 2s |
/// | `pages_per_second_max` | 250 | 250 | 250 | 250 | 4 |
/// | `join_retry_min` | 400ms | 400ms | 400ms | 200ms | 5s |
/// | `join_retry_max` | 10s | 10s | 10s | 2s | 120s |
/// | `leave_timeout` | 5s | 5s | 10s | 2s | 30s |
/// | `sleep_margin` | 2s | 2s | 5s | 2s | 20s |
/// | `newcomers_per_second_max` | 1000 | 1000 | 1000 | 1000 | 50 |
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tuning(pub(super) TuningValues);

/// The content of a [`Tuning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TuningValues {
    /// Minimum wait for an ack once round trips are measured, unless `probe_timeout` is shorter. 1
    /// ms to 1 h. A shorter one does not detect crashes sooner, and costs several times the packets
    /// when members are slow.
    pub probe_timeout_min: Duration,
    /// Longest grace period: extra suspicion time that a member requests after a stall, and
    /// that others grant. 0 (none) to 1 h. A member requests a quarter more than its longest stall,
    /// until it stops. Its crash is detected later by as much.
    pub grace_period_max: Duration,
    /// Number of relays per stage when a direct probe fails (k in SWIM). 0 to
    /// `INDIRECT_PROBES_MAX`. Use more on lossy networks, 0 if all members share one link.
    pub indirect_probes: u8,
    /// How long a dead member still receives gossip, so that it can refute. 0 to 1 day.
    pub gossip_to_dead_time: Duration,
    /// Whether members compare their tables. Pings and acks then carry a digest of the sender's
    /// live members. Tables that keep differing are *reconciled* range by range; a table that lacks
    /// many members is *pulled* in pages. Turn it off for experiments only.
    pub anti_entropy: bool,
    /// Delay between two reconciliations, ±50 %, while each brings 8 members or more. A shorter one
    /// fills the tables of new members sooner, at more packets. 1 ms to `sync_delay_max`.
    pub sync_delay_min: Duration,
    /// Longest delay between two reconciliations. The delay doubles up to this while they bring
    /// less. Up to 1 day.
    pub sync_delay_max: Duration,
    /// Minimum wait for an answer of anti-entropy before the request is repeated; five times as
    /// long until round trips have been measured. 1 ms to 1 h.
    pub sync_timeout: Duration,
    /// Pages sent and reconciliations accepted per second, after a burst of 50. Other requests are
    /// redirected to other members. It limits the load of a seed while many nodes join. 1 to 65
    /// 535.
    pub pages_per_second_max: u16,
    /// Delay after each of the first nine attempts to join through a seed, ±50 %; then it doubles.
    /// 1 ms to `join_retry_max`.
    pub join_retry_min: Duration,
    /// Longest delay between two attempts to join. Up to 1 day. After five minutes without an
    /// answer, one delay is 200 s longer, so that a NAT forgets where it led the attempts.
    pub join_retry_max: Duration,
    /// Maximum time until a leaving node reports `LeftCluster`, and one that goes to sleep
    /// `Asleep`. 1 ms to 1 h.
    pub leave_timeout: Duration,
    /// How much later than announced a sleeping member may return before it is probed, because of
    /// clock drift and the time to wake up. 0 to 1 h.
    pub sleep_margin: Duration,
    /// New members per second from unverified packets: gossip and joins from senders that have no
    /// key and are not established members. Further ones are ignored; anti-entropy brings those
    /// that exist. With 0, a node can join through this one only with a key.
    pub newcomers_per_second_max: u16,
}

impl Config {
    /// Longest grace period: extra suspicion time that a member requests after it has paused, and
    /// that others grant. A member requests a quarter more than its longest pause, until it stops.
    /// Its crash is detected later by as much.
    pub const fn grace_period_max(&self) -> Duration {
        self.tuning.0.grace_period_max
    }

    /// Delay after each of the first nine attempts to join through a seed, ±50 %; then it doubles.
    pub const fn join_retry_min(&self) -> Duration {
        self.tuning.0.join_retry_min
    }

    /// Longest delay between two attempts to join.
    pub const fn join_retry_max(&self) -> Duration {
        self.tuning.0.join_retry_max
    }

    /// Maximum time until a leaving node reports `LeftCluster`, and one that goes to sleep
    /// `Asleep`.
    pub const fn leave_timeout(&self) -> Duration {
        self.tuning.0.leave_timeout
    }

    /// How much later than announced a sleeping member may return before it is probed, because of
    /// clock drift and the time to wake up.
    pub const fn sleep_margin(&self) -> Duration {
        self.tuning.0.sleep_margin
    }

    /// The same with other values in its [`Tuning`].
    #[cfg(feature = "internals")]
    #[doc(hidden)]
    #[must_use]
    pub fn tuned(mut self, change: impl FnOnce(&mut TuningValues)) -> Self {
        change(&mut self.tuning.0);
        self
    }

    /// The values in its [`Tuning`].
    #[cfg(feature = "internals")]
    #[doc(hidden)]
    pub const fn tuning_values(&self) -> TuningValues {
        self.tuning.0
    }
}
