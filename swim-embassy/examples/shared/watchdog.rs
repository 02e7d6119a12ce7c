//! Lets a hardware watchdog restart the board when its SWIM runner hangs or has stopped. All
//! example boards share this file.

use embassy_time::{Duration, Timer};
use swim_embassy::Swim;
use swim_embassy::swim_protocol::driver::WaitingFor;

/// Erasing the epoch's sector blocks an STM32F4 for up to 4 s. An RP2040 allows at most 8.3 s.
pub const TIMEOUT: Duration = Duration::from_secs(8);
const FEED_INTERVAL: Duration = Duration::from_secs(1);

/// Calls `feed` for as long as the runner works. A board without a link or a peer keeps running.
pub async fn guard(swim: Swim<'_, 32, 32>, mut feed: impl FnMut()) {
    while !swim.is_closed() {
        if swim.waiting_for() != Some(WaitingFor::Runner) {
            feed();
        }
        Timer::after(FEED_INTERVAL).await;
    }
}
