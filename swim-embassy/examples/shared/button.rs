//! Waits for a button by polling, because not every board's button can raise an interrupt. All
//! example boards share this file.

use embassy_time::{Duration, Timer};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until `is_pressed` changes from `false` to `true`.
pub async fn wait_for_press(mut is_pressed: impl FnMut() -> bool) {
    // On a board with other wiring, the pin may read as pressed from the start.
    while is_pressed() {
        Timer::after(POLL_INTERVAL).await;
    }
    while !is_pressed() {
        Timer::after(POLL_INTERVAL).await;
    }
}
