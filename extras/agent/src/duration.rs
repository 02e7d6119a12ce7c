//! Durations on the command line, such as `250ms`, `1.5s`, `2m` or `1h`, and their ranges.

use std::ops::RangeInclusive;
use std::time::Duration;

use humantime::{format_duration, parse_duration};

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);

/// Any duration from 1ms to 1day.
pub fn up_to_a_day(text: &str) -> Result<Duration, String> {
    within(text, MILLISECOND..=DAY)
}

/// The range of `Config::pause_tolerance` and `Config::probe_interval`.
pub fn up_to_an_hour(text: &str) -> Result<Duration, String> {
    within(text, MILLISECOND..=HOUR)
}

/// The range of `Config::tombstone_time`.
pub fn up_to_a_month(text: &str) -> Result<Duration, String> {
    within(text, SECOND..=30 * DAY)
}

/// A duration within `range`.
pub fn within(text: &str, range: RangeInclusive<Duration>) -> Result<Duration, String> {
    let [least, most] = [range.start(), range.end()].map(|time| format_duration(*time));
    match parse_duration(text) {
        Ok(duration) if range.contains(&duration) => Ok(duration),
        _ => Err(format!("expected a duration such as 250ms or 1.5s, from {least} to {most}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_outside_their_range_are_rejected() {
        assert_eq!(up_to_an_hour("1.5s"), Ok(Duration::from_millis(1_500)));
        assert_eq!(up_to_an_hour("1m 30s"), Ok(Duration::from_secs(90)));
        assert_eq!(up_to_a_month("30days"), Ok(30 * DAY));
        for text in ["", "s", "5", "-1s", "0s", "61m", "1us", "9999999999999h"] {
            assert!(up_to_an_hour(text).is_err(), "{text}");
        }
    }
}
