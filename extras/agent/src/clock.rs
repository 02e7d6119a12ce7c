//! The time of day, and durations in milliseconds.

use std::time::{Duration, SystemTime};

/// Unix time in milliseconds, by the clock of the system.
pub fn unix_ms() -> u64 {
    unix_ms_of(SystemTime::now())
}

/// A time of the system as Unix time in milliseconds. 0 before 1970.
pub fn unix_ms_of(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, millis)
}

/// The time of the system at this Unix time.
pub fn at_unix_ms(unix_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms)
}

/// Whole milliseconds of a duration.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
