//! Collects the network coordinates of all members when a client needs them, and caches them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::coordinates::Coordinate;
use swim_tokio::NodeId;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::unix_time::now_unix_ms;

/// The minimum time between two collections.
const TTL: Duration = Duration::from_secs(10);

/// The latest collection. Clones share it.
#[derive(Clone)]
pub struct CoordinateCache {
    swim: Cluster,
    /// Locked during a collection, so that concurrent clients share its result.
    latest: Arc<Mutex<Option<Arc<Coordinates>>>>,
}

/// The result of one collection.
#[derive(Debug)]
pub struct Coordinates {
    by_member: BTreeMap<NodeId, Coordinate>,
    pub collected_unix_ms: u64,
    pub expires_at: Instant,
}

impl CoordinateCache {
    pub fn new(swim: Cluster) -> Self {
        Self { swim, latest: Arc::default() }
    }

    /// Returns the coordinates, after collecting them if they have expired. Returns `None` if the
    /// agent is shutting down.
    pub async fn get(&self) -> Option<Arc<Coordinates>> {
        let mut latest = Arc::clone(&self.latest).lock_owned().await;
        if latest.as_ref().is_some_and(|it| Instant::now() < it.expires_at) {
            return latest.clone();
        }
        let swim = self.swim.clone();
        // The task outlives a client that disconnects, which could otherwise bypass the TTL.
        let collection = tokio::spawn(async move {
            let members: Vec<_> = swim.members().iter().map(|it| it.id).collect();
            let by_member = swim.coordinates(members).await.ok()?;
            *latest = Some(Arc::new(Coordinates {
                by_member,
                collected_unix_ms: now_unix_ms(),
                expires_at: Instant::now() + TTL,
            }));
            latest.clone()
        });
        collection.await.ok()?
    }
}

impl Coordinates {
    pub fn get(&self, member: NodeId) -> Option<&Coordinate> {
        self.by_member.get(&member)
    }

    /// Estimates the RTT between two members. Returns `None` if that needs a missing coordinate.
    pub fn rtt(&self, from: NodeId, to: NodeId) -> Option<Duration> {
        if from == to {
            return Some(Duration::ZERO);
        }
        Some(self.get(from)?.rtt_to(self.get(to)?))
    }
}
