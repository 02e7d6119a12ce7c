//! Limits concurrent DNS connections over TCP, and evicts idle clients to admit new ones.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{AbortHandle, yield_now};
use tokio::time::{Instant, timeout};

/// Maximum number of concurrent connections from one remote address. Loopback is exempt, because
/// all local processes share that address.
const MAX_CLIENTS_PER_SOURCE: usize = 16;
/// How long a new client that has not received a response yet is protected from eviction.
const FIRST_QUERY_GRACE_PERIOD: Duration = Duration::from_millis(100);
/// How long to wait before searching again for an idle client to evict.
const EVICTION_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// How many times to yield to the runtime before evicting an idle client, so that connection tasks
/// can read pending queries. The first yield only wakes the tasks.
const YIELDS_BEFORE_EVICTION: usize = 2;

/// The connected TCP clients, oldest first.
pub struct TcpClientLimiter {
    slots: Arc<Semaphore>,
    connected: VecDeque<TcpClient>,
}

struct TcpClient {
    source: IpAddr,
    connected_at: Instant,
    responded: RespondedFlag,
    task: AbortHandle,
}

/// A shared flag that is set once a client has received a response. From then on, the client can be
/// evicted.
#[derive(Clone, Default)]
pub struct RespondedFlag(Arc<AtomicBool>);

impl RespondedFlag {
    pub fn mark_responded(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl TcpClientLimiter {
    /// Creates a limiter with no connected clients. Beyond `max` concurrent clients, a new client
    /// evicts the oldest idle client.
    pub fn new(max: usize) -> Self {
        Self { slots: Arc::new(Semaphore::new(max)), connected: VecDeque::new() }
    }

    /// Waits for a free slot, then spawns a task that serves the client. If the client's address
    /// has reached its connection limit, the client is rejected unless one of that address's
    /// connections is idle.
    pub async fn admit_and_spawn<S>(
        &mut self,
        source: IpAddr,
        serve: impl FnOnce(RespondedFlag) -> S,
    ) where
        S: Future<Output: Send> + Send + 'static,
    {
        self.connected.retain(|client| !client.task.is_finished());
        let of_source = self.connected.iter().filter(|client| client.source == source).count();
        let is_source_full = !source.is_loopback() && of_source >= MAX_CLIENTS_PER_SOURCE;
        if is_source_full || self.slots.available_permits() == 0 {
            // Let the existing connections read any pending queries before one of them is judged
            // idle.
            for _ in 0..YIELDS_BEFORE_EVICTION {
                yield_now().await;
            }
        }
        if is_source_full && !self.evict_oldest_idle(|client| client.source == source) {
            return;
        }
        let permit = self.acquire_slot().await;
        let responded = RespondedFlag::default();
        let served = serve(responded.clone());
        let task = tokio::spawn(async move {
            served.await;
            drop(permit);
        });
        let task = task.abort_handle();
        self.connected.push_back(TcpClient {
            source,
            connected_at: Instant::now(),
            responded,
            task,
        });
    }

    async fn acquire_slot(&mut self) -> Option<OwnedSemaphorePermit> {
        loop {
            if self.slots.available_permits() == 0 {
                self.evict_oldest_idle(|_| true);
            }
            let permit = timeout(EVICTION_RETRY_INTERVAL, Arc::clone(&self.slots).acquire_owned());
            if let Ok(permit) = permit.await {
                // The semaphore is never closed.
                return permit.ok();
            }
        }
    }

    /// Disconnects the oldest idle client that matches `is_selected`. Returns `false` if there is
    /// no such client.
    fn evict_oldest_idle(&mut self, is_selected: impl Fn(&TcpClient) -> bool) -> bool {
        let is_replaceable = |client: &TcpClient| is_selected(client) && client.is_idle();
        let oldest = self.connected.iter().position(is_replaceable);
        let Some(client) = oldest.and_then(|index| self.connected.remove(index)) else {
            return false;
        };
        client.task.abort();
        true
    }
}

impl TcpClient {
    fn is_idle(&self) -> bool {
        self.responded.0.load(Ordering::Relaxed)
            || self.connected_at.elapsed() >= FIRST_QUERY_GRACE_PERIOD
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;

    const MAX_CLIENTS: usize = 128;
    const NEIGHBOR: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));
    const OTHER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 3));
    const LOOPBACK: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    /// Adds clients that stay connected, with or without having received a response.
    async fn add(clients: &mut TcpClientLimiter, source: IpAddr, count: usize, has_response: bool) {
        for _ in 0..count {
            let serve = |responded: RespondedFlag| {
                if has_response {
                    responded.mark_responded();
                }
                pending::<()>()
            };
            clients.admit_and_spawn(source, serve).await;
        }
    }

    async fn connected(clients: &TcpClientLimiter, source: IpAddr) -> usize {
        // Aborted tasks need a moment to finish.
        sleep(Duration::from_millis(10)).await;
        let of_source = clients.connected.iter().filter(|client| client.source == source);
        of_source.filter(|client| !client.task.is_finished()).count()
    }

    #[tokio::test]
    async fn one_source_cannot_take_the_slots_of_another() {
        let mut clients = TcpClientLimiter::new(MAX_CLIENTS);
        add(&mut clients, OTHER, 1, true).await;
        add(&mut clients, NEIGHBOR, 1_000, true).await;
        assert_eq!(connected(&clients, NEIGHBOR).await, MAX_CLIENTS_PER_SOURCE);
        assert_eq!(connected(&clients, OTHER).await, 1);
        assert_eq!(clients.slots.available_permits(), MAX_CLIENTS - MAX_CLIENTS_PER_SOURCE - 1);
    }

    #[tokio::test]
    async fn a_new_client_replaces_the_oldest_idle_one() {
        let mut clients = TcpClientLimiter::new(MAX_CLIENTS);
        add(&mut clients, OTHER, 1, true).await;
        add(&mut clients, LOOPBACK, MAX_CLIENTS - 1, true).await;
        assert_eq!(connected(&clients, OTHER).await, 1);
        add(&mut clients, LOOPBACK, 1, true).await;
        assert_eq!(connected(&clients, OTHER).await, 0);
        assert_eq!(connected(&clients, LOOPBACK).await, MAX_CLIENTS);
    }

    #[tokio::test]
    async fn clients_have_time_for_their_first_query() {
        let mut clients = TcpClientLimiter::new(MAX_CLIENTS);
        let start = Instant::now();
        add(&mut clients, LOOPBACK, MAX_CLIENTS + 1, false).await;
        assert!(start.elapsed() >= FIRST_QUERY_GRACE_PERIOD);
        assert_eq!(connected(&clients, LOOPBACK).await, MAX_CLIENTS);
    }
}
