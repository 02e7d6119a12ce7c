//! Whether the agent has the entries of the other members.
//!
//! After a start it lists only its own services. A load balancer would take that for the whole
//! list, and remove all other servers.

use std::time::Duration;

use swim_tokio::{JoinFailure, Swim};
use tokio::sync::SetOnce;
use tokio::time::sleep;

/// Requests for lists wait so long for an agent that has just started: it usually has the entries
/// of the others by then, or is the first one of its cluster. Then they get an error.
pub const START_TIME: Duration = Duration::from_millis(3_500);
/// An agent that has found no synchronised member for this time lists the services that it has. The
/// others may have failed, and its own services are still healthy.
const SEARCH_TIME: Duration = Duration::from_secs(20);
/// The time between two looks for other members.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Completeness {
    /// The agent is synchronised: it has what the others had when it joined.
    pub complete: SetOnce<()>,
    /// Lists of what all members offer are right: the same, or there seem to be no others.
    pub catalog_ready: SetOnce<()>,
}

impl Completeness {
    /// Sets both when it is time. Returns when it is complete, or when the agent has ended.
    pub async fn follow(&self, swim: &Swim) {
        tokio::select! {
            () = self.load(swim) => {}
            () = self.search(swim) => {}
        }
    }

    async fn load(&self, swim: &Swim) {
        if swim.entries().complete().await.is_ok() {
            // Errors if they are set already.
            let _ = self.complete.set(());
            let _ = self.catalog_ready.set(());
        }
    }

    /// Does not return.
    async fn search(&self, swim: &Swim) {
        let mut searched = Duration::ZERO;
        while searched < SEARCH_TIME {
            sleep(SEARCH_INTERVAL).await;
            if is_refused(swim) {
                searched = Duration::ZERO;
            } else if swim.entries().awaits_bootstrap() {
                searched += SEARCH_INTERVAL;
            }
        }
        let _ = self.catalog_ready.set(());
        std::future::pending().await
    }
}

/// Whether a seed answers, but does not admit this agent: such as one with another key. Then there
/// are others, and this agent does not know what they offer.
fn is_refused(swim: &Swim) -> bool {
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
