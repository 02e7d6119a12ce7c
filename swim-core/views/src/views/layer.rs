//! Views as a layer of a [`Layered`](swim_protocol::Layered) node.

use core::time::Duration;

use swim_protocol::storage::Storage;
use swim_protocol::{
    Address, EncryptionMode, Instant, Layer, Lifecycle, Members, Node, Received, WritePacket,
};

use super::Views;
use crate::frame::{Body, FRAME_KIND, Frame};

/// A leave waits at most this long for a view without the member.
const MAX_LEAVE_WAIT: Duration = Duration::from_secs(10);
/// How often a leave checks whether that view exists.
const LEAVE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Layer for Views {
    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        received: &Received<'_>,
        now: Instant,
    ) {
        let Some(frame) = received.frames().find(|frame| frame.kind == FRAME_KIND) else { return };
        let is_authentic =
            node.encryption_mode() == Some(EncryptionMode::Require) && received.sender != self.id;
        let (Ok(frame), true) = (frame.read::<Frame>(), is_authentic) else {
            self.stats.frames_rejected += 1;
            return;
        };
        self.advance(now);
        let is_cookie_valid = match frame.body {
            Body::Fetch { cookie, .. } => node.check_cookie(received.sender, cookie, now),
            _ => false,
        };
        self.handle_frame(node, received.sender, frame, is_cookie_valid);
        self.drain_loopback(node);
    }

    fn handle_timeout<A: Address, S: Storage>(&mut self, node: &Node<A, S>, now: Instant) {
        self.advance(now);
        if let Some(ring) = node.keys() {
            self.set_primary_key(ring.primary());
        }
        self.follow_lifecycle(node.lifecycle() == Lifecycle::Alive && !node.is_leave_pending());
        if self.now >= self.tick_at {
            self.tick(node);
        }
    }

    fn poll_transmit<T>(&mut self, _: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        while let Some((to, mut frame)) = self.outbox.pop_front() {
            let transmit = write(to, &mut |writer| {
                if let Body::Hint { cookie } = &mut frame.body {
                    *cookie = writer.cookie();
                }
                self.stats.frames_dropped += u64::from(!writer.frame(FRAME_KIND, &frame));
            });
            if transmit.is_some() {
                return transmit;
            }
        }
        None
    }

    fn poll_timeout(&self) -> Option<Instant> {
        Some(self.tick_at)
    }

    /// Waits for up to ten seconds until the cluster has a view without this member, so that a
    /// voter hands over its vote. Without a quorum there is nothing to wait for.
    fn flush<A: Address, S: Storage>(
        &mut self,
        _: &Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        self.advance(now);
        self.follow_lifecycle(false);
        let is_over =
            self.has_left() || !self.has_quorum(now) || now.since(requested_at) >= MAX_LEAVE_WAIT;
        (!is_over).then(|| now.after(LEAVE_CHECK_INTERVAL))
    }
}
