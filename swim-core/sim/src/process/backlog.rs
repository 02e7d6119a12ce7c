//! A layer whose packets wait for a slow link, so that a departure has something to flush.

use core::time::Duration;

use swim_protocol::layer::{APPLICATION_FRAME_KINDS, Layer};
use swim_protocol::unstable::NodeExt;
use swim_protocol::{Instant, Lifecycle, Transmit};

use super::layer::SimContext;
use crate::scenario::SimAddress;
use crate::storage::SimStorage;

/// How long the link takes for one packet of a [`Backlog`].
pub(crate) const BACKLOG_PACKET_TIME: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The number of packets that are queued.
    pub len: u16,
    /// Whether the link is busy, so that the driver polls only the node.
    pub is_link_busy: bool,
}

struct DefaultFlush;

impl Layer<SimAddress, SimStorage> for DefaultFlush {}

impl Layer<SimAddress, SimStorage> for Backlog {
    fn poll_transmit(
        &mut self,
        cx: &mut SimContext<'_>,
        buffer: &mut [u8],
    ) -> Option<Transmit<SimAddress>> {
        // What a node still has after its leave must stay visible to the checks.
        if self.len == 0 || cx.lifecycle() != Lifecycle::Alive {
            return None;
        }
        let peer = cx.members().find(|it| it.id != cx.id() && it.is_available()).map(|it| it.id);
        let kind = *APPLICATION_FRAME_KINDS.end();
        let sent =
            peer.and_then(|to| cx.write_packet(to, buffer, |it| it.write_frame(kind, &0u8)).ok());
        self.len = if sent.is_some() { self.len - 1 } else { 0 };
        self.is_link_busy = sent.is_some();
        sent
    }

    fn flush(&mut self, cx: &mut SimContext<'_>, requested_at: Instant) -> Option<Instant> {
        // Packets without a recipient are not worth a wait.
        if cx.is_alone() {
            self.len = 0;
        }
        DefaultFlush.flush(cx, requested_at)
    }
}
