//! Logs rejected and dropped packets. Without a log feature, this compiles to nothing.

use swim_protocol::error::PacketError;
use swim_protocol::{Address, Instant};

use crate::transport::TransportError;

/// Any host can cause a line, and writing it to a serial port blocks the runner.
#[cfg(any(feature = "defmt", feature = "log"))]
const MIN_INTERVAL: core::time::Duration = core::time::Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct RejectionLog {
    #[cfg(any(feature = "defmt", feature = "log"))]
    next_line_at: Instant,
}

#[cfg(any(feature = "defmt", feature = "log"))]
impl RejectionLog {
    pub(crate) fn log(&mut self, from: impl Address, error: PacketError, now: Instant) {
        if !self.may_log(now) {
            return;
        }
        // An address need not implement `defmt::Format`, so the backends need separate calls.
        #[cfg(feature = "defmt")]
        defmt::debug!("rejected a packet from {}: {}", defmt::Debug2Format(&from), error);
        #[cfg(feature = "log")]
        log::debug!("rejected a packet from {from:?}: {error}");
    }

    pub(crate) fn log_dropped(&mut self, error: TransportError, now: Instant) {
        if self.may_log(now) {
            debug!("dropped a datagram: {}", error);
        }
    }

    fn may_log(&mut self, now: Instant) -> bool {
        let is_due = now >= self.next_line_at;
        if is_due {
            self.next_line_at = now.saturating_add(MIN_INTERVAL);
        }
        is_due
    }
}

#[cfg(not(any(feature = "defmt", feature = "log")))]
impl RejectionLog {
    pub(crate) fn log(&self, _: impl Address, _: PacketError, _: Instant) {}

    pub(crate) fn log_dropped(&self, _: TransportError, _: Instant) {}
}
