//! Measures the RTTs to the instances of services that clients look up.
//!
//! A lookup only notes the members, and responds with what is known. One task pings those that have
//! no RTT, within the limits of `Swim::nearest`, so that later responses are in the right order.

use std::collections::BTreeSet;
use std::mem;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swim_cluster::Cluster;
use swim_tokio::NodeId;
use tokio::sync::Notify;

use super::lock;

/// The pause between two batches, each of which may copy the member table.
const BATCH_INTERVAL: Duration = Duration::from_millis(500);
/// `Swim::nearest` measures 64 members per call, and 256 in ten seconds.
const CHUNK_LEN: usize = 64;
const CHUNK_INTERVAL: Duration = Duration::from_millis(2_500);

/// The members that were looked up since the last batch. Each is listed once, so the size of the
/// cluster bounds the set.
#[derive(Default)]
pub struct RttRequests {
    members: Mutex<BTreeSet<NodeId>>,
    added: Notify,
}

impl RttRequests {
    /// Spawns the task that serves the requests.
    pub fn start(swim: Cluster) -> Arc<Self> {
        let requests = Arc::new(Self::default());
        tokio::spawn(Arc::clone(&requests).serve(swim));
        requests
    }

    /// Asks for the RTTs to `members`, without waiting for them.
    pub fn add(&self, members: impl Iterator<Item = NodeId>) {
        lock(&self.members).extend(members);
        self.added.notify_one();
    }

    async fn serve(self: Arc<Self>, swim: Cluster) {
        loop {
            self.added.notified().await;
            let mut batch = mem::take(&mut *lock(&self.members));
            batch.remove(&swim.id());
            batch.retain(|&id| swim.member(id).is_some_and(|member| member.rtt.is_none()));
            for chunk in Vec::from_iter(batch).chunks(CHUNK_LEN) {
                let Ok(_) = swim.nearest(1, |it| chunk.contains(&it.id)).await else { return };
                if chunk.len() == CHUNK_LEN {
                    tokio::time::sleep(CHUNK_INTERVAL).await;
                }
            }
            tokio::time::sleep(BATCH_INTERVAL).await;
        }
    }
}
