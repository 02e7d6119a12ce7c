//! [`Layered`], which combines a node and the protocols on top of it into one state machine.
//!
//! The order of processing is the same under every driver. The node handles each input first and
//! its packets are sent first, so layers never delay failure detection. The layers follow in the
//! order of their tuple.

use core::ops::{Deref, DerefMut, RangeInclusive};

use crate::address::Address;
use crate::error::PacketError;
use crate::event::Event;
use crate::member::NodeId;
use crate::node::monitor_ping::{AckId, PingError};
use crate::node::packets::outbox::Transmit;
use crate::node::{AcceptedPacket, Discovery, Lifecycle, Node};
use crate::storage::Storage;
use crate::time::Instant;
use crate::wire::PacketWriter;

/// The frame kinds that are reserved for an application's own [`Layer`]. No release uses them.
pub const APPLICATION_FRAME_KINDS: RangeInclusive<u8> = 192..=255;

/// The bit in [`Member::capabilities`](crate::Member::capabilities) that is reserved for an
/// application's own [`Layer`].
pub const APPLICATION_CAPABILITY: u8 = 1 << 5;

/// A [`Node`] combined with layers such as messaging, replicated state and
/// [monitors](crate::health::Monitor). It is driven through the same `handle_*` and `poll_*`
/// methods as a bare node, and has one deadline for all of them.
///
/// `L` is either a single [`Layer`] or a pair of layers, and pairs can be nested. Each layer has
/// its own methods for commands and events; call them through [`layers`](Self::layers). The node's
/// commands and getters are available through `Deref`. See `docs/embedding.md` in the repository
/// for a complete program.
///
/// With the layers `(messages, (monitor, own))`, for example, `member.layers.1.0.phi(now)` reads
/// the monitor. A command that needs the node borrows it separately, as in
/// `member.layers.0.send_to(&member.node, ...)`.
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
/// A driver that stores the node and the layers separately can build a temporary `Layered` from
/// references for each call.
#[derive(Debug)]
pub struct Layered<N: BaseNode, L> {
    /// The underlying node.
    pub node: N,
    /// The layers that run on top of the node.
    pub layers: L,
    discovery: Option<Discovery<N::Address>>,
}

impl<N: BaseNode, L: Layer> Layered<N, L> {
    /// Combines a node with its layers, and announces their [capabilities](Layer::capabilities), so
    /// that other members send this node their packets.
    pub fn new(node: N, layers: L) -> Self {
        let mut layered = Self { node, layers, discovery: None };
        layered.announce_capabilities();
        layered
    }

