//! Implements [`Layer`] for [`Messages`], so that it can run in a
//! [`Layered`](swim_protocol::Layered) node.

use swim_protocol::layer::{Layer, WritePacket};
use swim_protocol::storage::Storage;
use swim_protocol::{AcceptedPacket, Address, Instant, Node, Transmit};

use super::Messages;
use crate::list::List;
use crate::storage_backends::Memory;

/// A broadcast delays a graceful leave by at most this multiple of
/// [`linger`](crate::MessagesConfig::linger).
const MAX_LINGER_FACTOR: u32 = 10;

impl<A: Address, S: Storage, M: Memory> Layer<A, S> for Messages<M> {
    fn capabilities(&self) -> u8 {
        self.config.layer.capability()
    }

    fn handle_packet(
        &mut self,
        node: &mut Node<A, S>,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
        self.handle_frames(node, received, now);
    }

    fn handle_timeout(&mut self, node: &mut Node<A, S>, now: Instant) {
        if Self::poll_timeout(self).is_some_and(|due| due <= now) {
            Self::handle_timeout(self, node, now);
        } else {
            self.now = now;
            self.track_successor(node);
        }
    }

    fn poll_transmit(
        &mut self,
        now: Instant,
        write: &mut WritePacket<'_, A>,
    ) -> Option<Transmit<A>> {
        Self::poll_transmit(self, now, write)
    }

    fn poll_timeout(&self) -> Option<Instant> {
        Self::poll_timeout(self)
    }

    /// Delays a graceful leave while a broadcast is unconfirmed or still being fetched, or while a
    /// direct message is unconfirmed. See [`linger`](crate::MessagesConfig::linger) for the time
    /// limits.
    fn flush(&mut self, node: &Node<A, S>, requested_at: Instant, now: Instant) -> Option<Instant> {
        let linger = self.config.linger;
        let retry_at = now.saturating_add(self.config.retry_timeout);
        let max_wait = linger.saturating_mul(MAX_LINGER_FACTOR);
        let is_unconfirmed = self
            .broadcast_unconfirmed_since
            .is_some_and(|sent_at| now < sent_at.saturating_add(max_wait))
            && self.ring_successor(node).is_some();
        let broadcast_until = if is_unconfirmed { Some(retry_at) } else { self.linger_until() };
        let mut check_at =
            broadcast_until.unwrap_or(now).min(requested_at.saturating_add(max_wait));
        if !self.unconfirmed.is_empty() {
            check_at = check_at.max(retry_at.min(requested_at.saturating_add(linger)));
        }
        (check_at > now).then_some(check_at)
    }
}
