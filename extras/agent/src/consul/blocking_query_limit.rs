//! Limits the number of clients that can be blocked in a query at once.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use tokio::time::sleep;

use crate::daemon::lock;

/// Counts the blocked queries that returned early because a newer query needed their slot.
pub static QUERIES_DISPLACED: AtomicU64 = AtomicU64::new(0);

/// How long to delay the response to a blocking query that was displaced (ended early to make space
/// for a newer one). The delay is skipped if too many responses are already delayed. Without the
/// delay, each displaced client would retry at once and displace the next one.
const DISPLACED_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of connections reserved for writes. Writes come in bursts, because a machine
/// registers all of its services when it boots.
const MAX_WRITE_CONNECTIONS: usize = 1_024;
/// Maximum number of connections reserved for non-blocking requests and for clients that have not
/// sent their request yet.
const MAX_SPARE_CONNECTIONS: usize = 256;

/// How the API's connection limit is divided among the kinds of requests.
pub struct ConnectionBudget {
    pub writes: usize,
    /// The number of connections for everything other than writes.
    pub others: usize,
    /// Maximum number of reads in progress. Some connections stay free, so that a write can always
    /// be accepted.
    pub reads: usize,
    /// Maximum number of blocked reads. Prometheus keeps one blocking query open per service.
    blocked: usize,
    /// Maximum number of blocking queries that were ended early and whose response is being held
    /// back for [`DISPLACED_DELAY`].
    delayed: usize,
}

/// The clients that are blocked in a query. When the limit on blocked clients is reached, the
/// oldest query returns early, which Consul permits. A client that opens unlimited connections
/// therefore cannot stop other clients from receiving changes.
pub struct BlockedClients {
    max: usize,
    clients: Mutex<BlockedClientQueue>,
    /// Limits the number of displaced clients whose response is being delayed.
    delayed: Semaphore,
}

#[derive(Default)]
struct BlockedClientQueue {
    /// One sender per blocked client, in order of arrival. Dropping a sender ends that client's
    /// wait.
    slots: BTreeMap<u64, oneshot::Sender<()>>,
    arrivals: u64,
    is_closed: bool,
}

/// A guard that frees a client's slot when dropped, even if the client disconnects.
struct BlockedClientGuard<'w>(&'w BlockedClients, u64);

impl ConnectionBudget {
    pub fn new(connections: usize) -> Self {
        let writes = MAX_WRITE_CONNECTIONS.min(connections / 5);
        let spare = MAX_SPARE_CONNECTIONS.min(connections / 5);
        let others = connections - writes;
        let reads = others - spare.div_ceil(4);
        Self { writes, others, reads, blocked: others - spare, delayed: spare / 2 }
    }
}

impl BlockedClients {
    pub fn new(limits: &ConnectionBudget) -> Self {
        let delayed = Semaphore::new(limits.delayed);
        Self { max: limits.blocked, clients: Mutex::default(), delayed }
    }

    /// Waits until `change` completes, `max_time` elapses, or a newer client displaces this client.
    pub async fn wait_for_change(&self, max_time: Duration, change: impl Future<Output = ()>) {
        let (sender, displaced) = oneshot::channel();
        let Some(_slot) = self.register(sender) else { return };
        let early_end = async {
            let _ = displaced.await;
            if !self.is_closed()
                && let Ok(_delayed) = self.delayed.try_acquire()
            {
                sleep(DISPLACED_DELAY).await;
            }
        };
        tokio::select! {
            () = change => {}
            () = sleep(max_time) => {}
            () = early_end => {}
        }
    }

    /// Ends all current waits, and makes future waits return immediately.
    pub fn release_all_and_close(&self) {
        let mut clients = lock(&self.clients);
        clients.is_closed = true;
        clients.slots.clear();
    }

    pub fn is_closed(&self) -> bool {
        lock(&self.clients).is_closed
    }

    fn register(&self, sender: oneshot::Sender<()>) -> Option<BlockedClientGuard<'_>> {
        let mut clients = lock(&self.clients);
        if clients.is_closed {
            return None;
        }
        if clients.slots.len() >= self.max {
            clients.slots.pop_first();
            QUERIES_DISPLACED.fetch_add(1, Ordering::Relaxed);
        }
        clients.arrivals += 1;
        let number = clients.arrivals;
        clients.slots.insert(number, sender);
        Some(BlockedClientGuard(self, number))
    }
}

impl Drop for BlockedClientGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.clients).slots.remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::{Instant, timeout};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// Attack: occupying all slots for blocking queries. The oldest query gets its response early,
    /// and its client can retry.
    #[tokio::test(start_paused = true)]
    async fn the_oldest_client_is_displaced_and_a_disconnect_frees_a_slot() {
        let waiting =
            BlockedClients::new(&ConnectionBudget { blocked: 2, ..ConnectionBudget::new(100) });
        let start = Instant::now();
        let client = async |arrival: u32, patience: u32| {
            sleep(HOUR * arrival).await;
            let _ = timeout(HOUR * patience, waiting.wait_for_change(HOUR * 9, pending())).await;
            start.elapsed().as_secs() / HOUR.as_secs()
        };
        let ends = tokio::join!(client(0, 99), client(1, 1), client(3, 99), client(4, 99));
        assert_eq!(ends, (4, 2, 12, 13));
    }
}