    /// Handles a received datagram like [`Node::handle_datagram`], and passes the packet on to the
    /// layers if the node accepts it.
    ///
    /// # Errors
    ///
    /// See [`Node::handle_datagram`].
    pub fn handle_datagram<'b>(
        &mut self,
        from: N::Address,
        datagram: &'b mut [u8],
        now: Instant,
    ) -> Result<AcceptedPacket<'b>, PacketError> {
        let received = self.node.handle_datagram(from, datagram, now)?;
        self.node.pass_to_layer(&mut self.layers, &received, now);
        Ok(received)
    }

    /// Handles the expired timers of the node and of all layers. See [`Node::handle_timeout`].
    pub fn handle_timeout(&mut self, now: Instant) {
        // The application may have enabled an optional layer since.
        self.announce_capabilities();
        let pending = self.node.node().pending_leave();
        if pending.is_some_and(|leave| leave.check_at <= now) {
            self.leave(now);
        }
        self.node.handle_timeout(now);
        // Use the node's time, because `now` may be earlier than the latest packet and a layer's
        // clock must not go backward.
        let node = self.node.node();
        let now = node.now();
        self.layers.handle_timeout(node, now);
        self.layers.send_pings(&mut self.node, now);
    }

    /// Returns the next packet to send, like [`Node::poll_transmit`]. The node's packets come
    /// before those of the layers.
    #[must_use]
    pub fn poll_transmit(
        &mut self,
        now: Instant,
        buffer: &mut [u8],
    ) -> Option<Transmit<N::Address>> {
        let Self { node, layers, .. } = self;
        let transmit = node.poll_transmit(now, buffer);
        transmit.or_else(|| {
            layers
                .poll_transmit(now, &mut |to, fill| node.write_layer_packet(to, now, buffer, fill))
        })
    }

    /// Returns the node's next event, like [`Node::poll_event`].
    ///
    /// This method also delivers the event to the layers, so call it after every input even if the
    /// application ignores events.
    #[must_use]
    pub fn poll_event(&mut self) -> Option<Event<N::Address>> {
        let event = self.node.poll_event()?;
        self.layers.handle_event(self.node.node(), &event);
        Some(event)
    }

    /// Returns the earliest deadline of the node and all layers. See [`Node::poll_timeout`].
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let node = self.node.node();
        let leave_deadline = node.pending_leave().map(|leave| leave.check_at);
        let discovery_deadline = self.discovery.as_ref().map(|it| it.poll_timeout(node));
        let others = earliest_deadline(
            earliest_deadline(self.layers.poll_timeout(), leave_deadline),
            discovery_deadline.filter(|&deadline| deadline != Instant::MAX),
        );
        earliest_deadline(node.poll_timeout(), others.map(|deadline| deadline.max(node.now())))
    }

    /// Leaves the cluster like [`Node::leave`], but first flushes the layers' pending data, such as
    /// a recent broadcast or a value that no other member has stored yet. Each layer limits how
    /// long its flush may take. Metadata that has just changed gets one probe interval to spread.
    /// A sleeping node spreads nothing, so [wake](Node::wake) it first.
    ///
    /// Keep driving the node until it reports [`Event::LeftCluster`]. [`Node::rejoin`] cancels the
    /// leave.
    pub fn leave(&mut self, now: Instant) {
        let node = self.node.node();
        let requested_at = node.pending_leave().map_or(now, |leave| leave.requested_at);
        if node.lifecycle() == Lifecycle::Alive
            && let Some(check_at) = earliest_deadline(
                self.layers.flush(node, requested_at, now),
                node.flush_metadata(requested_at, now),
            )
        {
            return self.node.postpone_leave(requested_at, check_at);
        }
        self.node.leave(now);
    }

    fn announce_capabilities(&mut self) {
        let capabilities = self.layers.capabilities();
        // The first test lets the compiler remove this method for a node without layers.
        if capabilities != 0 && capabilities & !self.node.node().local().capabilities != 0 {
            self.node.add_capabilities(capabilities);
        }
    }
}

/// # Optional inputs
impl<A: Address, S: Storage, L: Layer> Layered<Node<A, S>, L> {
    /// Passes an ICMP error to [`Node::handle_port_unreachable`], and then to the layers.
    pub fn handle_port_unreachable(&mut self, address: A, now: Instant) {
        self.node.handle_port_unreachable(address, now);
        self.layers.handle_port_unreachable(&mut self.node, address, now);
    }

    /// Passes an ICMP error to [`Node::handle_quoted_port_unreachable`], and then to the layers.
    /// Returns the result of the former.
    pub fn handle_quoted_port_unreachable(
        &mut self,
        address: A,
        quoted: &[u8],
        now: Instant,
    ) -> bool {
        let result = self.node.handle_quoted_port_unreachable(address, quoted, now);
        self.layers.handle_port_unreachable(&mut self.node, address, now);
        result
    }

    /// Starts to look for a cluster by broadcast, as [`Discovery`] describes. From now on, pass
    /// received broadcasts to [`handle_broadcast`](Self::handle_broadcast), and drain
    /// [`poll_broadcast`](Self::poll_broadcast) together with the other outputs.
    ///
    /// A node that finds no cluster cannot tell whether it is the first. If it runs `swim-state`,
    /// the first member of a new cluster must therefore call `Replica::bootstrap`.
    pub fn start_discovery(&mut self, now: Instant) {
        self.node.expect_seeds(true);
        self.discovery.get_or_insert(Discovery::new(now));
    }

    /// Handles a datagram that was received as a broadcast. Ignores it unless discovery has been
    /// [started](Self::start_discovery).
    pub fn handle_broadcast(&mut self, datagram: &[u8], now: Instant) {
        if let Some(discovery) = &mut self.discovery {
            discovery.handle_datagram(&mut self.node, datagram, now);
        }
    }

    /// Writes the next datagram for the broadcast address into `buffer`, and returns its length.
    #[must_use]
    pub fn poll_broadcast(&mut self, now: Instant, buffer: &mut [u8]) -> Option<usize> {
        self.discovery.as_mut()?.poll_transmit(&mut self.node, now, buffer)
    }
}

impl<N: BaseNode, L> Deref for Layered<N, L> {
    type Target = N;

    fn deref(&self) -> &N {
        &self.node
    }
}

impl<N: BaseNode, L> DerefMut for Layered<N, L> {
    fn deref_mut(&mut self) -> &mut N {
        &mut self.node
    }
}

