//! Scheduling of reconnect pings to lost peers, which let a partitioned cluster merge again.
//!
//! All other packets go to live members only. Without reconnect pings, two sides of a partition
//! that have declared each other dead would never make contact again. One ping per node per
//! interval is enough: the member that acks refutes its own death, and the table reconciliation
//! that follows prompts the other members on its side to do the same.

use crate::rng::Rng;
use crate::storage::List;
use crate::time::{Duration, Instant};

/// Number of reconnect pings that a node without live peers sends in the time between two join
/// attempts.
const ATTEMPTS_PER_DELAY: u64 = 4;

/// Maximum number of outstanding reconnect pings. A node without live peers sends the next ping
/// without waiting for an ack, so the oldest ping is forgotten when the limit is reached.
const MAX_OUTSTANDING_PINGS: usize = 4;

/// The schedule of reconnect pings, and the pings that are still waiting for an ack.
#[derive(Debug)]
pub(crate) struct ReconnectSchedule {
    /// When the next ping is due.
    pub next_at: Instant,
    /// Pings left in the current burst.
    burst_remaining: usize,
    /// The current backoff delay of a node without live peers, or zero for any other node. Stored
    /// in nanoseconds because the delay grows in small increments.
    delay_ns: u64,
    outstanding_seqs: heapless::Vec<u32, MAX_OUTSTANDING_PINGS, u8>,
}

impl ReconnectSchedule {
    /// Creates a schedule whose first ping is due at `first_at`.
    pub(crate) const fn new(first_at: Instant) -> Self {
        let outstanding_seqs = heapless::Vec::new();
        Self { next_at: first_at, burst_remaining: 0, delay_ns: 0, outstanding_seqs }
    }

    /// Starts a burst of `attempts` pings, the first of which is due no later than `first_at`.
    pub(crate) fn start_burst(&mut self, attempts: usize, first_at: Instant) {
        self.burst_remaining = attempts;
        self.delay_ns = 0;
        self.next_at = self.next_at.min(first_at);
    }

    /// Consumes one ping of the current burst. Returns `false` if the burst is over.
    pub(crate) fn take_burst_ping(&mut self) -> bool {
        let is_in_burst = self.burst_remaining > 0;
        self.burst_remaining = self.burst_remaining.saturating_sub(1);
        is_in_burst
    }

    /// Schedules the next ping after `interval`, ±50 %.
    pub(crate) fn schedule_next(&mut self, interval: Duration, rng: &mut Rng, now: Instant) {
        self.delay_ns = 0;
        self.next_at = now.saturating_add(rng.jittered(interval));
    }

    /// Schedules the next ping of a node without live peers, using exponential backoff. The backoff
    /// delay grows from `min` to `max`, the bounds of the join retry delay. Several pings are sent
    /// within each backoff interval, because any of them may be lost.
    pub(crate) fn back_off(
        &mut self,
        (min, max): (Duration, Duration),
        rng: &mut Rng,
        now: Instant,
    ) {
        let [min, max] = [min, max].map(|delay| delay.saturating_mul(1_000).as_micros());
        let grown = self.delay_ns.saturating_add(self.delay_ns / ATTEMPTS_PER_DELAY);
        self.delay_ns = grown.max(min).min(max);
        let delay = Duration::from_micros(self.delay_ns / ATTEMPTS_PER_DELAY / 1_000);
        self.next_at = now.saturating_add(rng.jittered(delay));
    }

    /// Records the sequence number of a ping that was sent.
    pub(crate) fn record_ping(&mut self, seq: u32) {
        if self.outstanding_seqs.is_full() {
            List::remove(&mut self.outstanding_seqs, 0);
        }
        // The push cannot fail, because a slot was freed above if necessary.
        let _ = self.outstanding_seqs.push(seq);
    }

    /// Returns whether any recent reconnect ping is still waiting for an ack.
    pub(crate) fn has_outstanding_pings(&self) -> bool {
        !self.outstanding_seqs.is_empty()
    }

    /// Handles an ack, and returns whether it matches an outstanding reconnect ping. Each ping
    /// matches at most one ack.
    pub(crate) fn handle_ack(&mut self, seq: u32) -> bool {
        self.outstanding_seqs.remove_first_matching(|&sent| sent == seq).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::MAX_LOST_PEERS;

    const BACKOFF: (Duration, Duration) = (Duration::from_millis(400), Duration::from_secs(10));

    #[test]
    fn attempts_are_spread_around_the_interval() {
        let mut reconnect = ReconnectSchedule::new(Instant::ZERO);
        let (mut rng, interval) = (Rng::new(1), Duration::from_secs(10));
        let mut drawn = [Duration::ZERO; 100].map(|_| {
            reconnect.schedule_next(interval, &mut rng, Instant::ZERO);
            reconnect.next_at.duration_since(Instant::ZERO)
        });
        drawn.sort_unstable();
        assert!(drawn[0] >= interval.div_by(2) && drawn[0] < interval.saturating_mul(6).div_by(10));
        assert!(
            drawn[99] < interval.saturating_mul(3).div_by(2)
                && drawn[99] > interval.saturating_mul(14).div_by(10)
        );
    }

    #[test]
    fn a_node_without_peers_pings_often_and_then_less_often() {
        let mut reconnect = ReconnectSchedule::new(Instant::from_secs(60));
        let mut rng = Rng::new(1);
        reconnect.start_burst(MAX_LOST_PEERS, Instant::from_millis(50));
        let mut now = reconnect.next_at;
        assert_eq!(now, Instant::from_millis(50));
        let mut attempts = 0;
        while now < Instant::from_secs(120) {
            reconnect.back_off(BACKOFF, &mut rng, now);
            let delay = reconnect.next_at.duration_since(now);
            assert!(delay >= Duration::from_millis(50) && delay < Duration::from_millis(3_750));
            now = reconnect.next_at;
            attempts += 1;
            if attempts == MAX_LOST_PEERS {
                assert!(now < Instant::from_secs(20), "{now:?}");
            }
        }
        assert!((40..80).contains(&attempts), "{attempts}");
        reconnect.schedule_next(Duration::from_secs(10), &mut rng, now);
        reconnect.back_off(BACKOFF, &mut rng, now);
        assert!(reconnect.next_at.duration_since(now) < Duration::from_millis(150), "starts again");
    }

    #[test]
    fn a_burst_ends_after_its_pings() {
        let mut reconnect = ReconnectSchedule::new(Instant::ZERO);
        assert!(!reconnect.take_burst_ping());
        reconnect.start_burst(MAX_LOST_PEERS, Instant::ZERO);
        assert_eq!((0..100).filter(|_| reconnect.take_burst_ping()).count(), MAX_LOST_PEERS);
    }

    #[test]
    fn an_ack_counts_once_and_only_for_recent_pings() {
        let mut reconnect = ReconnectSchedule::new(Instant::ZERO);
        (1..=5).for_each(|seq| reconnect.record_ping(seq));
        assert!(!reconnect.handle_ack(1) && !reconnect.handle_ack(8));
        assert!(reconnect.handle_ack(3) && !reconnect.handle_ack(3) && reconnect.handle_ack(5));
    }
}
