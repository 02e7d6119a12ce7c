//! The memory of the messaging layer, and the side of a [`Messenger`] that the runner calls.

use core::cell::{Cell, RefCell};
use core::mem::MaybeUninit;

use swim_messages::{FixedMemory, Memory, Messages};
use swim_protocol::layer::{Context, Layer};
use swim_protocol::storage::Fixed;
use swim_protocol::{AcceptedPacket, Address, Capabilities, Instant, Transmit};

use crate::Messenger;

/// The capacity for messages: the latest `LEN` bytes from each of `LOGS` members, plus `LOCAL`
/// bytes each for outgoing broadcasts and outgoing direct messages. See [`FixedMemory`].
pub type MessageMemory<const LOGS: usize, const LEN: usize, const LOCAL: usize> =
    FixedMemory<LOGS, LEN, LOCAL, false>;

/// The memory for one [`Messenger`]. `M` is a [`MessageMemory`].
///
/// Store it in a static, for example with `ConstStaticCell` from the `static_cell` crate.
pub struct MessageResources<M: Memory> {
    pub(crate) messages: MaybeUninit<RefCell<Messages<M>>>,
    pub(crate) has_receiver: Cell<bool>,
}

impl<M: Memory> MessageResources<M> {
    /// Creates unused resources. All bytes are zero or uninitialized, so a static of this type
    /// takes no flash.
    pub const fn new() -> Self {
        Self { messages: MaybeUninit::uninit(), has_receiver: Cell::new(false) }
    }
}

impl<M: Memory> Default for MessageResources<M> {
    fn default() -> Self {
        Self::new()
    }
}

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
        // A confirmation or a request restarts the period in which a broadcast may be fetched.
        self.delay_sleep_for_broadcast();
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
