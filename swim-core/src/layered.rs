//! A node and its layers as one state machine.
//!
//! The order is the same under every driver: the node gets each input first, and its packets leave
//! first, so layers never delay failure detection. Layers follow in the order of their tuple.

use core::ops::{Deref, DerefMut};

use crate::address::Address;
use crate::error::Rejected;
use crate::event::Event;
use crate::member::NodeId;
use crate::node::outbox::Transmit;
use crate::node::pinging::{AckId, PingError};
use crate::node::{Lifecycle, Node, Received};
use crate::storage::Storage;
use crate::time::Instant;
use crate::wire::PacketWriter;

/// A [`Node`] with layers such as messages and state, driven by the same five calls as a bare node.
///
/// `L` is one [`Layer`] or a pair of them; pairs nest. Commands and events of a layer are its own
/// methods: call them on [`layers`](Self::layers). The commands and getters of the node are
/// available through `Deref`. `docs/embedding.md` in the repository has a complete program.
///
/// ```
/// use swim_protocol::storage::Fixed;
/// use swim_protocol::{Config, Event, Identity, Instant, Layered, Node, NodeId};
///
/// let (identity, now) = (Identity::new(NodeId::from_name("db-1"), 1u16), Instant::ZERO);
/// let node = Node::new(identity, Config::lan(), Fixed::<32, 16>::new(), 42, now)?;
/// let mut member = Layered::new(node, ()); // or `messages`, or `(messages, replica)`
/// member.leave(now);
/// member.handle_timeout(now);
/// assert_eq!(member.poll_event(), Some(Event::LeftCluster));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// `Layered` has no state besides its fields. A driver that keeps the node and the layers in
/// separate places can build one from references for each call.
#[derive(Debug)]
pub struct Layered<N, L> {
    /// The node.
    pub node: N,
    /// The layers.
    pub layers: L,
}

impl<N: BaseNode, L: Layer> Layered<N, L> {
    /// Combines a node with its layers. Other members send a layer's packets only to nodes that
    /// announce it in [`Identity::capabilities`](crate::Identity::capabilities).
    pub const fn new(node: N, layers: L) -> Self {
        Self { node, layers }
    }

    /// Like [`Node::handle_datagram`]. The layers get the packets that the node accepts.
    ///
    /// # Errors
    ///
    /// See [`Node::handle_datagram`].
    pub fn handle_datagram<'b>(
        &mut self,
        from: N::Address,
        datagram: &'b mut [u8],
        now: Instant,
    ) -> Result<Received<'b>, Rejected> {
        let received = self.node.handle_datagram(from, datagram, now)?;
        self.layers.handle_packet(self.node.node_mut(), &received, now);
        Ok(received)
    }

    /// Like [`Node::handle_timeout`], for the timers of the node and of all layers.
    pub fn handle_timeout(&mut self, now: Instant) {
        let pending = self.node.node().pending_leave();
        if pending.is_some_and(|leave| leave.check_at <= now) {
            self.leave(now);
        }
        self.node.handle_timeout(now);
        // `now` may be earlier than the latest packet, and the time of a layer must not go back.
        let node = self.node.node();
        self.layers.handle_timeout(node, node.now());
    }

    /// Like [`Node::poll_transmit`]. Packets of the layers follow those of the node.
    #[must_use]
    pub fn poll_transmit(
        &mut self,
        now: Instant,
        buffer: &mut [u8],
    ) -> Option<Transmit<N::Address>> {
        let Self { node, layers } = self;
        let transmit = node.poll_transmit(now, buffer);
        transmit.or_else(|| {
            layers.poll_transmit(now, &mut |to, fill| node.write_to(to, now, buffer, fill))
        })
    }

    /// Like [`Node::poll_event`]. The layers see each event first, so call this after every input
    /// even if the application ignores events.
    #[must_use]
    pub fn poll_event(&mut self) -> Option<Event<N::Address>> {
        let event = self.node.poll_event()?;
        self.layers.handle_event(self.node.node(), &event);
        Some(event)
    }

    /// Like [`Node::poll_timeout`]: the earliest deadline of the node and all layers.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let node = self.node.node();
        let of_leave = node.pending_leave().map(|leave| leave.check_at);
        let of_layers = earlier(self.layers.poll_timeout(), of_leave);
        earlier(node.poll_timeout(), of_layers.map(|deadline| deadline.max(node.now())))
    }

    /// Like [`Node::leave`], but first flushes what the layers still have to send, such as a recent
    /// broadcast or a value that no other member has stored. Each layer limits that wait.
    ///
    /// Keep driving until [`Event::LeftCluster`]. [`Node::rejoin`] cancels the leave.
    pub fn leave(&mut self, now: Instant) {
        let node = self.node.node();
        let requested_at = node.pending_leave().map_or(now, |leave| leave.requested_at);
        if node.lifecycle() == Lifecycle::Alive
            && node.has_layers()
            && let Some(check_at) = self.layers.flush(node, requested_at, now)
        {
            return self.node.node_mut().postpone_leave(requested_at, check_at);
        }
        self.node.leave(now);
    }
}

