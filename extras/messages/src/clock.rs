//! Tells how old a record is, although members share no clock.
//!
//! A record carries the time on the clock of its log's owner, and every frame carries the sender's
//! estimate of that clock. A frame may have been delayed, so an estimate is an interval, as in NTP
//! (RFC 5905, section 4). It widens with each hop, but always contains the true time.

use serde::{Deserialize, Serialize};
use swim_protocol::Instant;
use swim_protocol::unstable::CompactDuration;

/// Resolution of a timestamp, in microseconds.
const TICK_MICROS: u64 = 10_000;
/// The clocks of two members may drift apart by one part in this many.
const DRIFT_DIVISOR: u64 = 1_024;

/// A time on the clock of a log's owner, in units of 10 ms since its process started. It never
/// wraps around.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Timestamp(pub u64);

impl Timestamp {
    fn as_micros(self) -> i64 {
        signed(self.0.saturating_mul(TICK_MICROS))
    }
}

/// The owner's clock at the moment when a frame was sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClockReading {
    /// The clock showed at least this time.
    pub now: Timestamp,
    /// It was at most this many units ahead of `now`.
    pub error: u32,
}

/// The bounds of a record's age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Age {
    pub min: CompactDuration,
    pub max: CompactDuration,
}

/// An estimate of the clock of a log's owner: the bounds of how far it is ahead of the local clock,
/// in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OwnerClock {
    min_offset: i64,
    max_offset: i64,
}

impl OwnerClock {
    /// Returns the clock of this process, which is known exactly.
    pub(crate) fn local(started_at: Instant) -> Self {
        let offset = signed(started_at.as_micros()).saturating_neg();
        Self { min_offset: offset, max_offset: offset }
    }

    /// Estimates the clock from a frame that arrives at `now`, at most `delay` after it was sent.
    pub(crate) fn from_reading(
        reading: ClockReading,
        delay: CompactDuration,
        now: Instant,
    ) -> Self {
        let min_offset = reading.now.as_micros().saturating_sub(signed(now.as_micros()));
        let error = u64::from(reading.error).saturating_mul(TICK_MICROS);
        let error = signed(error.saturating_add(delay.as_micros()));
        Self { min_offset, max_offset: min_offset.saturating_add(error) }
    }

    /// Returns the reading to put into a frame that is sent at `now`.
    pub(crate) fn reading(self, now: Instant) -> ClockReading {
        let earliest = unsigned(owner_micros(now, self.min_offset)) / TICK_MICROS;
        let latest = unsigned(owner_micros(now, self.max_offset)).div_ceil(TICK_MICROS);
        let error = u32::try_from(latest.saturating_sub(earliest)).unwrap_or(u32::MAX);
        ClockReading { now: Timestamp(earliest), error }
    }

    /// Returns how long before `now` a record with this timestamp was written.
    pub(crate) fn age(self, written: Timestamp, now: Instant) -> Age {
        let since =
            |offset| unsigned(owner_micros(now, offset).saturating_sub(written.as_micros()));
        // The timestamp was rounded down.
        let min = since(self.min_offset).saturating_sub(TICK_MICROS);
        let max = since(self.max_offset);
        Age {
            min: CompactDuration::from_micros(min.saturating_sub(min / DRIFT_DIVISOR)),
            max: CompactDuration::from_micros(max.saturating_add(max / DRIFT_DIVISOR)),
        }
    }

    /// Combines this estimate with the `sample` from a frame whose delay is unknown. The sample
    /// gives a new lower bound, which follows a drifting clock, and the upper bound stays
    /// unless the clock has overtaken it.
    ///
    /// Returns `None` if the sample is too far behind, which makes the error grow beyond
    /// `max_error`. Either the frame was delayed, or the owner's clock has stood still.
    pub(crate) fn followed_by(self, sample: Self, max_error: CompactDuration) -> Option<Self> {
        // Taking the greater upper bound would let members raise each other's without end.
        let is_overtaken = sample.min_offset > self.max_offset;
        let max_offset = if is_overtaken { sample.max_offset } else { self.max_offset };
        let combined = Self { min_offset: sample.min_offset, max_offset };
        let max_error = max_error.max(self.error());
        (combined.error() <= max_error).then_some(combined)
    }

    /// Extends this estimate, which was right at `from`, to records that were written up to `to`.
    /// [`age`](Self::age) allows only for the drift since a record was written.
    ///
    /// Returns `None` if the error would grow beyond `max_error`.
    pub(crate) fn extrapolated(
        self,
        from: Timestamp,
        to: Timestamp,
        max_error: CompactDuration,
    ) -> Option<Self> {
        let elapsed = unsigned(to.as_micros().saturating_sub(from.as_micros()));
        let drift = signed(elapsed / DRIFT_DIVISOR);
        let widened = Self {
            min_offset: self.min_offset.saturating_sub(drift),
            max_offset: self.max_offset.saturating_add(drift),
        };
        (widened.error() <= max_error).then_some(widened)
    }

