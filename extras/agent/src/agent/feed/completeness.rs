//! Whether the agent has the entries of the other members.
//!
//! After a start it lists only its own services. A load balancer would take that for the whole
//! list, and remove all other servers.

use std::time::Duration;

use swim_tokio::{JoinFailure, Swim};
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep, timeout};

/// Requests for lists wait so long for an agent that has just started: it usually has the entries
/// of the others by then, or is the first one of its cluster. Then they get an error.
pub const START_TIME: Duration = Duration::from_millis(2_500);
/// An agent without seeds may be the first one of its cluster. But the agent that is the seed of
/// all others has none either: after its restart, it is alone until one of them notices it, up to
/// 1.7 s later. Meanwhile it must not seem to have everything.
const NOTICE_TIME: Duration = Duration::from_secs(2);
/// The time between two looks whether that has happened.
const NOTICE_INTERVAL: Duration = Duration::from_millis(10);
/// An agent that has found no other member for this time counts as the only one. The others may
/// have failed, and its own services still work.
const SEARCH_TIME: Duration = Duration::from_secs(20);
/// The time between two looks for other members.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Completeness {
    /// The agent has what the others had when it joined.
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
        let noticed = async {
            while swim.live_count() <= 1 {
                sleep(NOTICE_INTERVAL).await;
            }
        };
        // An error if there is no other member, or none that has answered yet.
        let _ = timeout(NOTICE_TIME, noticed).await;
        if swim.entries().complete().await.is_ok() {
            // Errors if they are set already.
            let _ = self.complete.set(());
            let _ = self.catalog_ready.set(());
        }
    }

    /// Does not return.
    async fn search(&self, swim: &Swim) {
        let mut alone_since = Instant::now();
        while alone_since.elapsed() < SEARCH_TIME {
            sleep(SEARCH_INTERVAL).await;
            if swim.live_count() > 1 || is_refused(swim) {
                alone_since = Instant::now();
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
