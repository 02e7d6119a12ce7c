//! Sends the packets of messages and state, after those of the node.

use std::future;

use swim_protocol::PacketWriter;
use tokio::task;

use crate::network::Datagrams;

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
    pub(super) async fn ready(self, datagrams: &Datagrams) {
        match self {
            Self::Empty => future::pending().await,
            Self::Waiting => task::yield_now().await,
            Self::Blocked => datagrams.writable().await,
        }
    }
}

impl Runner {
    /// Does what is due for messages and state, and sends some of their packets. Call this at the
    /// end of a round.
    pub(super) fn exchange_messages(&mut self) {
        let now = self.clock.now();
        #[cfg(feature = "messages")]
        if let Some(messaging) = &mut self.messaging {
            messaging.handle_timeout(&self.node, now);
            messaging.deliver(&self.node);
        }
        #[cfg(feature = "state")]
        if let Some(mut replica) = self.shared.view.replica() {
            replica.handle_timeout(&self.node, &self.shared.view, now);
            // A member that is about to stop would take the writes with it.
            if self.leave_at.is_none() && self.is_alive() {
                replica.send_acks(now);
            }
        }
        self.backlog = self.send_messages();
    }

    fn send_messages(&mut self) -> Backlog {
        let now = self.clock.now();
        for _ in 0..PACKETS_PER_ROUND {
            let mut write = |to, fill: &mut dyn FnMut(&mut PacketWriter<'_>)| {
                self.node.write_to(to, now, &mut self.packet, fill)
            };
            let mut transmit = None;
            #[cfg(feature = "messages")]
            if let Some(messaging) = &mut self.messaging {
                transmit = messaging.messages.poll_transmit(now, &mut write);
            }
            // Messages go first.
            #[cfg(feature = "state")]
            if transmit.is_none()
                && let Some(mut replica) = self.shared.view.replica()
            {
                transmit = replica.state.poll_transmit(now, &mut write);
            }
            match transmit {
                Some(transmit) if self.send(&transmit) => {}
                Some(_) => return Backlog::Blocked,
                None => return Backlog::Empty,
            }
        }
        Backlog::Waiting
    }
}
