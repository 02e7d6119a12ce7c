//! Profiles, which select at compile time whether a node has the messaging layer. Without it,
//! messaging uses no flash or RAM.

use core::cell::{Cell, RefCell};
use core::future;
use core::mem::MaybeUninit;

use swim_messages::{CAPABILITY, FixedMemory, Memory, Messages, MessagesConfig};
use swim_protocol::layer::{Layer, WritePacket};
use swim_protocol::storage::Storage;
use swim_protocol::{AcceptedPacket, Address, Instant};

use crate::clock;
use crate::shared_state::Node;

/// The feature set of a node, selected by the fourth parameter of
/// [`Resources`](crate::Resources).
///
/// - [`NoMessages`] (the default): the membership protocol.
/// - [`FixedMemory`]: the membership protocol, plus application messages.
pub trait Profile: Sealed {}

impl<P: Sealed> Profile for P {}

/// The profile without application messages. The node still gossips all membership updates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NoMessages;

/// The implementation details of [`Profile`]. Only this crate can implement this trait.
pub trait Sealed: Copy + 'static {
    /// The capability bits that the node advertises.
    const CAPABILITY: u8;
    /// The messaging state that is stored in [`Resources`](crate::Resources).
    type State: 'static;
    /// The handle through which the runner and `Swim` access the messaging state.
    type MessagingHandle<'d>: MessagingHandle;

    fn init_messaging<'d, const MEMBERS: usize, const METADATA: usize, A: Address>(
        slot: &'d mut MaybeUninit<Self::State>,
        settings: MessagesConfig,
        node: &RefCell<Node<MEMBERS, METADATA, A>>,
    ) -> Self::MessagingHandle<'d>;
}

/// A copyable handle to the messaging layer, shared by the runner and the `Swim` handles.
pub trait MessagingHandle: Layer + Copy {
    /// Waits until other members can be expected to have received this node's latest broadcast.
    fn wait_for_broadcast_delivery(self) -> impl Future<Output = ()> {
        future::ready(())
    }
}

impl Sealed for NoMessages {
    const CAPABILITY: u8 = 0;
    type State = ();
    type MessagingHandle<'d> = ();

    fn init_messaging<const MEMBERS: usize, const METADATA: usize, A: Address>(
        _slot: &mut MaybeUninit<()>,
        _settings: MessagesConfig,
        _node: &RefCell<Node<MEMBERS, METADATA, A>>,
    ) {
    }
}

impl MessagingHandle for () {}

impl<const LOGS: usize, const LEN: usize, const LOCAL: usize> Sealed
    for FixedMemory<LOGS, LEN, LOCAL>
{
    const CAPABILITY: u8 = CAPABILITY;
    type State = MessagingState<FixedMemory<LOGS, LEN, LOCAL, false>>;
    type MessagingHandle<'d> = &'d Self::State;

    fn init_messaging<'d, const MEMBERS: usize, const METADATA: usize, A: Address>(
        slot: &'d mut MaybeUninit<Self::State>,
        settings: MessagesConfig,
        node: &RefCell<Node<MEMBERS, METADATA, A>>,
    ) -> &'d Self::State {
        let node = node.borrow();
        let (run, secret) = ((node.id(), node.local().generation), node.layer_secret());
        slot.write(MessagingState {
            messages: RefCell::new(Messages::new(settings, FixedMemory, run, secret, clock::now())),
            has_receiver: Cell::new(false),
        })
    }
}

/// A node's messaging state. It is never borrowed across an `await`.
pub struct MessagingState<M: Memory> {
    pub messages: RefCell<Messages<M>>,
    /// Whether the application has started receiving messages. Until then, incoming messages are
    /// dropped. If they were kept, they would fill the buffer, and this node would keep requesting
    /// later messages that it has no space for.
    pub has_receiver: Cell<bool>,
}

impl<M: Memory> MessagingHandle for &MessagingState<M> {
    async fn wait_for_broadcast_delivery(self) {
        let until = self.messages.borrow().linger_until();
        if until.is_some() {
            clock::sleep_until(until).await;
        }
    }
}

impl<M: Memory> Layer for &MessagingState<M> {
    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut swim_protocol::Node<A, S>,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
        let mut messages = self.messages.borrow_mut();
        messages.handle_packet(node, received, now);
        while !self.has_receiver.get() && messages.poll_event().is_some() {}
    }

    fn handle_timeout<A: Address, S: Storage>(
        &mut self,
        node: &swim_protocol::Node<A, S>,
        now: Instant,
    ) {
        Layer::handle_timeout(&mut *self.messages.borrow_mut(), node, now);
    }

    fn poll_transmit<T>(&mut self, now: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        self.messages.borrow_mut().poll_transmit(now, write)
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.messages.borrow().poll_timeout()
    }

    fn flush<A: Address, S: Storage>(
        &mut self,
        node: &swim_protocol::Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        self.messages.borrow_mut().flush(node, requested_at, now)
    }
}
