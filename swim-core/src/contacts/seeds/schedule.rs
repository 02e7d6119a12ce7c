//! The timer of one seed.
//!
//! All members usually have the same seeds. When a timer expires, the member therefore makes its
//! attempt only with a probability that keeps the rate of the whole cluster constant. Unlike a
//! longer interval, this follows the cluster size immediately.

use crate::address::Address;
use crate::config::{RECONNECT_INTERVAL_PER_MEMBER, ValidatedConfig};
use crate::member::NodeId;
use crate::storage::Storage;
use crate::time::{Duration, Instant};

use super::{RequestKind, SeedContext};

/// Number of join retries at the minimum delay before the backoff starts. If a thousand nodes join
/// at once and a third of all packets are lost, the unluckiest node needs about this many retries.
/// No member table is complete until that node has joined.
const FAST_RETRIES: u8 = 8;

/// The mean time between two attempts of a whole cluster to reach a seed that it is missing.
pub(super) const CLUSTER_RETRY_INTERVAL: Duration = RECONNECT_INTERVAL_PER_MEMBER;

/// The mean time between two revisits of a seed by a whole cluster.
const CLUSTER_REVISIT_INTERVAL: Duration = Duration::from_millis(2_500);

const NO_CLUSTER_LIMIT: Duration = Duration::ZERO;

/// How far joining through a seed has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SeedState {
    /// The seed has not admitted the local node yet.
    New,
    /// This member has admitted the local node.
    Admitted(NodeId),
    /// This member had admitted the local node, but has since died or left.
    Lost(NodeId),
}

/// Decides when a seed is contacted.
#[derive(Debug)]
pub(super) struct Schedule {
    state: SeedState,
    deadline: Instant,
    /// How often the timer has expired in this state.
    timeouts: u8,
}

impl SeedState {
    /// Returns the member that last admitted the local node.
    pub(super) const fn member(self) -> Option<NodeId> {
        match self {
            Self::New => None,
            Self::Admitted(id) | Self::Lost(id) => Some(id),
        }
    }
}

impl Schedule {
    pub(super) const fn new(state: SeedState, deadline: Instant) -> Self {
        Self { state, deadline, timeouts: 0 }
    }

    pub(super) const fn state(&self) -> SeedState {
        self.state
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.deadline
    }

    pub(super) const fn request_kind(&self) -> RequestKind {
        match self.state {
            SeedState::New | SeedState::Lost(_) => RequestKind::Join,
            SeedState::Admitted(_) => RequestKind::Revisit,
        }
    }

    pub(super) const fn stop(&mut self) {
        self.deadline = Instant::MAX;
    }

    /// Records an admission. After a join, the first revisit is due at `revisit_at`.
    pub(super) fn record_admission(&mut self, by: NodeId, revisit_at: Instant) {
        match self.request_kind() {
            RequestKind::Join => *self = Self::new(SeedState::Admitted(by), revisit_at),
            RequestKind::Revisit => self.state = SeedState::Admitted(by),
        }
    }

    /// Restarts the expired timer, and returns whether to make an attempt now.
    pub(super) fn advance<A: Address, S: Storage>(
        &mut self,
        context: &mut SeedContext<'_, A, S>,
    ) -> bool {
        let live = self.state.member().filter(|&id| context.table.is_live(id));
        if let Some(id) = live {
            // A lost member may have returned by itself.
            self.state = SeedState::Admitted(id);
        }
        let (interval, cluster_interval) = self.intervals(live.is_some(), context);
        if interval.is_zero() {
            // Reconnecting is disabled.
            self.stop();
            return false;
        }
        self.timeouts = self.timeouts.saturating_add(1);
        self.deadline = context.now.saturating_add(context.rng.jittered(interval));
        // The probability is `interval / (cluster_interval * members)`.
        let rank = context.rng.below(context.table.live_count()) as u32;
        cluster_interval.saturating_mul(rank) < interval
    }

    /// Returns the mean time between two attempts by this node, and by the whole cluster.
    fn intervals<A: Address, S: Storage>(
        &self,
        is_member_live: bool,
        context: &SeedContext<'_, A, S>,
    ) -> (Duration, Duration) {
        let config = context.config;
        let retry =
            backoff(self.timeouts.saturating_sub(FAST_RETRIES), config).min(config.max_join_retry);
        let early_revisit = backoff(self.timeouts, config);
        let interval = match self.state {
            // The application is waiting for the result, and may be the only one with this seed.
            SeedState::New if self.timeouts < FAST_RETRIES => return (retry, NO_CLUSTER_LIMIT),
            SeedState::New => retry,
            SeedState::Lost(_) if context.table.live_count() == 1 => {
                retry.min(config.lost_seed_retry)
            }
            // With a partial view, the node cannot tell how many members share the work.
            SeedState::Lost(_) if context.has_partial_view => config.reconnect_interval,
            SeedState::Lost(_) => config.lost_seed_retry,
            // The member is not in the table, so its death would go unnoticed.
            SeedState::Admitted(_) if !is_member_live => config.reconnect_interval,
            // Groups that start at the same time are the most likely to have missed each other.
            SeedState::Admitted(_) if early_revisit < config.reconnect_interval => early_revisit,
            SeedState::Admitted(_) => return (config.reconnect_interval, CLUSTER_REVISIT_INTERVAL),
        };
        (interval, CLUSTER_RETRY_INTERVAL)
    }
}

fn backoff(doublings: u8, config: &ValidatedConfig) -> Duration {
    config.min_join_retry.saturating_mul(1_u32.checked_shl(doublings.into()).unwrap_or(u32::MAX))
}
