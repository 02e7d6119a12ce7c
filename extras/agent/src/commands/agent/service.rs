//! Tells systemd the state of a unit with `Type=notify`. Does nothing elsewhere.

use swim_tokio::Swim;

/// The state is `READY=1`, `STOPPING=1` or `WATCHDOG=1`.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "no systemd"))]
pub fn notify(state: &str) {
    #[cfg(target_os = "linux")]
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Custom(state)]) {
        tracing::warn!("cannot tell systemd the state of the agent: {error}");
    }
}

/// Tells the watchdog of systemd (`WatchdogSec=`) that the member works, until it has ended.
/// Without a watchdog, this returns at once.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "no watchdog"))]
pub async fn feed_watchdog(swim: Swim) {
    #[cfg(target_os = "linux")]
    if let Some(timeout) = sd_notify::watchdog_enabled() {
        let mut feedings = tokio::time::interval(timeout / 2);
        loop {
            feedings.tick().await;
            // The answer of the protocol, which has a thread of its own.
            if swim.diagnostics().stats().await.is_err() {
                return;
            }
            notify("WATCHDOG=1");
        }
    }
}
