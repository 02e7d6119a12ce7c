//! Schedules the requests that read local state, so that they delay nothing else on their thread.

use std::sync::Mutex;
use std::time::Duration;

use axum::http::StatusCode;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

use super::extractors::ApiError;
use crate::daemon::lock;

/// The maximum number of reads in progress. Further ones wait, typically for milliseconds.
const MAX_RUNNING_READS: usize = 32;
/// How far a full queue may fall behind before it refuses reads. A burst of cheap reads passes
/// through a full queue within this time.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(100);

/// The reads of one control listener. If they may hold all of its connections, a probe of
/// `/healthz` is not accepted until the reads ahead of it have been served.
pub struct ReadQueue {
    /// One permit for each read that is waiting or running.
    places: Semaphore,
    max_reads: usize,
    running: Semaphore,
    turns: ExpensiveRequestQueue,
    /// All reads that arrived before this time have started.
    served_up_to: Mutex<Instant>,
}

/// Runs expensive requests one at a time, and lets all other tasks on the thread run between them.
/// Without this queue, each task that wakes up would have to wait for all pending requests to
/// finish.
#[derive(Default)]
pub struct ExpensiveRequestQueue(tokio::sync::Mutex<()>);

impl ReadQueue {
    pub fn new(max_reads: usize) -> Self {
        Self {
            places: Semaphore::new(max_reads),
            max_reads,
            running: Semaphore::new(MAX_RUNNING_READS),
            turns: ExpensiveRequestQueue::default(),
            served_up_to: Mutex::new(Instant::now()),
        }
    }

    /// Waits until a read may start. It counts as running until the permits are dropped.
    ///
    /// # Errors
    ///
    /// Returns status 429 if the queue is full and has fallen behind.
    pub async fn wait_for_turn(&self) -> Result<[SemaphorePermit<'_>; 2], ApiError> {
        let arrived_at = Instant::now();
        let place = self.take_place().await.ok_or_else(|| {
            let reason = "too many requests are waiting for this agent; try again later";
            ApiError::new(StatusCode::TOO_MANY_REQUESTS, reason)
        })?;
        let running = self.running.acquire().await.map_err(|_| ApiError::shutting_down())?;
        self.turns.throttle_expensive_request().await;
        *lock(&self.served_up_to) = arrived_at;
        Ok([place, running])
    }

    async fn take_place(&self) -> Option<SemaphorePermit<'_>> {
        if self.places.available_permits() == self.max_reads {
            *lock(&self.served_up_to) = Instant::now();
        }
        if let Ok(place) = self.places.try_acquire() {
            return Some(place);
        }
        let deadline = *lock(&self.served_up_to) + MAX_QUEUE_DELAY;
        timeout_at(deadline, self.places.acquire()).await.ok()?.ok()
    }
}

impl ExpensiveRequestQueue {
    /// Waits until it is the caller's turn to run an expensive request. The turn ends at the
    /// caller's next `await`. Cancel safe.
    pub async fn throttle_expensive_request(&self) {
        let _queue = self.0.lock().await;
        // The runtime polls its sockets and timers before it resumes a task that has yielded.
        yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Attack: starving health checks or DNS with reads or connections. Reads go through a fair
    /// queue, so a change such as a TTL update does not wait for them.
    #[tokio::test]
    async fn other_tasks_do_not_wait_for_requests_in_the_fair_queue() {
        let queue = Arc::new(ExpensiveRequestQueue::default());
        let served = Arc::new(Semaphore::new(0));
        for _ in 0..1_000 {
            let (queue, served) = (Arc::clone(&queue), Arc::clone(&served));
            tokio::spawn(async move {
                queue.throttle_expensive_request().await;
                served.add_permits(1);
            });
        }
        let counter = Arc::clone(&served);
        let served_before = tokio::spawn(async move { counter.available_permits() });
        assert!(served_before.await.unwrap() < 100);
        assert!(served.acquire_many(1_000).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_queue_refuses_reads_only_when_it_has_fallen_behind() {
        let queue = ReadQueue::new(4);
        for (duration, expected) in [(MAX_QUEUE_DELAY / 50, 40), (MAX_QUEUE_DELAY * 2, 4)] {
            // An idle queue is not behind.
            sleep(MAX_QUEUE_DELAY * 10).await;
            let reads = (0..40).map(async |_| {
                let _permits = queue.wait_for_turn().await.ok()?;
                sleep(duration).await;
                Some(())
            });
            assert_eq!(join_all(reads).await.into_iter().flatten().count(), expected);
        }
    }
}
