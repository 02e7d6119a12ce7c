//! systemd readiness and watchdog notifications for units with `Type=notify`. Without systemd,
//! these functions do nothing.

use swim_cluster::Cluster;

/// Sends `state` to systemd: `READY=1`, `STOPPING=1` or `WATCHDOG=1`.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "no systemd"))]
pub fn notify(state: &str) {
    #[cfg(target_os = "linux")]
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Custom(state)]) {
        tracing::warn!("cannot notify systemd of the agent's state: {error}");
    }
}

/// Feeds the systemd watchdog (`WatchdogSec=`) for as long as the node is responsive. Returns
/// immediately if no watchdog is configured.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "no watchdog"))]
pub async fn feed_watchdog(swim: Cluster) {
    #[cfg(target_os = "linux")]
    if let Some(timeout) = sd_notify::watchdog_enabled() {
        let mut ticks = tokio::time::interval(timeout / 2);
        loop {
            ticks.tick().await;
            // The protocol thread answers this call, which proves that it is still responsive.
            if swim.key_ids().await.is_err() {
                return;
            }
            notify("WATCHDOG=1");
        }
    }
}
