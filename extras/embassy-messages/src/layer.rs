//! The side of a [`Messenger`] that the runner calls.

use swim_messages::Memory;
use swim_protocol::layer::{Context, Layer};
use swim_protocol::storage::Fixed;
use swim_protocol::{AcceptedPacket, Address, Capabilities, Instant, Transmit};

use crate::messenger::Messenger;

impl<const MEMBERS: usize, const METADATA: usize, M: Memory, A: Address>
    Layer<A, Fixed<MEMBERS, METADATA>> for Messenger<'_, MEMBERS, METADATA, M, A>
{
    fn capabilities(&self) -> Capabilities {
        self.layer.capabilities()
    }

    fn handle_packet(
        &mut self,
        cx: &mut Context<'_, A, Fixed<MEMBERS, METADATA>>,
        received: &AcceptedPacket<'_>,
    ) {
        self.layer.handle_packet(cx, received);
        // Messages that are never received would fill the buffer, and this node would keep
        // requesting later ones that it has no space for.
        if !self.has_receiver.get() {
            while self.messages.borrow_mut().poll_event().is_some() {}
        }
    }

    fn handle_timeout(&mut self, cx: &mut Context<'_, A, Fixed<MEMBERS, METADATA>>) {
        self.layer.handle_timeout(cx);
    }

    fn poll_transmit(
        &mut self,
        cx: &mut Context<'_, A, Fixed<MEMBERS, METADATA>>,
        buffer: &mut [u8],
    ) -> Option<Transmit<A>> {
        self.layer.poll_transmit(cx, buffer)
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.layer.poll_timeout()
    }

    fn flush(
        &mut self,
        cx: &mut Context<'_, A, Fixed<MEMBERS, METADATA>>,
        requested_at: Instant,
    ) -> Option<Instant> {
        self.layer.flush(cx, requested_at)
    }
}
