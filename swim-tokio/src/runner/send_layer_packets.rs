//! Sends the packets of the layers, in batches and after the membership packets.

use std::future;

use swim_protocol::Layered;
use tokio::task;

use crate::network::SocketOrTransport;

use super::Runner;

/// The maximum number of layer packets sent per iteration of the event loop, chosen to fit in a
/// small socket buffer. Between batches the runner reads datagrams and fires timers, so large
/// messages do not delay the membership protocol.
const MAX_PACKETS_PER_BATCH: usize = 64;

/// Whether layer packets are left over for the next iteration of the event loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LayerSendStatus {
    Empty,
    /// The last batch was full, so more packets may be pending.
    Pending,
    /// The socket's send buffer is full.
    Blocked,
}

impl LayerSendStatus {
    /// Waits until the next batch can be sent, yielding to other tasks first. Cancel safe.
    pub(super) async fn wait_until_sendable(self, channel: &SocketOrTransport) {
        match self {
            Self::Empty => future::pending().await,
            Self::Pending => task::yield_now().await,
            Self::Blocked => channel.writable().await,
        }
    }
}

impl Runner {
    /// Sends one batch of layer packets. Call this at the end of each iteration of the event loop.
    pub(super) fn send_layer_packets(&mut self) {
        self.backlog = self.send_layer_batch();
    }

    fn send_layer_batch(&mut self) -> LayerSendStatus {
        let now = self.clock.now();
        for _ in 0..MAX_PACKETS_PER_BATCH {
            // The node's packets have already been flushed, so this packet belongs to a layer.
            let mut layered = Layered::new(&mut self.node, &mut self.layers);
            let Some(transmit) = layered.poll_transmit(now, &mut self.send_buffer) else {
                return LayerSendStatus::Empty;
            };
            let is_sent = self.send_packet(&transmit);
            let mut counters = self.shared.counters.lock();
            counters.layer_packets_sent += 1;
            counters.layer_bytes_sent += transmit.len as u64;
            if !is_sent {
                return LayerSendStatus::Blocked;
            }
        }
        LayerSendStatus::Pending
    }
}
