//! The timer for dedicated gossip packets, which memberlist added to SWIM. The interval is computed
//! in `node/timers.rs`.

use crate::time::{Duration, Instant};

/// A periodic timer that triggers gossip rounds. A tick has no effect if there is nothing to
/// gossip.
#[derive(Debug)]
pub(crate) struct GossipTimer {
    /// The time of the next tick.
    pub next_at: Instant,
}

impl GossipTimer {
    /// Creates a timer whose first tick is at `first_at`.
    pub(crate) const fn new(first_at: Instant) -> Self {
        Self { next_at: first_at }
    }

    /// Returns `true` if a tick is due, and in that case schedules the next tick.
    pub(crate) fn poll_tick(&mut self, interval: Duration, now: Instant) -> bool {
        let due = now >= self.next_at;
        if due {
            self.skip_missed_ticks(interval, now);
        }
        due
    }

    /// Skips all ticks up to `now` while preserving the timer's phase. Call this only when a tick
    /// is due.
    pub(crate) fn skip_missed_ticks(&mut self, interval: Duration, now: Instant) {
        let late = now.duration_since(self.next_at).as_micros();
        let phase = late.checked_rem(interval.as_micros()).unwrap_or(0);
        self.next_at = now.saturating_add(interval.saturating_sub(Duration::from_micros(phase)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_ticks_keep_the_phase() {
        let interval = Duration::from_millis(200);
        let mut tick = GossipTimer::new(Instant::from_millis(30));
        assert!(!tick.poll_tick(interval, Instant::from_millis(29)));
        assert!(tick.poll_tick(interval, Instant::from_millis(30)));
        assert_eq!(tick.next_at, Instant::from_millis(230));
        tick.skip_missed_ticks(interval, Instant::from_millis(10_000));
        assert_eq!(tick.next_at, Instant::from_millis(10_030));
    }
}
