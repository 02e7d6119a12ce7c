//! The timer for dedicated gossip packets, which memberlist added to SWIM.
//!
//! Ticks with nothing to send are saved, and pay for an *eager* round that forwards the next new
//! update without waiting. The regular rounds are never postponed, and the timer never grants more
//! rounds than there have been ticks. See `docs/decisions/055-eager-gossip.md`.

use crate::time::{Duration, Instant};

/// The price of an eager round. At a price of one, a busy node would fill its last idle ticks with
/// updates that could have shared a packet.
const TICKS_PER_EAGER_ROUND: u8 = 4;
/// Limits a burst of eager rounds.
const MAX_EAGER_ROUNDS: u8 = 3;
const MAX_SAVED_TICKS: u8 = MAX_EAGER_ROUNDS * TICKS_PER_EAGER_ROUND;

/// Decides when a gossip round is sent.
#[derive(Debug)]
pub(crate) struct GossipTimer {
    next_tick_at: Instant,
    saved_ticks: u8,
    is_eager_round_due: bool,
}

/// The kinds of gossip round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GossipRound {
    /// Goes to random members.
    Regular,
    /// Carries a new update, and one of its targets is the node's successor.
    Eager,
}

impl GossipTimer {
    /// Creates a timer whose first tick is at `first_at`.
    pub(crate) const fn new(first_at: Instant) -> Self {
        Self { next_tick_at: first_at, saved_ticks: 0, is_eager_round_due: false }
    }

    /// Returns when the next round is due, provided that there is something to gossip.
    pub(crate) const fn deadline(&self) -> Instant {
        if self.is_eager_round_due { Instant::ZERO } else { self.next_tick_at }
    }

    /// Makes a round due immediately, if saved ticks can pay for it.
    pub(crate) const fn request_eager_round(&mut self) {
        self.is_eager_round_due = self.saved_ticks >= TICKS_PER_EAGER_ROUND;
    }

    /// Returns the round that is due, if any, and records it as sent.
    pub(crate) fn poll_round(&mut self, interval: Duration, now: Instant) -> Option<GossipRound> {
        if self.is_eager_round_due {
            self.record_eager_round();
            return Some(GossipRound::Eager);
        }
        (self.take_ticks(interval, now) > 0).then_some(GossipRound::Regular)
    }

    pub(crate) const fn record_eager_round(&mut self) {
        self.is_eager_round_due = false;
        self.saved_ticks = self.saved_ticks.saturating_sub(TICKS_PER_EAGER_ROUND);
    }

    /// Saves the ticks up to `now`, at which there was nothing to gossip.
    pub(crate) fn save_idle_ticks(&mut self, interval: Duration, now: Instant) {
        self.is_eager_round_due = false;
        if now >= self.next_tick_at {
            let ticks = self.take_ticks(interval, now).saturating_add(self.saved_ticks.into());
            self.saved_ticks = ticks.min(MAX_SAVED_TICKS.into()) as u8;
        }
    }

    /// Returns the number of ticks up to `now`, and schedules the next one in the same phase.
    fn take_ticks(&mut self, interval: Duration, now: Instant) -> u64 {
        if now < self.next_tick_at {
            return 0;
        }
        let late = now.duration_since(self.next_tick_at).as_micros();
        let phase = late.checked_rem(interval.as_micros()).unwrap_or(0);
        self.next_tick_at =
            now.saturating_add(interval.saturating_sub(Duration::from_micros(phase)));
        late.checked_div(interval.as_micros()).unwrap_or(0).saturating_add(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_ticks_pay_for_a_few_eager_rounds_and_keep_the_phase() {
        let (interval, now) = (Duration::from_millis(200), Instant::from_secs(10));
        let mut timer = GossipTimer::new(Instant::from_millis(30));
        timer.save_idle_ticks(interval, now);
        for _ in 0..MAX_EAGER_ROUNDS {
            timer.request_eager_round();
            assert_eq!(timer.poll_round(interval, now), Some(GossipRound::Eager));
        }
        timer.request_eager_round();
        assert_eq!(timer.poll_round(interval, now), None);
        assert_eq!(timer.deadline(), Instant::from_millis(10_030));
        assert_eq!(timer.poll_round(interval, timer.deadline()), Some(GossipRound::Regular));
    }
}