/// A callback that writes a layer's packet to a member, like [`Node::write_layer_packet`]. The
/// first argument is the recipient, and the second is a closure that adds the frames. The callback
/// returns `None` if nothing was written.
pub type WritePacket<'w, T> =
    dyn FnMut(NodeId, &mut dyn FnMut(&mut PacketWriter<'_>)) -> Option<T> + 'w;

/// A protocol that runs on top of a node, and exchanges frames with the same layer on other
/// members.
///
/// [`Layered`] calls these methods, all of which do nothing by default. For periodic work, return
/// the due time from [`poll_timeout`](Self::poll_timeout), and queue packets in
/// [`handle_timeout`](Self::handle_timeout).
///
/// This trait is also implemented for `()` (no layer), for `Option` (a layer that can be disabled),
/// and for pairs of layers.
///
/// # Example
///
/// This layer sends numbers to other members, without retransmitting lost ones:
///
/// ```
/// use std::collections::VecDeque;
///
/// use swim_protocol::storage::Storage;
/// use swim_protocol::layer::{APPLICATION_CAPABILITY, APPLICATION_FRAME_KINDS, Layer, WritePacket};
/// use swim_protocol::{AcceptedPacket, Address, Instant, Node, NodeId};
///
/// const LOAD_REPORT: u8 = *APPLICATION_FRAME_KINDS.start();
///
/// #[derive(Default)]
/// struct LoadReports {
///     outgoing: VecDeque<(NodeId, u32)>,
///     latest: Option<(NodeId, u32)>,
/// }
///
/// impl Layer for LoadReports {
///     fn capabilities(&self) -> u8 {
///         APPLICATION_CAPABILITY
///     }
///
///     fn handle_packet<A: Address, S: Storage>(
///         &mut self,
///         _: &mut Node<A, S>,
///         received: &AcceptedPacket<'_>,
///         _: Instant,
///     ) {
///         for frame in received.frames().filter(|frame| frame.kind == LOAD_REPORT) {
///             if let Ok(load) = frame.read() {
///                 self.latest = Some((received.sender, load));
///             }
///         }
///     }
///
///     fn poll_transmit<T>(&mut self, _: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
///         // Nothing is written for a recipient that is gone, so go on to the next one.
///         while let Some((to, load)) = self.outgoing.pop_front() {
///             let transmit = write(to, &mut |packet| _ = packet.write_frame(LOAD_REPORT, &load));
///             if transmit.is_some() {
///                 return transmit;
///             }
///         }
///         None
///     }
/// }
/// ```
#[expect(unused_variables, reason = "the defaults do nothing")]
pub trait Layer {
    /// Returns the bits that the node announces in
    /// [`Member::capabilities`](crate::Member::capabilities) once it runs this layer. They stay
    /// set until the node restarts, even if the layer is disabled again.
    fn capabilities(&self) -> u8 {
        0
    }

    /// Handles the [frames](AcceptedPacket::frames) of a packet that the node has accepted.
    ///
    /// The node is passed mutably only so that the layer can call
    /// [`Members::check_cookie`](crate::layer::Members::check_cookie). A layer must leave all other
    /// inputs and commands to the driver.
    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
    }

    /// Handles an event from the node before the application receives it.
    fn handle_event<A: Address, S: Storage>(&mut self, node: &Node<A, S>, event: &Event<A>) {}

    /// Handles the layer's expired timers. This may also be called before the layer's deadline.
    fn handle_timeout<A: Address, S: Storage>(&mut self, node: &Node<A, S>, now: Instant) {}

    /// Lets a [`Monitor`](crate::health::Monitor) queue its pings in the node, after each timeout.
    #[doc(hidden)]
    fn send_pings<N: BaseNode>(&mut self, node: &mut N, now: Instant) {}

    /// Tells a [`Monitor`](crate::health::Monitor) of an ICMP error that the node has handled.
    #[doc(hidden)]
    fn handle_port_unreachable<N: BaseNode>(
        &mut self,
        node: &mut N,
        address: N::Address,
        now: Instant,
    ) {
    }

    /// Writes the layer's next packet by calling `write`, and returns the result of that call.
    ///
    /// Return `None` only if there is nothing left to send, because the driver then stops polling.
    /// `write` also returns `None`, for example for a dead recipient. In that case, go on to the
    /// next packet, as in the [example](Layer#example).
    fn poll_transmit<T>(&mut self, now: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        None
    }

    /// Returns the time at which [`handle_timeout`](Self::handle_timeout) should be called next, if
    /// any.
    fn poll_timeout(&self) -> Option<Instant> {
        None
    }

    /// Flushes pending data ahead of a leave that the application requested at `requested_at`.
    ///
    /// Returns `None` if the layer has nothing left to send or has given up. Otherwise, returns a
    /// time after `now` at which to call this method again.
    fn flush<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        None
    }
}

