//! Anti-entropy: detects and repairs differences between member tables.

pub(crate) mod gossip_timer;
pub(crate) mod reconcile;
pub(crate) mod session;

use crate::address::Address;
use crate::config::ValidatedConfig;
use crate::rate_limit::RateLimiter;
use crate::storage::Storage;
use crate::time::Instant;

use gossip_timer::GossipTimer;
use reconcile::ReplyBuilder;
use session::{MAX_STEPS, SyncScheduler};

/// Burst size of the rate limit on responses to pull requests and reconciliations.
const MAX_PAGES_BURST: u16 = 50;

/// Maximum number of requests that a node answers in one member table reconciliation. This is half
/// of the limit on packets in both directions.
const MAX_RESPONDER_STEPS: u16 = MAX_STEPS as u16 / 2;

/// The state for disseminating updates, by gossip and by anti-entropy for any updates that gossip
/// misses.
pub(crate) struct DisseminationState<A: Address, S: Storage> {
    pub gossip_timer: GossipTimer,
    pub sessions: SyncScheduler<A, S::Limits>,
    pub reply: ReplyBuilder<S>,
    /// Rate-limits responses to pull requests and to the first step of each reconciliation.
    pub page_limiter: RateLimiter,
    /// Rate-limits responses to the later steps of reconciliations.
    pub step_limiter: RateLimiter,
}

impl<A: Address, S: Storage> DisseminationState<A, S> {
    /// Creates the dissemination state with no sync sessions. The first gossip tick is at
    /// `first_gossip_at`.
    pub(crate) fn new(
        config: &ValidatedConfig,
        storage: &S,
        first_gossip_at: Instant,
        now: Instant,
    ) -> Self {
        Self {
            gossip_timer: GossipTimer::new(first_gossip_at),
            sessions: SyncScheduler::new(now, config.min_sync_delay, &storage.limits()),
            reply: ReplyBuilder::new(storage),
            page_limiter: RateLimiter::new(config.max_pages_per_second, MAX_PAGES_BURST),
            step_limiter: RateLimiter::new(
                config.max_pages_per_second.saturating_mul(MAX_RESPONDER_STEPS),
                MAX_PAGES_BURST.saturating_mul(MAX_RESPONDER_STEPS),
            ),
        }
    }
}
