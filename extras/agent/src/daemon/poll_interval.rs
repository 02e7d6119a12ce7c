//! The timer for status that has to be polled.

use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior, interval};

/// How often the agent polls for status changes that the swim library does not report as events. A
/// change that is reverted within one interval may go unreported.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns a timer that ticks immediately and then every [`POLL_INTERVAL`].
pub fn new_poll_interval() -> Interval {
    let mut timer = interval(POLL_INTERVAL);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    timer
}
