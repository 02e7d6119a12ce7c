//! The messaging layer of a simulated node, with the memory of a server or of a device.

use core::time::Duration;

use swim_messages::{
    Event, FixedMemory, HeapMemory, Members, Messages, PayloadKind, Queries, Receipt, SendError,
    Stats,
};
use swim_protocol::layer::{Layer, WritePacket};
use swim_protocol::storage::Storage;
use swim_protocol::{AcceptedPacket, Address, Instant, Node, NodeId};

/// A [`Messages`] with either kind of memory.
#[derive(Debug)]
pub enum MessagingLayer {
    /// The layer of a node with [server](crate::storage::server) storage.
    Heap(Box<Messages<HeapMemory>>),
    /// The layer of a node with [embedded](crate::storage::embedded) storage.
    Fixed(Box<Messages<FixedMemory<16, 264, 512, false>>>),
}

macro_rules! delegate {
    ($layer:expr, $messages:ident => $call:expr) => {
        match $layer {
            MessagingLayer::Heap($messages) => $call,
            MessagingLayer::Fixed($messages) => $call,
        }
    };
}

impl MessagingLayer {
    /// Calls [`Messages::send_to`].
    ///
    /// # Errors
    ///
    /// See [`Messages::send_to`].
    pub fn send_to(
        &mut self,
        members: &dyn Members,
        to: NodeId,
        message: (PayloadKind, &[u8]),
        timeout: Duration,
        now: Instant,
    ) -> Result<Receipt, SendError> {
        delegate!(self, it => it.send_to(members, to, message, timeout, now))
    }

    /// Calls [`Messages::cancel`].
    pub fn cancel(&mut self, receipt: Receipt) -> bool {
        delegate!(self, it => it.cancel(receipt))
    }

    /// Calls [`Queries::handle_timeout`] with this layer.
    pub fn run_query_timers(&mut self, queries: &mut Queries<()>, now: Instant) {
        delegate!(self, it => queries.handle_timeout(it, now));
    }

    /// Returns the layer's counters.
    pub fn stats(&self) -> &Stats {
        delegate!(self, it => it.stats())
    }

    pub(super) fn broadcast(&mut self, message: &[u8], now: Instant) -> Result<(), SendError> {
        delegate!(self, it => it.broadcast(message, now))
    }

    pub(super) fn poll_event(&mut self) -> Option<Event<'_>> {
        delegate!(self, it => it.poll_event())
    }
}

impl Layer for MessagingLayer {
    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
        delegate!(self, it => it.handle_packet(node, received, now));
    }

    fn handle_timeout<A: Address, S: Storage>(&mut self, node: &Node<A, S>, now: Instant) {
        delegate!(self, it => Layer::handle_timeout(it.as_mut(), node, now));
    }

    fn poll_transmit<T>(&mut self, now: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        delegate!(self, it => it.poll_transmit(now, write))
    }

    fn poll_timeout(&self) -> Option<Instant> {
        delegate!(self, it => it.poll_timeout())
    }

    fn flush<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        delegate!(self, it => it.flush(node, requested_at, now))
    }
}
