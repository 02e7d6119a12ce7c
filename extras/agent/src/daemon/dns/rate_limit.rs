//! Limits the number of DNS queries per second from each source address.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(1);
/// The fixed number of counters. Source addresses are hashed onto the counters, so spoofed
/// addresses cannot consume memory.
const COUNTER_COUNT: usize = 1_024;

/// Counts the queries from each source address in the current one-second window. Queries from
/// loopback addresses are exempt.
pub struct QueryRateLimiter {
    max_queries: u32,
    window_start: Instant,
    counts: [u32; COUNTER_COUNT],
    /// Maps a source address to its counter.
    hasher: RandomState,
}

impl QueryRateLimiter {
    pub fn new(max_queries: u32) -> Self {
        let (counts, hasher) = ([0; COUNTER_COUNT], RandomState::new());
        Self { max_queries, window_start: Instant::now(), counts, hasher }
    }

    /// Counts one query from `source` against its limit.
    ///
    /// # Errors
    ///
    /// If `source` has reached its limit, returns the time until it may send another query.
    pub fn try_acquire(&mut self, source: IpAddr) -> Result<(), Duration> {
        if source.is_loopback() {
            return Ok(());
        }
        if self.window_start.elapsed() >= WINDOW {
            // Each window uses a new hash key, so two addresses share a counter for only one
            // second.
            *self = Self::new(self.max_queries);
        }
        let counter = self.hasher.hash_one(source) as usize % COUNTER_COUNT;
        if self.counts[counter] >= self.max_queries {
            return Err(WINDOW.saturating_sub(self.window_start.elapsed()));
        }
        self.counts[counter] += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_source_has_its_own_limit_and_loopback_has_none() {
        let mut budgets = QueryRateLimiter::new(100);
        let ip = |last| IpAddr::from([10, 0, 0, last]);
        let loopback = IpAddr::from([127, 0, 0, 1]);
        let mut asked = |source| (0..1_000).filter(|_| budgets.try_acquire(source).is_ok()).count();
        // The test can take longer than one window.
        assert!((100..1_000).contains(&asked(ip(1))));
        assert_eq!(asked(loopback), 1_000);
        let others = (2..=51).filter(|last| asked(ip(*last)) >= 100).count();
        assert!(others > 40, "only {others} of 50 have a counter of their own");
    }
}