impl<N, L> Deref for Layered<N, L> {
    type Target = N;

    fn deref(&self) -> &N {
        &self.node
    }
}

impl<N, L> DerefMut for Layered<N, L> {
    fn deref_mut(&mut self) -> &mut N {
        &mut self.node
    }
}

/// Writes a packet of a layer to a member, like [`Node::write_to`]: the second argument adds the
/// frames. Returns `None` if nothing was written.
pub type WritePacket<'w, T> =
    dyn FnMut(NodeId, &mut dyn FnMut(&mut PacketWriter<'_>)) -> Option<T> + 'w;

/// A protocol that runs on top of a node, and exchanges frames with the same layer at other
/// members. [`Layered`] calls these methods; all of them do nothing by default.
///
/// `()` is no layer, an `Option` is one that can be disabled, and a pair is two layers.
#[expect(unused_variables, reason = "the defaults do nothing")]
pub trait Layer {
    /// Handles the [frames](Received::frames) of a packet that the node has accepted.
    ///
    /// The node is mutable for [`Members::check_cookie`](crate::Members::check_cookie) only. Inputs
    /// and commands belong to the driver.
    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        received: &Received<'_>,
        now: Instant,
    ) {
    }

    /// Sees an event of the node before the application does.
    fn handle_event<A: Address, S: Storage>(&mut self, node: &Node<A, S>, event: &Event<A>) {}

    /// Does what is due. It is also called before this layer's deadline.
    fn handle_timeout<A: Address, S: Storage>(&mut self, node: &Node<A, S>, now: Instant) {}

    /// Writes the next packet with `write`, and returns its result. `None` if there is no packet.
    fn poll_transmit<T>(&mut self, now: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        None
    }

    /// When to call [`handle_timeout`](Self::handle_timeout) next.
    fn poll_timeout(&self) -> Option<Instant> {
        None
    }

    /// The application asked to leave at `requested_at`. Returns `None` if this layer has nothing
    /// left to send or has given up, and otherwise a time after `now` at which to ask again.
    fn flush<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        None
    }
}

/// What a [`Layered`] drives: a [`Node`], a reference to one, or a wrapper that records its calls.
///
/// The provided methods call those of the node. A recording wrapper must override all of them.
pub trait BaseNode {
    /// The address type of the node.
    type Address: Address;
    /// The storage of the node.
    type Storage: Storage;

    /// The node, for getters.
    fn node(&self) -> &Node<Self::Address, Self::Storage>;

    /// The node, for calls that need not be recorded because they do not affect its outputs.
    fn node_mut(&mut self) -> &mut Node<Self::Address, Self::Storage>;

