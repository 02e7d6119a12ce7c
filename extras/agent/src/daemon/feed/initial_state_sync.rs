//! Tracks whether the agent has received the state entries of the other members.
//!
//! Right after startup, the agent knows only its own services. A load balancer would mistake that
//! list for the complete list and remove all other servers.

use std::time::Duration;

use swim_cluster::Swim;
use swim_cluster::net::JoinFailure;
use tokio::sync::SetOnce;
use tokio::time::sleep;

/// How long after startup a request for cluster-wide data, such as the service list, waits for the
/// initial sync before failing. Within this time, the agent has usually received the other members'
/// entries or found that it is the first member of its cluster.
pub const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_millis(3_500);
/// If the agent finds no synchronized member within this time, it serves the services that it
/// knows. The other members may have failed while the local services are still healthy.
const PEER_SEARCH_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval between checks for other members.
const PEER_SEARCH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct InitialSyncTracker {
    /// Set once the agent is synchronized, that is, has all state that the other members had when
    /// it joined.
    pub synchronized: SetOnce<()>,
    /// Set once the service catalog can be served: the agent is synchronized, or there appear to be
    /// no other members.
    pub catalog_ready: SetOnce<()>,
}

impl InitialSyncTracker {
    /// Follows the initial sync, and sets `synchronized` and `catalog_ready` when each becomes
    /// true. Returns once the agent is synchronized or has stopped.
    pub async fn track(&self, swim: &Swim) {
        tokio::select! {
            () = self.wait_for_sync(swim) => {}
            () = self.mark_catalog_ready_on_timeout(swim) => {}
        }
    }

    async fn wait_for_sync(&self, swim: &Swim) {
        if swim.entries().wait_synchronized().await.is_ok() {
            // Setting a flag fails only if it is already set.
            let _ = self.synchronized.set(());
            let _ = self.catalog_ready.set(());
        }
    }

    /// Marks the catalog as ready after [`PEER_SEARCH_TIMEOUT`] without a synchronized member.
    /// Never returns.
    async fn mark_catalog_ready_on_timeout(&self, swim: &Swim) {
        let mut searched = Duration::ZERO;
        while searched < PEER_SEARCH_TIMEOUT {
            sleep(PEER_SEARCH_INTERVAL).await;
            if is_rejected_by_seed(swim) {
                searched = Duration::ZERO;
            } else if swim.entries().awaits_bootstrap() {
                searched += PEER_SEARCH_INTERVAL;
            }
        }
        let _ = self.catalog_ready.set(());
        std::future::pending().await
    }
}

/// Returns `true` if a seed responds but does not admit this agent, for example because it uses a
/// different key. In that case other members exist, and this agent does not know their services.
fn is_rejected_by_seed(swim: &Swim) -> bool {
    let seeds = swim.seeds();
    let mut errors = seeds.iter().filter_map(|seed| seed.last_error.as_ref());
    errors.any(|error| {
        matches!(
            error,
            JoinFailure::Rejected(_)
                | JoinFailure::UnknownKey(_)
                | JoinFailure::PacketsRejected(_)
                | JoinFailure::AddressUnreachable { .. }
        )
    })
}