/// The node underneath a [`Layered`]: a [`Node`], a mutable reference to one, or a wrapper that
/// records its calls.
///
/// The provided methods forward to the node. A recording wrapper must override all of them.
pub trait BaseNode {
    /// The address type of the node.
    type Address: Address;
    /// The storage of the node.
    type Storage: Storage;

    /// Returns a shared reference to the node.
    fn node(&self) -> &Node<Self::Address, Self::Storage>;

    /// Returns a mutable reference to the node, for calls that do not affect its outputs and
    /// therefore need not be recorded.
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
    ) -> Result<AcceptedPacket<'b>, PacketError> {
        Node::handle_datagram(self.node_mut(), from, datagram, now)
    }

    /// Calls [`Layer::handle_packet`], which may mark the sender as verified in the node.
    fn pass_to_layer<L: Layer>(
        &mut self,
        layer: &mut L,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
        layer.handle_packet(self.node_mut(), received, now);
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

    /// Calls [`Node::write_layer_packet`].
    fn write_layer_packet(
        &mut self,
        to: NodeId,
        now: Instant,
        buffer: &mut [u8],
        fill: &mut dyn FnMut(&mut PacketWriter<'_>),
    ) -> Option<Transmit<Self::Address>> {
        Node::write_layer_packet(self.node_mut(), to, now, buffer, fill)
    }

    /// Calls [`Node::poll_event`].
    fn poll_event(&mut self) -> Option<Event<Self::Address>> {
        Node::poll_event(self.node_mut())
    }

    /// Calls [`Node::add_capabilities`].
    fn add_capabilities(&mut self, capabilities: u8) {
        Node::add_capabilities(self.node_mut(), capabilities);
    }

    #[doc(hidden)]
    fn postpone_leave(&mut self, requested_at: Instant, check_at: Instant) {
        Node::postpone_leave(self.node_mut(), requested_at, check_at);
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

    /// Calls [`Node::probe_now`].
    fn probe_now(&mut self, id: NodeId, now: Instant) -> bool {
        Node::probe_now(self.node_mut(), id, now)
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
    fn capabilities(&self) -> u8 {
        L::capabilities(self)
    }

    fn send_pings<N: BaseNode>(&mut self, node: &mut N, now: Instant) {
        L::send_pings(self, node, now);
    }

    fn handle_port_unreachable<N: BaseNode>(
        &mut self,
        node: &mut N,
        address: N::Address,
        now: Instant,
    ) {
        L::handle_port_unreachable(self, node, address, now);
    }

    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        received: &AcceptedPacket<'_>,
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
    fn capabilities(&self) -> u8 {
        self.as_ref().map_or(0, L::capabilities)
    }

    fn send_pings<N: BaseNode>(&mut self, node: &mut N, now: Instant) {
        if let Some(layer) = self {
            layer.send_pings(node, now);
        }
    }

    fn handle_port_unreachable<N: BaseNode>(
        &mut self,
        node: &mut N,
        address: N::Address,
        now: Instant,
    ) {
        if let Some(layer) = self {
            layer.handle_port_unreachable(node, address, now);
        }
    }

    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        received: &AcceptedPacket<'_>,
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
    fn capabilities(&self) -> u8 {
        self.0.capabilities() | self.1.capabilities()
    }

    fn send_pings<N: BaseNode>(&mut self, node: &mut N, now: Instant) {
        self.0.send_pings(node, now);
        self.1.send_pings(node, now);
    }

    fn handle_port_unreachable<N: BaseNode>(
        &mut self,
        node: &mut N,
        address: N::Address,
        now: Instant,
    ) {
        self.0.handle_port_unreachable(node, address, now);
        self.1.handle_port_unreachable(node, address, now);
    }

    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut Node<A, S>,
        received: &AcceptedPacket<'_>,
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
        earliest_deadline(self.0.poll_timeout(), self.1.poll_timeout())
    }

    fn flush<A: Address, S: Storage>(
        &mut self,
        node: &Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        earliest_deadline(
            self.0.flush(node, requested_at, now),
            self.1.flush(node, requested_at, now),
        )
    }
}

fn earliest_deadline(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}
