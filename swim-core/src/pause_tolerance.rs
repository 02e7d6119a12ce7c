//! The pause tolerance that a member announces in its record.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::time::CompactDuration;

/// The greatest tolerance that can be configured, and that a received record can claim.
pub(crate) const MAX_PAUSE_TOLERANCE: Duration = Duration::from_secs(3_600);

/// The tolerance of the slowest preset.
pub(crate) const MAX_TIME_TO_RESPOND: CompactDuration = CompactDuration::from_secs(30);

/// Returns the part of `tolerance` that times anything but a death. The rest only keeps the place
/// of a member that is down.
pub(crate) fn time_to_respond(tolerance: CompactDuration) -> CompactDuration {
    tolerance.min(MAX_TIME_TO_RESPOND)
}

/// Each power of ten has the factors 1 to 9.75, in quarters.
const CODES_PER_DECADE: u32 = 36;

const QUARTER_MILLISECOND: CompactDuration = CompactDuration::from_micros(250);

/// A member's [`pause_tolerance`](crate::Config::pause_tolerance), encoded in one byte. A greater
/// code stands for a longer time, and the values of all presets are exact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PauseTolerance(pub u8);

impl PauseTolerance {
    /// Stands for the tolerance of a member whose record is unknown.
    pub(crate) const MAX: Self = Self(u8::MAX);

    /// Encodes `time`, which is rounded up by less than a quarter.
    pub const fn at_least(time: CompactDuration) -> Self {
        let mut code = 0;
        while code < u8::MAX && Self(code).duration().as_micros() < time.as_micros() {
            code = code.saturating_add(1);
        }
        Self(code)
    }

    /// Returns the time that the code stands for, but at most an hour.
    #[cfg_attr(feature = "std", inline)]
    pub const fn duration(self) -> CompactDuration {
        let code = self.0 as u32;
        let quarters = (code % CODES_PER_DECADE).saturating_add(4);
        // Unlike `pow`, this has no loop, so the compiler can drop it if the result is unused.
        let decade = match code / CODES_PER_DECADE {
            0 => 1,
            1 => 10,
            2 => 100,
            3 => 1_000,
            4 => 10_000,
            5 => 100_000,
            6 => 1_000_000,
            _ => 10_000_000,
        };
        let factor = quarters.saturating_mul(decade);
        let time = QUARTER_MILLISECOND.saturating_mul(factor);
        let max = const { CompactDuration::from_std(MAX_PAUSE_TOLERANCE) };
        if time.as_micros() < max.as_micros() { time } else { max }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn announced(time: Duration) -> Duration {
        PauseTolerance::at_least(time.into()).duration().into()
    }

    #[test]
    fn the_tolerances_of_the_presets_and_the_guides_are_exact() {
        let presets = [Config::lan(), Config::lan_fast(), Config::wan(), Config::local()];
        let presets = presets.into_iter().chain([Config::radio()]).map(|it| it.pause_tolerance);
        for time in presets.chain([250, 7_000, 15_000, 60_000].map(Duration::from_millis)) {
            assert_eq!(announced(time), time);
        }
    }

    #[test]
    fn other_tolerances_are_rounded_up_by_less_than_a_quarter() {
        for time in (1..=3_600_000).step_by(97).map(Duration::from_millis) {
            assert!((time..time * 5 / 4).contains(&announced(time)), "{time:?}");
        }
    }

    #[test]
    fn no_code_stands_for_more_than_the_configurable_maximum() {
        let times = (0..=u8::MAX).map(|code| Duration::from(PauseTolerance(code).duration()));
        assert!(times.clone().is_sorted());
        assert_eq!(times.max(), Some(MAX_PAUSE_TOLERANCE));
    }
}
