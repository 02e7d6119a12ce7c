//! A layer that delays the node's departures.

use core::time::Duration;

use swim_protocol::Instant;
use swim_protocol::layer::{Context, Layer};
use swim_protocol::storage::Storage;

use super::setup::Addr;

/// Sends nothing, but behaves as if it waited for acks before each departure.
#[derive(Clone, Copy)]
pub(super) struct SlowLayer {
    pub flush_time: Duration,
    /// Whether it gives up after that time.
    pub loses_data: bool,
}

impl<S: Storage> Layer<Addr, S> for SlowLayer {
    fn flush(&mut self, cx: &mut Context<'_, Addr, S>, requested_at: Instant) -> Option<Instant> {
        let flushed_at = requested_at + self.flush_time;
        if cx.now() < flushed_at {
            return Some(flushed_at);
        }
        if self.loses_data {
            cx.report_unconfirmed_data();
        }
        None
    }
}
