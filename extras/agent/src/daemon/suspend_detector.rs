//! Detects that the process was suspended, for example by SIGSTOP, a frozen container or system
//! sleep. After resuming, the agent's state is stale until packets from other members arrive.

use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use tokio::time::{Instant, sleep, sleep_until};

use crate::daemon::lock;

/// The interval between clock checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A gap of this length between clock checks means that the process was suspended.
const MIN_SUSPEND_GAP: Duration = Duration::from_millis(750);
/// How long responses are delayed after the process resumes.
const CATCH_UP_DELAY: Duration = Duration::from_millis(300);

pub struct SuspendDetector(Mutex<ClockState>);

struct ClockState {
    /// The wall-clock time of the last check, which keeps advancing during system sleep. If an
    /// operator adjusts the clock, responses are delayed once unnecessarily.
    seen_at: SystemTime,
    ready_at: Instant,
}

impl SuspendDetector {
    pub fn new() -> Self {
        Self(Mutex::new(ClockState { seen_at: SystemTime::now(), ready_at: Instant::now() }))
    }

    /// Checks the clock periodically until the agent stops.
    pub async fn watch_clock(&self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            self.record_clock_reading(SystemTime::now(), Instant::now());
        }
    }

    /// Waits for the catch-up delay if the process has just resumed. Cancel safe.
    pub async fn wait_until_caught_up(&self) {
        let now = Instant::now();
        let ready_at = self.record_clock_reading(SystemTime::now(), now);
        if ready_at > now {
            sleep_until(ready_at).await;
        }
    }

    /// Records the current clock reading, and returns the time at which the agent counts as caught
    /// up after a suspension.
    fn record_clock_reading(&self, time: SystemTime, now: Instant) -> Instant {
        let mut times = lock(&self.0);
        if time.duration_since(times.seen_at).is_ok_and(|passed| passed >= MIN_SUSPEND_GAP) {
            times.ready_at = now + CATCH_UP_DELAY;
        }
        times.seen_at = time;
        times.ready_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_delayed_only_after_a_suspend() {
        let wakeups = SuspendDetector::new();
        let (time, now) = (SystemTime::now(), Instant::now());
        assert!(wakeups.record_clock_reading(time + CHECK_INTERVAL, now) <= now);
        let stopped = CHECK_INTERVAL + MIN_SUSPEND_GAP;
        assert_eq!(wakeups.record_clock_reading(time + stopped, now), now + CATCH_UP_DELAY);
        assert_eq!(
            wakeups.record_clock_reading(time + stopped + CHECK_INTERVAL, now),
            now + CATCH_UP_DELAY
        );
        // The clock was set back.
        assert_eq!(wakeups.record_clock_reading(time, now), now + CATCH_UP_DELAY);
    }
}
