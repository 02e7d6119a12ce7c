//! When a seed is contacted.
//!
//! All members usually have the same seeds. When a timer expires, a member therefore makes its
//! attempt only with a probability that keeps the rate of the whole cluster constant. Unlike a
//! longer interval, this follows the cluster size immediately.
//!
//! Rule in `PROTOCOL.md`: **Seed policy**.

use crate::address::Address;
use crate::config::{RECONNECT_INTERVAL_PER_MEMBER, ValidatedConfig};
use crate::member::NodeId;
use crate::node::{Core, Reconnect};
use crate::storage::Storage;
use crate::time::{CompactDuration, Instant};

/// Number of join retries at the minimum delay before the backoff starts. If a thousand nodes join
/// at once and a third of all packets are lost, the unluckiest node needs about this many retries.
/// No member table is complete until that node has joined.
const FAST_RETRIES: u8 = 8;

/// The mean time between two attempts of a whole cluster to reach a seed that it is missing.
pub(super) const CLUSTER_RETRY_INTERVAL: CompactDuration = RECONNECT_INTERVAL_PER_MEMBER;

/// The mean time between two revisits of a seed by a whole cluster.
const CLUSTER_REVISIT_INTERVAL: CompactDuration = CompactDuration::from_millis(2_500);

/// The cluster interval at which a node skips no attempt.
const NO_CLUSTER_LIMIT: CompactDuration = CompactDuration::ZERO;

/// The parts of a node that the seed policy depends on.
pub(crate) struct SeedContext<'n, A: Address, S: Storage> {
    pub core: &'n mut Core<A, S>,
    /// By how much a congestion backoff divides the rate of retries in the cluster.
    pub congestion_multiplier: u32,
    /// Whether the node has no peer, or has lost one that did not leave.
    #[cfg(feature = "alloc")]
    pub misses_members: bool,
}

impl<'n, A: Address, S: Storage> SeedContext<'n, A, S> {
    #[cfg_attr(not(feature = "alloc"), expect(unused_variables, reason = "only names need it"))]
    pub(crate) fn new(
        core: &'n mut Core<A, S>,
        lost: &Reconnect<A, S>,
        congestion_multiplier: u32,
    ) -> Self {
        Self {
            #[cfg(feature = "alloc")]
            misses_members: core.lacks_peer()
                || lost.lost_and_saved_peers().any(|it| !it.has_departed),
            core,
            congestion_multiplier,
        }
    }
}

/// Decides when a seed is contacted.
#[derive(Debug)]
pub(super) struct Schedule {
    pub state: SeedState,
    pub deadline: Instant,
    /// How often the timer has expired in this state.
    timeouts: u8,
    /// Whether a request has reached a member in this state.
    has_reached_member: bool,
}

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

/// The purpose of a join request. Both kinds are the same on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// The local node needs to be admitted through the seed.
    Join,
    /// The seed has admitted the local node, but may also lead to a separate cluster.
    Revisit,
}

impl Schedule {
    pub(super) const fn new(state: SeedState, deadline: Instant) -> Self {
        Self { state, deadline, timeouts: 0, has_reached_member: false }
    }

    /// Restarts the expired timer, and returns whether to make an attempt now.
    pub(super) fn poll_attempt<A: Address, S: Storage>(
        &mut self,
        context: &mut SeedContext<'_, A, S>,
    ) -> bool {
        let live = self.state.member().filter(|&id| context.core.table.is_live(id));
        if let Some(id) = live {
            // A lost member may have returned by itself.
            self.state = SeedState::Admitted(id);
        }
        let (interval, cluster_interval) = self.intervals(live.is_some(), context);
        if interval.is_zero() {
            // Reconnecting is disabled.
            self.deadline = Instant::MAX;
            return false;
        }
        self.timeouts = self.timeouts.saturating_add(1);
        let delay = context.core.rng.jittered(interval);
        self.deadline = context.core.after(delay);
        // The probability is `interval / (cluster_interval * members)`.
        let rank = context.core.rng.below(context.core.table.live_count()) as u32;
        cluster_interval.saturating_mul(rank) < interval
    }

    /// Returns the mean time between two attempts by this node, and by the whole cluster.
    fn intervals<A: Address, S: Storage>(
        &self,
        is_member_live: bool,
        context: &SeedContext<'_, A, S>,
    ) -> (CompactDuration, CompactDuration) {
        let config = &context.core.config;
        let retry =
            backoff(self.timeouts.saturating_sub(FAST_RETRIES), config).min(config.max_join_retry);
        let early_revisit = backoff(self.timeouts, config);
        let interval = match self.state {
            // The application is waiting for the result, and may be the only one with this seed.
            SeedState::New if self.timeouts < FAST_RETRIES => return (retry, NO_CLUSTER_LIMIT),
            SeedState::New => retry,
            SeedState::Lost(_) if context.core.is_alone() => retry.min(config.lost_seed_retry),
            // With a partial view, the node cannot tell how many members share the work.
            SeedState::Lost(_) if context.core.has_partial_view() => config.reconnect_interval,
            SeedState::Lost(_) => config.lost_seed_retry,
            // The member is not in the table, so its death would go unnoticed.
            SeedState::Admitted(_) if !is_member_live => config.reconnect_interval,
            // Groups that start at the same time are the most likely to have missed each other.
            SeedState::Admitted(_) if early_revisit < config.reconnect_interval => early_revisit,
            SeedState::Admitted(_) => return (config.reconnect_interval, CLUSTER_REVISIT_INTERVAL),
        };
        (interval, CLUSTER_RETRY_INTERVAL.saturating_mul(context.congestion_multiplier))
    }

    /// Restarts the backoff, because an address check takes several requests. This happens only
    /// once, so that a node that stays unreachable still backs off.
    pub(super) fn record_progress(&mut self, retry_at: Instant) {
        if !self.has_reached_member && self.request_kind() == RequestKind::Join {
            self.has_reached_member = true;
            self.timeouts = 0;
            self.deadline = self.deadline.min(retry_at);
        }
    }

    /// Records an admission. After a join, the first revisit is due at `revisit_at`.
    pub(super) fn record_admission(&mut self, by: NodeId, revisit_at: Instant) {
        match self.request_kind() {
            RequestKind::Join => *self = Self::new(SeedState::Admitted(by), revisit_at),
            RequestKind::Revisit => self.state = SeedState::Admitted(by),
        }
    }

    pub(super) const fn request_kind(&self) -> RequestKind {
        match self.state {
            SeedState::New | SeedState::Lost(_) => RequestKind::Join,
            SeedState::Admitted(_) => RequestKind::Revisit,
        }
    }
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

fn backoff(doublings: u8, config: &ValidatedConfig) -> CompactDuration {
    config.min_join_retry.saturating_mul(1_u32.checked_shl(doublings.into()).unwrap_or(u32::MAX))
}
