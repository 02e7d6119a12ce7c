//! Room for clients that wait for a change.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use tokio::time::sleep;

use crate::agent::lock;

/// Clients that got their answer early, because a further one needed their slot.
pub static DISPLACED: AtomicU64 = AtomicU64::new(0);

/// A displaced client asks again at once, and displaces the next one. So it gets its answer after
/// this time, unless too many others wait for that.
const DISPLACED_DELAY: Duration = Duration::from_secs(1);
/// Connections for changes. A machine that starts registers all its services at once.
const CHANGES_MAX: usize = 1_024;
/// Connections for requests that do not block, and for those that have not arrived yet.
const SPARE_MAX: usize = 256;

/// How the connections of the API are divided.
pub struct Limits {
    pub changes: usize,
    /// All other connections.
    pub others: usize,
    /// Reads in progress. Some connections remain, so that a change is always accepted.
    pub reads: usize,
    /// Reads that wait for a change. Prometheus waits once for each service.
    waiting: usize,
    /// Displaced reads that wait for [`DISPLACED_DELAY`].
    delayed: usize,
}

/// The clients that wait. If there are too many, the oldest one gets its answer early, which Consul
/// permits. So a program that opens connections without end keeps no other one from its changes.
pub struct Waiting {
    max: usize,
    clients: Mutex<Clients>,
    /// Room for clients that have lost their slot, and wait a little longer.
    delayed: Semaphore,
}

#[derive(Default)]
struct Clients {
    /// By the order of their arrival. A client stops to wait when its sender is dropped.
    slots: BTreeMap<u64, oneshot::Sender<()>>,
    arrivals: u64,
    is_closed: bool,
}

/// Frees a slot, also if its client hangs up.
struct Slot<'w>(&'w Waiting, u64);

impl Limits {
    pub fn new(connections: usize) -> Self {
        let changes = CHANGES_MAX.min(connections / 5);
        let spare = SPARE_MAX.min(connections / 5);
        let others = connections - changes;
        let reads = others - spare.div_ceil(4);
        Self { changes, others, reads, waiting: others - spare, delayed: spare / 2 }
    }
}

impl Waiting {
    pub fn new(limits: &Limits) -> Self {
        let delayed = Semaphore::new(limits.delayed);
        Self { max: limits.waiting, clients: Mutex::default(), delayed }
    }

    /// Waits for `change`, at most for `time_max`, and while the client has a slot.
    pub async fn wait(&self, time_max: Duration, change: impl Future<Output = ()>) {
        let (sender, displaced) = oneshot::channel();
        let Some(_slot) = self.enter(sender) else { return };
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
            () = sleep(time_max) => {}
            () = early_end => {}
        }
    }

    /// Ends all waits, also later ones.
    pub fn close(&self) {
        let mut clients = lock(&self.clients);
        clients.is_closed = true;
        clients.slots.clear();
    }

    pub fn is_closed(&self) -> bool {
        lock(&self.clients).is_closed
    }

    fn enter(&self, sender: oneshot::Sender<()>) -> Option<Slot<'_>> {
        let mut clients = lock(&self.clients);
        if clients.is_closed {
            return None;
        }
        if clients.slots.len() >= self.max {
            clients.slots.pop_first();
            DISPLACED.fetch_add(1, Ordering::Relaxed);
        }
        clients.arrivals += 1;
        let number = clients.arrivals;
        clients.slots.insert(number, sender);
        Some(Slot(self, number))
    }
}

impl Drop for Slot<'_> {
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

    #[tokio::test(start_paused = true)]
    async fn the_oldest_client_makes_room_and_a_hang_up_frees_a_place() {
        let waiting = Waiting::new(&Limits { waiting: 2, ..Limits::new(100) });
        let start = Instant::now();
        let client = async |arrival: u32, patience: u32| {
            sleep(HOUR * arrival).await;
            let _ = timeout(HOUR * patience, waiting.wait(HOUR * 9, pending())).await;
            start.elapsed().as_secs() / HOUR.as_secs()
        };
        let ends = tokio::join!(client(0, 99), client(1, 1), client(3, 99), client(4, 99));
        assert_eq!(ends, (4, 2, 12, 13));
    }
}
