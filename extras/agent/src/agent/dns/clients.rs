//! The clients over TCP, and which of them makes room for another one.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{AbortHandle, yield_now};
use tokio::time::{Instant, timeout};

/// Concurrent clients from each address of another machine. All programs of this machine share an
/// address.
const CLIENTS_OF_SOURCE_MAX: usize = 16;
/// A client that has no answer yet counts as idle after this time.
const FIRST_QUESTION_TIME: Duration = Duration::from_millis(100);
/// The delay before the next look for an idle client.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);
/// Turns until tasks have read what has arrived: they are woken in the first one.
const TURNS_TO_READ: usize = 2;

/// The connected clients, the oldest first.
pub struct Clients {
    places: Arc<Semaphore>,
    connected: VecDeque<Client>,
}

struct Client {
    source: IpAddr,
    connected_at: Instant,
    has_answer: HasAnswer,
    task: AbortHandle,
}

/// Whether a client has an answer. After that, another client can replace it.
#[derive(Clone, Default)]
pub struct HasAnswer(Arc<AtomicBool>);

impl HasAnswer {
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Clients {
    /// Beyond `max` concurrent clients, a new one replaces the oldest idle one.
    pub fn new(max: usize) -> Self {
        Self { places: Arc::new(Semaphore::new(max)), connected: VecDeque::new() }
    }

    /// Serves a client in a task of its own, when there is a place. A client whose address has too
    /// many places is refused, unless one of these is idle.
    pub async fn spawn<S>(&mut self, source: IpAddr, serve: impl FnOnce(HasAnswer) -> S)
    where
        S: Future<Output: Send> + Send + 'static,
    {
        self.connected.retain(|client| !client.task.is_finished());
        let of_source = self.connected.iter().filter(|client| client.source == source).count();
        let is_source_full = !source.is_loopback() && of_source >= CLIENTS_OF_SOURCE_MAX;
        if is_source_full || self.places.available_permits() == 0 {
            // Questions may have arrived that were not read yet.
            for _ in 0..TURNS_TO_READ {
                yield_now().await;
            }
        }
        if is_source_full && !self.end_oldest_idle(|client| client.source == source) {
            return;
        }
        let place = self.place().await;
        let has_answer = HasAnswer::default();
        let served = serve(has_answer.clone());
        let task = tokio::spawn(async move {
            served.await;
            drop(place);
        });
        let task = task.abort_handle();
        self.connected.push_back(Client { source, connected_at: Instant::now(), has_answer, task });
    }

    async fn place(&mut self) -> Option<OwnedSemaphorePermit> {
        loop {
            if self.places.available_permits() == 0 {
                self.end_oldest_idle(|_| true);
            }
            let place = timeout(LOOK_INTERVAL, Arc::clone(&self.places).acquire_owned());
            if let Ok(place) = place.await {
                // The semaphore is never closed.
                return place.ok();
            }
        }
    }

    /// Returns whether there was one.
    fn end_oldest_idle(&mut self, is_selected: impl Fn(&Client) -> bool) -> bool {
        let is_replaceable = |client: &Client| is_selected(client) && client.is_idle();
        let oldest = self.connected.iter().position(is_replaceable);
        let Some(client) = oldest.and_then(|index| self.connected.remove(index)) else {
            return false;
        };
        client.task.abort();
        true
    }
}

impl Client {
    fn is_idle(&self) -> bool {
        self.has_answer.0.load(Ordering::Relaxed)
            || self.connected_at.elapsed() >= FIRST_QUESTION_TIME
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;

    const CLIENTS_MAX: usize = 128;
    const NEIGHBOUR: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));
    const OTHER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 3));
    const LOOPBACK: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    /// Adds clients that stay, with or without an answer.
    async fn add(clients: &mut Clients, source: IpAddr, count: usize, is_answered: bool) {
        for _ in 0..count {
            let serve = |has_answer: HasAnswer| {
                if is_answered {
                    has_answer.set();
                }
                pending::<()>()
            };
            clients.spawn(source, serve).await;
        }
    }

    async fn connected(clients: &Clients, source: IpAddr) -> usize {
        // Ended tasks need a moment.
        sleep(Duration::from_millis(10)).await;
        let of_source = clients.connected.iter().filter(|client| client.source == source);
        of_source.filter(|client| !client.task.is_finished()).count()
    }

    #[tokio::test]
    async fn a_neighbour_takes_no_place_of_another_one() {
        let mut clients = Clients::new(CLIENTS_MAX);
        add(&mut clients, OTHER, 1, true).await;
        add(&mut clients, NEIGHBOUR, 1_000, true).await;
        assert_eq!(connected(&clients, NEIGHBOUR).await, CLIENTS_OF_SOURCE_MAX);
        assert_eq!(connected(&clients, OTHER).await, 1);
        assert_eq!(clients.places.available_permits(), CLIENTS_MAX - CLIENTS_OF_SOURCE_MAX - 1);
    }

    #[tokio::test]
    async fn a_new_client_replaces_the_oldest_idle_one() {
        let mut clients = Clients::new(CLIENTS_MAX);
        add(&mut clients, OTHER, 1, true).await;
        add(&mut clients, LOOPBACK, CLIENTS_MAX - 1, true).await;
        assert_eq!(connected(&clients, OTHER).await, 1);
        add(&mut clients, LOOPBACK, 1, true).await;
        assert_eq!(connected(&clients, OTHER).await, 0);
        assert_eq!(connected(&clients, LOOPBACK).await, CLIENTS_MAX);
    }

    #[tokio::test]
    async fn clients_have_time_for_their_first_question() {
        let mut clients = Clients::new(CLIENTS_MAX);
        let start = Instant::now();
        add(&mut clients, LOOPBACK, CLIENTS_MAX + 1, false).await;
        assert!(start.elapsed() >= FIRST_QUESTION_TIME);
        assert_eq!(connected(&clients, LOOPBACK).await, CLIENTS_MAX);
    }
}
