//! Pings to lost members, so that the halves of a partitioned cluster merge again.
//!
//! All other packets go to live members, so two halves that have declared each other dead would
//! never meet. One ping per node and interval is enough: the member that answers refutes its death,
//! and the reconciliation that follows lets all members of its half do so.

use crate::member::NodeId;
use crate::rng::Rng;
use crate::storage::List;
use crate::time::{Duration, Instant};

/// Pings in each delay between two joins, by a node without live peers.
const ATTEMPTS_PER_DELAY: u64 = 4;

/// Number of pings whose answer is awaited. The oldest is replaced: a node without live peers does
/// not wait for an answer before the next ping.
const AWAITED_MAX: usize = 4;

/// When the next lost member is pinged, and the pings that await an answer.
#[derive(Debug)]
pub(crate) struct Reconnect<A> {
    /// When the next ping is due.
    pub next_at: Instant,
    /// Pings left in the current burst.
    urgent: usize,
    /// The last delay between two joins, of a node without live peers; else zero. In nanoseconds,
    /// because it grows by small parts.
    delay_ns: u64,
    numbers: heapless::Vec<u32, AWAITED_MAX, u8>,
    /// The member that was the last to answer a probe, and the address at which it did. No packet
    /// of another node can change it.
    pub last_answer: Option<(NodeId, A)>,
}

impl<A: Copy> Reconnect<A> {
    /// The first ping is due at `first_at`.
    pub(crate) const fn new(first_at: Instant) -> Self {
        let numbers = heapless::Vec::new();
        Self { next_at: first_at, urgent: 0, delay_ns: 0, numbers, last_answer: None }
    }

    /// Starts a burst of pings at `first_at`.
    pub(crate) fn start_burst(&mut self, attempts: usize, first_at: Instant) {
        self.urgent = attempts;
        self.delay_ns = 0;
        self.next_at = self.next_at.min(first_at);
    }

    /// Takes one ping from the burst. False if the burst is over.
    pub(crate) fn take_urgent(&mut self) -> bool {
        let is_urgent = self.urgent > 0;
        self.urgent = self.urgent.saturating_sub(1);
        is_urgent
    }

    /// Schedules the next ping after `interval`, ±50 %.
    pub(crate) fn wait(&mut self, interval: Duration, rng: &mut Rng, now: Instant) {
        self.delay_ns = 0;
        self.next_at = now.after(rng.jittered(interval));
    }

    /// Schedules the next ping of a node without live peers. The delay grows between `min` and
    /// `max`, the delays between two joins, with several pings in each, since any may be lost.
    pub(crate) fn back_off(
        &mut self,
        (min, max): (Duration, Duration),
        rng: &mut Rng,
        now: Instant,
    ) {
        let [min, max] = [min, max].map(|delay| delay.times(1_000).as_micros());
        let grown = self.delay_ns.saturating_add(self.delay_ns / ATTEMPTS_PER_DELAY);
        self.delay_ns = grown.max(min).min(max);
        let delay = Duration::from_micros(self.delay_ns / ATTEMPTS_PER_DELAY / 1_000);
        self.next_at = now.after(rng.jittered(delay));
    }

    /// Notes a ping.
    pub(crate) fn note_ping(&mut self, number: u32) {
        if self.numbers.is_full() {
            List::remove(&mut self.numbers, 0);
        }
        // There is room now.
        let _ = self.numbers.push(number);
    }

    /// Whether one of the last pings was not answered yet.
    pub(crate) fn awaits_answer(&self) -> bool {
        !self.numbers.is_empty()
    }

    /// Whether an ack answers one of the last pings. Each ping is answered once.
    pub(crate) fn answered(&mut self, number: u32) -> bool {
        self.numbers.remove_first(|&sent| sent == number).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::LOST_PEERS_MAX;

    const BACKOFF: (Duration, Duration) = (Duration::from_millis(400), Duration::from_secs(10));

    #[test]
    fn attempts_are_spread_around_the_interval() {
        let mut reconnect = Reconnect::<u16>::new(Instant::ZERO);
        let (mut rng, interval) = (Rng::new(1), Duration::from_secs(10));
        let mut drawn = [Duration::ZERO; 100].map(|_| {
            reconnect.wait(interval, &mut rng, Instant::ZERO);
            reconnect.next_at.elapsed(Instant::ZERO)
        });
        drawn.sort_unstable();
        assert!(drawn[0] >= interval.part(2) && drawn[0] < interval.times(6).part(10));
        assert!(drawn[99] < interval.times(3).part(2) && drawn[99] > interval.times(14).part(10));
    }

    #[test]
    fn a_node_without_peers_pings_often_and_then_less_often() {
        let mut reconnect = Reconnect::<u16>::new(Instant::from_secs(60));
        let mut rng = Rng::new(1);
        reconnect.start_burst(LOST_PEERS_MAX, Instant::from_millis(50));
        let mut now = reconnect.next_at;
        assert_eq!(now, Instant::from_millis(50));
        let mut attempts = 0;
        while now < Instant::from_secs(120) {
            reconnect.back_off(BACKOFF, &mut rng, now);
            let delay = reconnect.next_at.elapsed(now);
            assert!(delay >= Duration::from_millis(50) && delay < Duration::from_millis(3_750));
            now = reconnect.next_at;
            attempts += 1;
            if attempts == LOST_PEERS_MAX {
                assert!(now < Instant::from_secs(20), "{now:?}");
            }
        }
        assert!((40..80).contains(&attempts), "{attempts}");
        reconnect.wait(Duration::from_secs(10), &mut rng, now);
        reconnect.back_off(BACKOFF, &mut rng, now);
        assert!(reconnect.next_at.elapsed(now) < Duration::from_millis(150), "starts again");
    }

    #[test]
    fn a_burst_ends_after_its_pings() {
        let mut reconnect = Reconnect::<u16>::new(Instant::ZERO);
        assert!(!reconnect.take_urgent());
        reconnect.start_burst(LOST_PEERS_MAX, Instant::ZERO);
        assert_eq!((0..100).filter(|_| reconnect.take_urgent()).count(), LOST_PEERS_MAX);
    }

    #[test]
    fn an_answer_counts_once_and_only_to_the_last_pings() {
        let mut reconnect = Reconnect::<u16>::new(Instant::ZERO);
        (1..=5).for_each(|number| reconnect.note_ping(number));
        assert!(!reconnect.answered(1) && !reconnect.answered(8));
        assert!(reconnect.answered(3) && !reconnect.answered(3) && reconnect.answered(5));
    }
}
