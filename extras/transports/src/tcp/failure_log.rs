//! Logs failures at a limited rate, because a dead peer or a port scan repeats them.

use std::net::SocketAddr;
use std::time::Duration;
use std::{fmt, mem};

use parking_lot::Mutex;
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(1);
const MAX_LINES_PER_WINDOW: u32 = 10;

#[derive(Debug)]
pub(super) struct FailureLog {
    local: SocketAddr,
    window: Mutex<Window>,
}

#[derive(Debug)]
struct Window {
    ends_at: Instant,
    failures: u32,
}

impl FailureLog {
    pub(super) fn new(local: SocketAddr) -> Self {
        Self { local, window: Mutex::new(Window { ends_at: Instant::now(), failures: 0 }) }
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
