//! Collects the network coordinates of all members when a client needs them, and caches them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::coordinates::Coordinate;
use swim_tokio::NodeId;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout};

use super::lock;
use crate::unix_time::now_unix_ms;

/// The minimum time between two collections.
const TTL: Duration = Duration::from_secs(10);
/// How long a client waits for a collection, which one silent member delays by seconds.
const MAX_REFRESH_WAIT: Duration = Duration::from_millis(500);

/// The latest collection. Clones share it.
#[derive(Clone)]
pub struct CoordinateCache {
    swim: Cluster,
    /// Locked during a collection, so that concurrent clients share its result.
    collecting: Arc<tokio::sync::Mutex<()>>,
    latest: Arc<Mutex<Option<Arc<Coordinates>>>>,
}

/// The result of one collection.
#[derive(Debug)]
pub struct Coordinates {
    by_member: BTreeMap<NodeId, Entry>,
    pub collected_unix_ms: u64,
    pub expires_at: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    coordinate: Coordinate,
    generation: u16,
}

impl CoordinateCache {
    pub fn new(swim: Cluster) -> Self {
        Self { swim, collecting: Arc::default(), latest: Arc::default() }
    }

    /// Returns the coordinates, after collecting them if they have expired. If that is slow,
    /// returns the expired ones. Returns `None` if the agent stops before it has any.
    pub async fn get(&self) -> Option<Arc<Coordinates>> {
        let Some(previous) = self.latest() else { return self.refresh().await };
        timeout(MAX_REFRESH_WAIT, self.refresh()).await.unwrap_or(Some(previous))
    }

    async fn refresh(&self) -> Option<Arc<Coordinates>> {
        let collecting = Arc::clone(&self.collecting).lock_owned().await;
        if self.latest().is_none_or(|it| it.expires_at <= Instant::now()) {
            // The task outlives a client that disconnects, which could otherwise bypass the TTL.
            tokio::spawn(self.clone().collect(collecting)).await.ok()?;
        }
        self.latest()
    }

    async fn collect(self, _collecting: OwnedMutexGuard<()>) {
        let members = self.swim.members();
        let ids: Vec<_> = members.iter().map(|it| it.id).collect();
        let Ok(responses) = self.swim.coordinates(ids).await else { return };
        let previous = self.latest();
        let mut by_member = BTreeMap::new();
        for member in members.iter().filter(|it| it.status.is_live()) {
            if let Some(&coordinate) = responses.get(&member.id) {
                by_member.insert(member.id, Entry { coordinate, generation: member.generation });
            } else if let Some(known) =
                previous.as_ref().and_then(|it| it.by_member.get(&member.id))
                && known.generation == member.generation
            {
                // A process that is only paused has not moved.
                by_member.insert(member.id, *known);
            }
        }
        *lock(&self.latest) = Some(Arc::new(Coordinates {
            by_member,
            collected_unix_ms: now_unix_ms(),
            expires_at: Instant::now() + TTL,
        }));
    }

    fn latest(&self) -> Option<Arc<Coordinates>> {
        lock(&self.latest).clone()
    }
}

impl Coordinates {
    pub fn get(&self, member: NodeId) -> Option<&Coordinate> {
        self.by_member.get(&member).map(|entry| &entry.coordinate)
    }

    /// Estimates the RTT between two members. Returns `None` if that needs a missing coordinate.
    pub fn rtt(&self, from: NodeId, to: NodeId) -> Option<Duration> {
        if from == to {
            return Some(Duration::ZERO);
        }
        Some(self.get(from)?.rtt_to(self.get(to)?))
    }
}
