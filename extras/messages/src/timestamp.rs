//! Compact 16-bit timestamps that record when a message was written.

use swim_protocol::CompactDuration as Duration;

use serde::{Deserialize, Serialize};
use swim_protocol::Instant;

/// Resolution of a timestamp, in microseconds.
const TICK_MICROS: u64 = 10_000;

/// The greatest age that a timestamp can represent. A timestamp wraps around at about twice this
/// age.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(300);

/// A timestamp from the clock of the member that writes a log. It counts in units of 10 ms and
/// wraps around after 655 s. Each reader tracks the offset between the owner's clock and the local
/// clock, so members do not need synchronized clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Timestamp(#[serde(with = "postcard::fixint::le")] u16);

/// Half the range of a timestamp. A larger difference between two timestamps is interpreted as
/// negative.
const HALF_RANGE: u16 = u16::MAX / 2;

impl Timestamp {
    /// Creates a timestamp on the local clock.
    pub(crate) const fn new(now: Instant) -> Self {
        Self((now.as_micros() / TICK_MICROS) as u16)
    }

    /// Converts this timestamp to a clock that is `offset` ahead of the local clock.
    #[must_use]
    pub(crate) const fn add_offset(self, offset: Self) -> Self {
        Self(self.0.wrapping_add(offset.0))
    }

    /// Returns the offset between two clocks, given their readings `self` and `other` at the same
    /// moment.
    #[must_use]
    pub(crate) const fn offset_from(self, other: Self) -> Self {
        Self(self.0.wrapping_sub(other.0))
    }

    /// Returns the time from this timestamp to `now`, or zero if the timestamp is in the future.
    pub(crate) const fn age(self, now: Self) -> Duration {
        match now.0.wrapping_sub(self.0) {
            units @ 0..=HALF_RANGE => {
                Duration::from_micros((units as u64).saturating_mul(TICK_MICROS))
            }
            _ => Duration::ZERO,
        }
    }

    /// Combines this estimate of the offset between two clocks with a new sample, and returns the
    /// new estimate. Network delay can only make a sample too low, so a higher sample is adopted
    /// immediately. A lower sample moves the estimate by one unit, which is enough to follow drift,
    /// however long its packet was delayed.
    #[must_use]
    pub(crate) const fn with_offset_sample(self, measured: Self) -> Self {
        match self.0.wrapping_sub(measured.0) {
            1..=HALF_RANGE => Self(self.0.wrapping_sub(1)),
            _ => measured,
        }
    }

    /// Returns the timestamp that is `age` earlier than this one.
    #[must_use]
    pub(crate) fn earlier_by(self, age: Duration) -> Self {
        Self(self.0.wrapping_sub((age.min(MAX_AGE).as_micros() / TICK_MICROS) as u16))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> Timestamp {
        Timestamp::new(Instant::from_secs(secs))
    }

    #[test]
    fn ages_are_right_across_the_wrap() {
        assert_eq!(at(655).age(at(660)), Duration::from_secs(5));
        assert_eq!(at(660).earlier_by(Duration::from_secs(5)), at(655));
        assert_eq!(at(660).age(at(655)), Duration::ZERO, "later");
        assert_eq!(at(400).age(at(700)), MAX_AGE);
    }

    #[test]
    fn a_late_packet_hardly_changes_a_clock() {
        let clock = at(100).with_offset_sample(at(92));
        assert_eq!(clock.age(at(100)), Duration::from_millis(10));
        assert_eq!(clock.with_offset_sample(at(101)), at(101));
    }
}
