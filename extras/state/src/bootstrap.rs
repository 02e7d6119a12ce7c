//! The rule for when a node may bootstrap a new cluster instead of waiting for a synchronized
//! member.
//!
//! A node can only synchronize from a member that is already synchronized. Otherwise, members that
//! restart together would convince each other that the cluster has no data. The first node
//! therefore has to conclude, using the rule in this module, that there is no synchronized member
//! to wait for.

use alloc::collections::BTreeSet;
use core::time::Duration;
use swim_messages::Members;

use swim_protocol::unstable::SeedCount;
use swim_protocol::{Instant, NodeId};

/// How long a node without seeds waits to be contacted before it bootstraps a cluster. The node may
/// itself be the seed of a running cluster, whose members have yet to notice its restart.
pub const BOOTSTRAP_DELAY: Duration = Duration::from_secs(3);
/// How long a node that has reached a majority of its seeds, or of its saved members, waits for the
/// rest before it bootstraps. They may be synchronized but temporarily suspended.
const MAJORITY_DELAY: Duration = Duration::from_secs(20);
/// How long a node that has reached all of its seeds waits before it bootstraps, counted from when
/// it reached a majority. The seeds may have just restarted, and the members of a running cluster
/// retry a lost seed at least this often, except during a congestion backoff.
const RESTARTED_SEED_DELAY: Duration = Duration::from_millis(600);
/// How long a node waits for the member list if it knows no other member that runs the state layer.
/// The list arrives after the seed's response.
const MEMBER_LIST_DELAY: Duration = Duration::from_secs(1);

/// The synchronization status of all other live members that run the state layer, not only the
/// seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterSyncStatus {
    None,
    Unsynchronized,
    MaybeSynchronized,
}

/// The timers that determine when a node may bootstrap a cluster.
#[derive(Debug)]
pub(crate) struct BootstrapTimer {
    started_at: Instant,
    /// The time since which a majority of the seeds has been reachable without interruption.
    majority_since: Option<Instant>,
    /// The other members of the node's previous run.
    pub saved_members: BTreeSet<NodeId>,
    /// Like `majority_since`, but for the saved members and the node itself.
    saved_majority_since: Option<Instant>,
}

impl BootstrapTimer {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            started_at: now,
            majority_since: None,
            saved_members: BTreeSet::new(),
            saved_majority_since: None,
        }
    }

    /// Starts all timers again.
    pub(crate) fn restart(&mut self, now: Instant) {
        *self = Self { saved_members: core::mem::take(&mut self.saved_members), ..Self::new(now) };
    }

    pub(crate) fn is_due(
        &mut self,
        seeds: SeedCount,
        peers: ClusterSyncStatus,
        seedless_delay: Duration,
        now: Instant,
    ) -> bool {
        let present = seeds.joined.saturating_add(seeds.includes_self.into());
        // An unknown peer status does not reset the timer, because the status is briefly unknown
        // after each membership change. If a peer really is synchronized, this node synchronizes
        // from that peer and stops waiting anyway.
        if seeds.joined == 0 || present <= seeds.missing {
            self.majority_since = None;
        } else {
            self.majority_since.get_or_insert(now);
        }
        let delay = match (peers, seeds.joined, seeds.missing) {
            (ClusterSyncStatus::MaybeSynchronized, ..) => return false,
            (_, 0, 0) => return now.saturating_duration_since(self.started_at) >= seedless_delay,
            (ClusterSyncStatus::Unsynchronized, _, 0) => RESTARTED_SEED_DELAY,
            (ClusterSyncStatus::None, _, 0) => MEMBER_LIST_DELAY,
            _ => MAJORITY_DELAY,
        };
        self.majority_since.is_some_and(|since| now.saturating_duration_since(since) >= delay)
    }

    /// Returns whether most members of the previous run have been back for [`MAJORITY_DELAY`].
    pub(crate) fn update_saved_majority(&mut self, members: &dyn Members, now: Instant) -> bool {
        let is_back = |id: &&NodeId| members.peer(**id).is_some_and(|peer| peer.is_live);
        let back = self.saved_members.iter().filter(is_back).count();
        // The node itself breaks a tie.
        if back == 0 || back < self.saved_members.len().saturating_sub(back) {
            self.saved_majority_since = None;
            return false;
        }
        now.saturating_duration_since(*self.saved_majority_since.get_or_insert(now))
            >= MAJORITY_DELAY
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of seconds after which a node bootstraps if all its peers are
    /// unsynchronized.
    fn bootstraps_after(joined: usize, missing: usize, includes_self: bool) -> Option<u64> {
        let seeds = SeedCount { joined, missing, includes_self };
        let mut bootstrap = BootstrapTimer::new(Instant::ZERO);
        (0..1_000).find(|at| {
            bootstrap.is_due(
                seeds,
                ClusterSyncStatus::Unsynchronized,
                BOOTSTRAP_DELAY,
                Instant::from_secs(*at),
            )
        })
    }

    #[test]
    fn all_seeds_bootstrap_soon_a_majority_after_20_s_and_a_minority_never() {
        assert_eq!(bootstraps_after(2, 0, true), Some(1));
        assert_eq!(bootstraps_after(2, 0, false), Some(1));
        assert_eq!(bootstraps_after(2, 1, false), Some(20));
        assert_eq!(bootstraps_after(1, 1, true), Some(20));
        assert_eq!(bootstraps_after(1, 1, false), None);
        assert_eq!(bootstraps_after(0, 1, true), None);
        assert_eq!(bootstraps_after(0, 2, false), None);
    }

    #[test]
    fn a_member_without_other_seeds_waits_to_be_contacted() {
        assert_eq!(bootstraps_after(0, 0, false), Some(3));
        assert_eq!(bootstraps_after(0, 0, true), Some(3));
    }

    #[test]
    fn a_peer_that_may_be_synchronized_prevents_a_bootstrap() {
        let seeds = SeedCount { joined: 2, missing: 0, includes_self: true };
        let mut bootstrap = BootstrapTimer::new(Instant::ZERO);
        assert!(!bootstrap.is_due(
            seeds,
            ClusterSyncStatus::MaybeSynchronized,
            BOOTSTRAP_DELAY,
            Instant::from_secs(1_000)
        ));
    }
}
