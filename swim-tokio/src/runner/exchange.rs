//! Sends the packets of messages and state, after those of the node.

use std::future;

use tokio::task;

use crate::network::Channel;

use super::Runner;

/// Packets with messages that are sent in one round: as many as fit a small socket buffer. Then the
/// runner reads datagrams and fires timers again, so that long messages do not delay membership.
const PACKETS_PER_ROUND: usize = 64;

/// Packets with messages that were left for the next round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Backlog {
    Empty,
    /// There may be more.
    Waiting,
    /// The buffer of the socket is full.
    Blocked,
}

impl Backlog {
    /// Waits until the next packets can be sent, and lets other tasks run before. Cancel safe.
    pub(super) async fn ready(self, channel: &Channel) {
        match self {
            Self::Empty => future::pending().await,
            Self::Waiting => task::yield_now().await,
            Self::Blocked => channel.writable().await,
        }
    }
}

impl Runner {
    /// Sends some packets of the layers. Call this at the end of a round.
    pub(super) fn send_layer_packets(&mut self) {
        #[cfg(feature = "messages")]
        self.deliver_messages();
        self.backlog = self.send_batch();
    }

    fn send_batch(&mut self) -> Backlog {
        let now = self.clock.now();
        for _ in 0..PACKETS_PER_ROUND {
            // `flush` has sent the packets of the node, so this one belongs to a layer.
            let Some(transmit) = self.node.poll_transmit(now, &mut self.packet) else {
                return Backlog::Empty;
            };
            let is_sent = self.send(&transmit);
            let mut counters = self.shared.counters.lock();
            counters.layer_packets_sent += 1;
            counters.layer_bytes_sent += transmit.len as u64;
            if !is_sent {
                return Backlog::Blocked;
            }
        }
        Backlog::Waiting
    }
}