    /// Returns `true` if the delay that `sample` allows for explains why it is behind this
    /// estimate.
    pub(crate) fn is_consistent_with(self, sample: Self) -> bool {
        self.min_offset <= sample.max_offset && sample.min_offset <= self.max_offset
    }

    fn error(self) -> CompactDuration {
        CompactDuration::from_micros(unsigned(self.max_offset.saturating_sub(self.min_offset)))
    }
}

fn owner_micros(now: Instant, offset: i64) -> i64 {
    signed(now.as_micros()).saturating_add(offset)
}

fn signed(micros: u64) -> i64 {
    i64::try_from(micros).unwrap_or(i64::MAX)
}

fn unsigned(micros: i64) -> u64 {
    u64::try_from(micros).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_ERROR: CompactDuration = CompactDuration::from_millis(500);

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    /// Returns the estimate from a frame that the owner sends at `sent`, and that arrives at
    /// `read`.
    fn sample(sent: u64, read: u64, delay: u64) -> OwnerClock {
        let reading = OwnerClock::local(at(7)).reading(at(sent));
        OwnerClock::from_reading(reading, CompactDuration::from_millis(delay), at(read))
    }

    #[test]
    fn the_true_age_is_within_the_bounds_after_any_number_of_hops() {
        let mut clock = OwnerClock::local(at(7));
        let written = clock.reading(at(1_003)).now;
        for hop in 1..=50 {
            let (sent, read) = (1_000 + hop * 17, 1_003 + hop * 17);
            let delay = CompactDuration::from_millis(6);
            clock = OwnerClock::from_reading(clock.reading(at(sent)), delay, at(read));
            let (age, true_age) =
                (clock.age(written, at(read)), CompactDuration::from_millis(hop * 17));
            assert!(age.min <= true_age && true_age <= age.max, "{hop} hops: {age:?}");
            assert!(true_age.saturating_sub(age.min).as_millis() <= 11 + hop * 13);
        }
    }

    #[test]
    fn an_age_does_not_wrap_around() {
        let clock = OwnerClock::local(Instant::ZERO);
        for secs in [328, 656, 3_600, 1 << 32] {
            let age = clock.age(Timestamp(0), Instant::from_secs(secs));
            assert!(age.min > CompactDuration::from_secs(secs / 2), "{secs} s: {age:?}");
        }
    }

    #[test]
    fn a_delayed_frame_does_not_change_an_estimate() {
        let known = sample(1_000, 1_001, 2);
        assert!(known.followed_by(sample(5_000, 5_100, 0), MAX_ERROR).is_some());
        assert_eq!(known.followed_by(sample(5_000, 8_000, 0), MAX_ERROR), None);
        assert!(!known.is_consistent_with(sample(5_000, 8_000, 0)));
        assert!(known.is_consistent_with(sample(5_000, 8_000, 3_000)));
    }

    #[test]
    fn members_that_relay_to_each_other_keep_a_small_error() {
        let mut clocks = [sample(100, 100, 2); 2];
        for step in 1..1_000 {
            let (now, first, second) = (step * 1_003, step as usize % 2, (step as usize + 1) % 2);
            clocks[first] = clocks[first].followed_by(sample(now, now, 0), MAX_ERROR).unwrap();
            let reading = clocks[first].reading(at(now + 4));
            let relayed = OwnerClock::from_reading(reading, CompactDuration::ZERO, at(now + 5));
            clocks[second] = clocks[second].followed_by(relayed, MAX_ERROR).unwrap();
            assert!(clocks[second].error() < CompactDuration::from_millis(40));
        }
    }

    #[test]
    fn slowly_growing_delays_do_not_add_up() {
        let follow = |clock: OwnerClock, step: u64| {
            clock.followed_by(sample(step * 1_000, step * 1_100, 0), MAX_ERROR)
        };
        assert_eq!((1..10).try_fold(sample(100, 100, 0), follow), None);
    }

    #[test]
    fn an_extrapolated_estimate_allows_for_the_drift_of_an_idle_log() {
        let known = sample(7, 7, 0);
        let written = Timestamp(10_000);
        let clock = known.extrapolated(Timestamp(0), written, MAX_ERROR).unwrap();
        // The owner's 100 s have taken 90 ms less or more on the local clock.
        for written_at in [99_917, 100_097] {
            let age = clock.age(written, at(written_at + 1_000));
            assert!((age.min..=age.max).contains(&CompactDuration::from_secs(1)), "{age:?}");
        }
        assert_eq!(known.extrapolated(Timestamp(0), Timestamp(360_000), MAX_ERROR), None);
    }
}
