//! Parsers with range checks for command-line durations, such as `250ms`, `1.5s`, `2m` or `1h`.

use std::ops::RangeInclusive;
use std::time::Duration;

use humantime::{format_duration, parse_duration};

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);

/// Parses a duration between 1 ms and one day.
pub fn parse_up_to_day(text: &str) -> Result<Duration, String> {
    parse_in_range(text, MILLISECOND..=DAY)
}

/// Parses a duration between 1 ms and one hour, the valid range of `Config::pause_tolerance` and
/// `Config::probe_interval`.
pub fn parse_up_to_hour(text: &str) -> Result<Duration, String> {
    parse_in_range(text, MILLISECOND..=HOUR)
}

/// Parses a duration between 1 s and 30 days, the valid range of `Config::tombstone_timeout`.
pub fn parse_up_to_month(text: &str) -> Result<Duration, String> {
    parse_in_range(text, SECOND..=30 * DAY)
}

/// Parses a duration and checks that it is within `range`.
pub fn parse_in_range(text: &str, range: RangeInclusive<Duration>) -> Result<Duration, String> {
    let [min, max] = [range.start(), range.end()].map(|time| format_duration(*time));
    match parse_duration(text) {
        Ok(duration) if range.contains(&duration) => Ok(duration),
        _ => Err(format!("expected a duration such as 250ms or 1.5s, from {min} to {max}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_outside_their_range_are_rejected() {
        assert_eq!(parse_up_to_hour("1.5s"), Ok(Duration::from_millis(1_500)));
        assert_eq!(parse_up_to_hour("1m 30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_up_to_month("30days"), Ok(30 * DAY));
        for text in ["", "s", "5", "-1s", "0s", "61m", "1us", "9999999999999h"] {
            assert!(parse_up_to_hour(text).is_err(), "{text}");
        }
    }
}
