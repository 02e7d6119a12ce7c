//! Logs failures at a limited rate, because a dead peer or a port scan repeats them.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{fmt, mem};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::mismatch::Mismatch;

const WINDOW: Duration = Duration::from_secs(1);
const MAX_LINES_PER_WINDOW: u32 = 10;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The limit is for each cause, so that a port scan cannot hide an expired certificate.
const MAX_WARNINGS_PER_CAUSE: usize = 3;

#[derive(Debug)]
pub(super) struct FailureLog {
    local: SocketAddr,
    window: Mutex<Window>,
    /// Those of the last [`WARNING_INTERVAL`].
    warnings: Mutex<Vec<Warning>>,
}

#[derive(Debug)]
struct Warning {
    cause: &'static str,
    peer: IpAddr,
    logged_at: Instant,
}

#[derive(Debug)]
struct Window {
    ends_at: Instant,
    failures: u32,
}

impl FailureLog {
    pub(super) fn new(local: SocketAddr) -> Self {
        let window = Mutex::new(Window { ends_at: Instant::now(), failures: 0 });
        Self { local, window, warnings: Mutex::default() }
    }

    /// Logs a warning, or a debug line if the limit for warnings has been reached.
    pub(super) fn warn(&self, connection: fmt::Arguments<'_>, peer: IpAddr, mismatch: &Mismatch) {
        let mut warnings = self.warnings.lock();
        warnings.retain(|warning| warning.logged_at.elapsed() < WARNING_INTERVAL);
        let mut similar = warnings.iter().filter(|warning| warning.cause == mismatch.cause);
        if similar.clone().count() >= MAX_WARNINGS_PER_CAUSE || similar.any(|it| it.peer == peer) {
            return self.log(format_args!("the connection {connection} failed: {mismatch}"));
        }
        warnings.push(Warning { cause: mismatch.cause, peer, logged_at: Instant::now() });
        tracing::warn!(local = %self.local, "the connection {connection} failed: {mismatch}");
    }

    pub(super) fn log(&self, failure: fmt::Arguments<'_>) {
        let mut window = self.window.lock();
        let now = Instant::now();
        if now >= window.ends_at {
            window.ends_at = now + WINDOW;
            let suppressed = mem::take(&mut window.failures).saturating_sub(MAX_LINES_PER_WINDOW);
            if suppressed > 0 {
                tracing::debug!(local = %self.local, "suppressed {suppressed} more failures");
            }
        }
        window.failures = window.failures.saturating_add(1);
        if window.failures <= MAX_LINES_PER_WINDOW {
            tracing::debug!(local = %self.local, "{failure}");
        }
    }
}
