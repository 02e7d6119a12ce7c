//! Converts the tokio runtime's clock to `swim_protocol::Instant`.

use std::time::{Duration, SystemTime};

use tokio::time;

/// The maximum duration of a single sleep. Waking up early is harmless.
const MAX_SLEEP: Duration = Duration::from_secs(3_600);

/// A monotonic clock that measures the time since the member started.
///
/// On Linux and macOS, the clock keeps running while the machine is suspended. A member must
/// notice that its machine was suspended, or it would suspect other members because of the acks
/// that it missed. Other systems use [`std::time::Instant`], whose behavior during a suspend is
/// platform-specific. A paused virtual machine cannot detect that it was paused.
///
/// tokio's timers do not advance while the machine is suspended. After a resume, the first incoming
/// datagram wakes the runner before those timers do.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    epoch: time::Instant,
    /// The total time that the machine had been suspended before the member started.
    suspended_before: Duration,
    /// The simulated wall-clock time at startup, in tests. If set, no system clock is read.
    simulated_start: Option<SystemTime>,
}

impl Clock {
    pub(crate) fn start(simulated_start: Option<SystemTime>) -> Self {
        Self { epoch: time::Instant::now(), suspended_before: suspended_time(), simulated_start }
    }

    /// Returns the current time.
    pub fn now(self) -> swim_protocol::Instant {
        self.now_with_suspended_time(if self.simulated_start.is_some() {
            Duration::ZERO
        } else {
            suspended_time()
        })
    }

    /// Returns the current wall-clock time.
    pub fn system_time(self) -> SystemTime {
        self.simulated_start.map_or_else(SystemTime::now, |start| start + self.epoch.elapsed())
    }

    /// Returns the wall-clock time since the Unix epoch, or zero if the clock is set before the
    /// epoch.
    #[cfg(feature = "unstable")]
    pub fn unix_time(self) -> Duration {
        self.system_time().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
    }

    fn now_with_suspended_time(self, suspended_time: Duration) -> swim_protocol::Instant {
        let suspended_time = suspended_time.saturating_sub(self.suspended_before);
        swim_protocol::Instant::ZERO.saturating_add(self.epoch.elapsed() + suspended_time)
    }

    /// Sleeps until `deadline`, or for an hour if that is shorter.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, because it changes nothing.
    #[cfg(any(feature = "unstable", test))]
    pub async fn sleep_until(self, deadline: Option<swim_protocol::Instant>) {
        time::sleep(self.sleep_time(deadline)).await;
    }

    /// Returns the time until `deadline`, or an hour if that is shorter.
    pub(crate) fn sleep_time(self, deadline: Option<swim_protocol::Instant>) -> Duration {
        let wait = deadline.map(|deadline| deadline.saturating_duration_since(self.now()));
        wait.map_or(MAX_SLEEP, |wait| wait.min(MAX_SLEEP))
    }
}

/// Returns the total time that the machine has been suspended since it booted.
#[cfg(any(target_os = "linux", target_os = "macos"))]
fn suspended_time() -> Duration {
    use nix::libc;
    use nix::time::{ClockId, clock_gettime};

    // The two clocks run at the same rate, but only the first runs during a suspend.
    #[cfg(target_os = "linux")]
    let (total, awake) = (libc::CLOCK_BOOTTIME, libc::CLOCK_MONOTONIC);
    #[cfg(target_os = "macos")]
    let (total, awake) = (libc::CLOCK_MONOTONIC_RAW, libc::CLOCK_UPTIME_RAW);

    let read = |id| clock_gettime(ClockId::from_raw(id)).map_or(Duration::ZERO, Duration::from);
    // In this order, a stall between the two reads is not mistaken for a suspend.
    let since_boot = read(total);
    since_boot.saturating_sub(read(awake))
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
fn suspended_time() -> Duration {
    Duration::ZERO
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sleep_until_wakes_at_the_deadline() {
        let clock = Clock::start(None);
        let deadline = swim_protocol::Instant::from_millis(250);
        clock.sleep_until(Some(deadline)).await;
        assert!(clock.now() >= deadline);
        assert!(clock.now() < deadline.saturating_add(Duration::from_millis(3)));
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_deadline_the_sleep_still_ends() {
        let clock = Clock::start(None);
        clock.sleep_until(None).await;
        assert!(clock.now() >= swim_protocol::Instant::ZERO.saturating_add(MAX_SLEEP));
    }

    #[tokio::test(start_paused = true)]
    async fn a_suspension_counts_and_those_before_the_start_do_not() {
        let hour = Duration::from_secs(3_600);
        let clock = Clock { suspended_before: hour, ..Clock::start(None) };
        assert_eq!(clock.now_with_suspended_time(hour), swim_protocol::Instant::ZERO);
        assert_eq!(
            clock.now_with_suspended_time(hour * 3),
            swim_protocol::Instant::ZERO.saturating_add(hour * 2)
        );
        // Simulates a stall between the two clock reads.
        assert_eq!(clock.now_with_suspended_time(Duration::ZERO), swim_protocol::Instant::ZERO);
    }
}
