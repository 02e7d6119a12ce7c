//! The operating system's clock, for drivers that have `std`.

use core::time::Duration;

use crate::time::Instant;

/// A monotonic clock from which a driver takes the `now` of each call. Use one clock for all calls
/// on a node.
///
/// On Linux, Android and macOS it keeps running while the machine is suspended, so that the node
/// notices that its member table is stale. On other systems it is [`std::time::Instant`].
///
/// ```
/// let clock = swim_protocol::Clock::start();
/// let earlier = clock.now();
/// assert!(clock.now() >= earlier);
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started_at: Duration,
}

impl Clock {
    /// Starts a clock at [`Instant::ZERO`].
    pub fn start() -> Self {
        Self { started_at: system_time() }
    }

    /// Returns the current time.
    pub fn now(self) -> Instant {
        Instant::ZERO.saturating_add(system_time().saturating_sub(self.started_at))
    }
}

/// Returns the time since an arbitrary moment. On these systems, [`std::time::Instant`] stops
/// during a suspend.
#[cfg(any(target_os = "linux", target_os = "android", target_os = "macos"))]
fn system_time() -> Duration {
    use nix::time::ClockId;

    #[cfg(not(target_os = "macos"))]
    let clock = ClockId::CLOCK_BOOTTIME;
    #[cfg(target_os = "macos")]
    let clock = ClockId::from_raw(nix::libc::CLOCK_MONOTONIC_RAW);
    // Like `std`, this panics rather than let the time stand still.
    #[expect(clippy::expect_used, reason = "no input can make this fail")]
    clock.now().expect("the system has this clock").into()
}

#[cfg(not(any(target_os = "linux", target_os = "android", target_os = "macos")))]
fn system_time() -> Duration {
    use std::sync::LazyLock;

    static EPOCH: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    EPOCH.elapsed()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {

    use std::string::ToString;

    use super::*;

    /// A time namespace advances only the clock that runs during a suspend, as a suspend does. This
    /// test therefore runs itself in one, and passes on its clock.
    #[test]
    #[ignore = "slow"]
    fn the_clock_keeps_running_while_the_machine_is_suspended() {
        let arguments = ["--time", "--boottime=3600", "--fork"];
        let now = Clock::start().started_at.as_micros().to_string();
        let inside = swim_test_support::enter_namespaces(&arguments, "SWIM_TEST_STARTED_AT", &now);
        let Some(micros) = inside else { return };
        let clock = Clock { started_at: Duration::from_micros(micros.parse().unwrap()) };
        assert!(clock.now() >= Instant::from_secs(3_600), "{:?}", clock.now());
    }
}