    /// Calls [`Node::handle_datagram`].
    ///
    /// # Errors
    ///
    /// See [`Node::handle_datagram`].
    fn handle_datagram<'b>(
        &mut self,
        from: Self::Address,
        datagram: &'b mut [u8],
        now: Instant,
    ) -> Result<Received<'b>, Rejected> {
        Node::handle_datagram(self.node_mut(), from, datagram, now)
    }

    /// Calls [`Node::handle_timeout`].
    fn handle_timeout(&mut self, now: Instant) {
        Node::handle_timeout(self.node_mut(), now);
    }

    /// Calls [`Node::poll_transmit`].
    fn poll_transmit(
        &mut self,
        now: Instant,
        buffer: &mut [u8],
    ) -> Option<Transmit<Self::Address>> {
        Node::poll_transmit(self.node_mut(), now, buffer)
    }

    /// Calls [`Node::write_to`].
    fn write_to(
        &mut self,
        to: NodeId,
        now: Instant,
        buffer: &mut [u8],
        fill: &mut dyn FnMut(&mut PacketWriter<'_>),
    ) -> Option<Transmit<Self::Address>> {
        Node::write_to(self.node_mut(), to, now, buffer, fill)
    }

    /// Calls [`Node::poll_event`].
    fn poll_event(&mut self) -> Option<Event<Self::Address>> {
        Node::poll_event(self.node_mut())
    }

    /// Calls [`Node::leave`].
    fn leave(&mut self, now: Instant) {
        Node::leave(self.node_mut(), now);
    }

    /// Calls [`Node::ping`].
    ///
    /// # Errors
    ///
    /// See [`Node::ping`].
    fn ping(&mut self, id: NodeId, round: Instant, now: Instant) -> Result<AckId, PingError> {
        Node::ping(self.node_mut(), id, round, now)
    }

    /// Calls [`Node::check`].
    fn check(&mut self, id: NodeId, now: Instant) -> bool {
        Node::check(self.node_mut(), id, now)
    }
}

impl<A: Address, S: Storage> BaseNode for Node<A, S> {
    type Address = A;
    type Storage = S;

    fn node(&self) -> &Self {
        self
    }

    fn node_mut(&mut self) -> &mut Self {
        self
    }
}

impl<A: Address, S: Storage> BaseNode for &mut Node<A, S> {
    type Address = A;
    type Storage = S;

    fn node(&self) -> &Node<A, S> {
        self
    }

    fn node_mut(&mut self) -> &mut Node<A, S> {
        self
    }
}

impl Layer for () {}

impl<L: Layer> Layer for &mut L {
    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        received: &Received<'_>,
        now: Instant,
    ) {
        L::handle_packet(self, node, received, now);
    }

    fn handle_event<A: Address, S: Storage>(&mut self, node: &Node<A, S>, event: &Event<A>) {
        L::handle_event(self, node, event);
    }

    fn handle_timeout<A: Address, S: Storage>(&mut self, node: &Node<A, S>, now: Instant) {
        L::handle_timeout(self, node, now);
    }

    fn poll_transmit<T>(&mut self, now: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        L::poll_transmit(self, now, write)
    }

    fn poll_timeout(&self) -> Option<Instant> {
        L::poll_timeout(self)
    }

    fn flush<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        L::flush(self, node, requested_at, now)
    }
}

impl<L: Layer> Layer for Option<L> {
    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        received: &Received<'_>,
        now: Instant,
    ) {
        if let Some(layer) = self {
            layer.handle_packet(node, received, now);
        }
    }

    fn handle_event<A: Address, S: Storage>(&mut self, node: &Node<A, S>, event: &Event<A>) {
        if let Some(layer) = self {
            layer.handle_event(node, event);
        }
    }

    fn handle_timeout<A: Address, S: Storage>(&mut self, node: &Node<A, S>, now: Instant) {
        if let Some(layer) = self {
            layer.handle_timeout(node, now);
        }
    }

    fn poll_transmit<T>(&mut self, now: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        self.as_mut()?.poll_transmit(now, write)
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.as_ref()?.poll_timeout()
    }

    fn flush<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        self.as_mut()?.flush(node, requested_at, now)
    }
}

impl<First: Layer, Second: Layer> Layer for (First, Second) {
    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        received: &Received<'_>,
        now: Instant,
    ) {
        self.0.handle_packet(node, received, now);
        self.1.handle_packet(node, received, now);
    }

    fn handle_event<A: Address, S: Storage>(&mut self, node: &Node<A, S>, event: &Event<A>) {
        self.0.handle_event(node, event);
        self.1.handle_event(node, event);
    }

    fn handle_timeout<A: Address, S: Storage>(&mut self, node: &Node<A, S>, now: Instant) {
        self.0.handle_timeout(node, now);
        self.1.handle_timeout(node, now);
    }

    fn poll_transmit<T>(&mut self, now: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        self.0.poll_transmit(now, write).or_else(|| self.1.poll_transmit(now, write))
    }

    fn poll_timeout(&self) -> Option<Instant> {
        earlier(self.0.poll_timeout(), self.1.poll_timeout())
    }

    fn flush<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        earlier(self.0.flush(node, requested_at, now), self.1.flush(node, requested_at, now))
    }
}

fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}
