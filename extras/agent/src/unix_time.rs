//! Conversions between wall-clock time, durations and milliseconds.

use std::time::{Duration, SystemTime};

/// Returns the current wall-clock time as Unix time in milliseconds.
pub fn now_unix_ms() -> u64 {
    to_unix_ms(SystemTime::now())
}

/// Converts a `SystemTime` to Unix time in milliseconds. Returns 0 for times before 1970.
pub fn to_unix_ms(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, duration_to_ms)
}

/// Converts Unix time in milliseconds to a `SystemTime`.
pub fn from_unix_ms(unix_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms)
}

/// Returns a duration in whole milliseconds, saturating at `u64::MAX`.
pub fn duration_to_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
