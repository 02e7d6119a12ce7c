//! A layer whose packets wait for a slow link, so that a departure has something to flush.

use core::time::Duration;

use swim_protocol::layer::{APPLICATION_FRAME_KINDS, Frame, Layer};
use swim_protocol::unstable::NodeExt;
use swim_protocol::{Instant, Lifecycle, NodeId, Transmit};

use super::layer::SimContext;
use crate::network::second_channel::MAX_SHORT_LEN;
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
    /// The receiver, if the packets are long ones.
    pub long_packets_to: Option<NodeId>,
}

const FRAME_KIND: u8 = *APPLICATION_FRAME_KINDS.end();

/// Returns whether a frame is that of a long packet of a [`Backlog`].
pub(crate) fn is_long_frame(frame: &Frame<'_>) -> bool {
    frame.kind == FRAME_KIND && frame.body.len() > MAX_SHORT_LEN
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
        let body = &[0u8; MAX_SHORT_LEN][..self.long_packets_to.map_or(0, |_| MAX_SHORT_LEN)];
        let sent = self.long_packets_to.or(peer).and_then(|to| {
            cx.write_packet(to, buffer, |it| it.write_frame(FRAME_KIND, &body)).ok()
        });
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
