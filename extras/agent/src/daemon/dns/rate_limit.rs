//! Limits what each source address may use per second, such as queries or bytes.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(1);
/// The fixed number of counters. Source addresses are hashed onto the counters, so spoofed
/// addresses cannot consume memory.
const COUNTER_COUNT: usize = 1_024;

/// Counts what each source address has used in the current one-second window. Loopback addresses
/// are exempt.
pub struct RateLimiter {
    limit: usize,
    window_start: Instant,
    counts: [usize; COUNTER_COUNT],
    /// Maps a source address to its counter.
    hasher: RandomState,
}

impl RateLimiter {
    pub fn new(limit: usize) -> Self {
        let (counts, hasher) = ([0; COUNTER_COUNT], RandomState::new());
        Self { limit, window_start: Instant::now(), counts, hasher }
    }

    /// Counts `amount` against the limit of `source`.
    ///
    /// # Errors
    ///
    /// If that would exceed the limit, counts nothing and returns the time until the next window.
    pub fn try_acquire(&mut self, source: IpAddr, amount: usize) -> Result<(), Duration> {
        if source.is_loopback() {
            return Ok(());
        }
        let counter = self.counter(source);
        if self.counts[counter] + amount > self.limit {
            return Err(WINDOW.saturating_sub(self.window_start.elapsed()));
        }
        self.counts[counter] += amount;
        Ok(())
    }

    /// Returns how much `source` has used in the current window.
    pub fn used(&mut self, source: IpAddr) -> usize {
        if source.is_loopback() {
            return 0;
        }
        let counter = self.counter(source);
        self.counts[counter]
    }

    fn counter(&mut self, source: IpAddr) -> usize {
        if self.window_start.elapsed() >= WINDOW {
            // Each window uses a new hash key, so two addresses share a counter for only one
            // second.
            *self = Self::new(self.limit);
        }
        self.hasher.hash_one(source) as usize % COUNTER_COUNT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Attack: flooding the agent with queries, to starve other clients.
    #[test]
    fn each_source_has_its_own_limit_and_loopback_has_none() {
        let mut budgets = RateLimiter::new(100);
        let ip = |last| IpAddr::from([10, 0, 0, last]);
        let loopback = IpAddr::from([127, 0, 0, 1]);
        let mut asked =
            |source| (0..1_000).filter(|_| budgets.try_acquire(source, 1).is_ok()).count();
        // The test can take longer than one window.
        assert!((100..1_000).contains(&asked(ip(1))));
        assert_eq!(asked(loopback), 1_000);
        let others = (2..=51).filter(|last| asked(ip(*last)) >= 100).count();
        assert!(others > 40, "only {others} of 50 have a counter of their own");
    }
}
