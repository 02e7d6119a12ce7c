//! Anti-entropy: finds differences between member tables and removes them.

mod gossip_timer;
pub(crate) mod reconcile;
pub(crate) mod session;

use crate::address::Address;
use crate::config::Settings;
use crate::rate_limit::Quota;
use crate::storage::Storage;
use crate::time::Instant;

use gossip_timer::GossipTimer;
use reconcile::ReplyBuilder;
use session::{STEPS_MAX, SyncSessions};

/// Burst size of the rate limits for answered pages and reconciliation steps.
const PAGES_BURST_MAX: u16 = 50;

/// Maximum number of steps that this node answers in one reconciliation: every second one.
const STEPS_PER_PAGE: u16 = STEPS_MAX as u16 / 2;

/// Distribution of updates: by gossip, and by anti-entropy for what gossip misses.
pub(crate) struct Dissemination<A: Address, S: Storage> {
    pub gossip_timer: GossipTimer,
    pub sessions: SyncSessions<A, S::Bounds>,
    pub reply: ReplyBuilder<S>,
    /// Limits the answers to pulls and to first steps of reconciliations.
    pub pages: Quota,
    /// Limits the answers to later steps.
    pub steps: Quota,
}

impl<A: Address, S: Storage> Dissemination<A, S> {
    /// Without sessions. The first gossip tick is at `first_gossip_at`.
    pub(crate) fn new(
        config: &Settings,
        storage: &S,
        first_gossip_at: Instant,
        now: Instant,
    ) -> Self {
        Self {
            gossip_timer: GossipTimer::new(first_gossip_at),
            sessions: SyncSessions::new(now, config.sync_delay_min, &storage.bounds()),
            reply: ReplyBuilder::new(storage),
            pages: Quota::new(config.pages_per_second_max, PAGES_BURST_MAX),
            steps: Quota::new(
                config.pages_per_second_max.saturating_mul(STEPS_PER_PAGE),
                PAGES_BURST_MAX.saturating_mul(STEPS_PER_PAGE),
            ),
        }
    }
}
