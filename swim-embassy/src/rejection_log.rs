//! Logs rejected packets. Without a log feature, this compiles to nothing.

use swim_protocol::error::PacketError;
use swim_protocol::{Address, Instant};

/// Any host can cause a line, and writing it to a serial port blocks the runner.
#[cfg(any(feature = "defmt", feature = "log"))]
const MIN_INTERVAL: core::time::Duration = core::time::Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct RejectionLog {
    #[cfg(any(feature = "defmt", feature = "log"))]
    next_line_at: Instant,
}

impl RejectionLog {
    #[cfg(any(feature = "defmt", feature = "log"))]
    pub(crate) fn log(&mut self, from: impl Address, error: PacketError, now: Instant) {
        if now < self.next_line_at {
            return;
        }
        self.next_line_at = now.saturating_add(MIN_INTERVAL);
        // An address need not implement `defmt::Format`, so the backends need separate calls.
        #[cfg(feature = "defmt")]
        defmt::debug!("rejected a packet from {}: {}", defmt::Debug2Format(&from), error);
        #[cfg(feature = "log")]
        log::debug!("rejected a packet from {from:?}: {error}");
    }

    #[cfg(not(any(feature = "defmt", feature = "log")))]
    pub(crate) fn log(&self, _: impl Address, _: PacketError, _: Instant) {}
}
