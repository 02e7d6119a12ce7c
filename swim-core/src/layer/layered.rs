//! [`Layered`], which combines a node and the protocols on top of it into one state machine.

use core::borrow::BorrowMut;
use core::marker::PhantomData;
use core::ops::{Deref, DerefMut};

use crate::address::Address;
use crate::error::PacketError;
use crate::event::Event;
use crate::layer::{Layer, earliest_deadline};
use crate::node::packets::outbox::Transmit;
use crate::node::{AcceptedPacket, Discovery, Lifecycle, Node};
use crate::storage::Storage;
use crate::time::Instant;

/// A [`Node`] combined with layers, such as [monitors](crate::health::Monitor) or a protocol of
/// your own. It is driven through the same `handle_*` and `poll_*` methods as a bare node, and has
/// one deadline for all of them.
///
/// `L` is either a single [`Layer`] or a pair of layers, and pairs can be nested. Each layer has
/// its own methods for commands and events; call them through [`layers`](Self::layers). The node's
/// commands and getters are available through `Deref`. See `docs/embedding.md` in the repository
/// for a complete program.
///
/// With the layers `(monitor, reports)`, for example, `member.layers.0.phi(now)` reads the
/// monitor. A command that needs the node borrows it separately, as in
/// `member.layers.1.report(&member.node, load)`.
///
/// ```
/// use swim_protocol::storage::Fixed;
/// use swim_protocol::{Config, Event, Identity, Instant, Layered, Node, NodeId};
///
/// let (identity, now) = (Identity::new(NodeId::from_name("db-1"), 1u16), Instant::ZERO);
/// let node = Node::new(identity, Config::lan(), Fixed::<32, 16>::new(), 42, now)?;
/// let mut member = Layered::new(node, ()); // or `monitor`, or `(monitor, reports)`
/// member.leave(now);
/// member.handle_timeout(now);
/// assert!(matches!(member.poll_event(), Some(Event::LeftCluster(_))));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// A driver that stores the node and the layers separately can build a temporary `Layered` from
/// references for each call, because it has no state of its own. `N` is then `&mut Node<A, S>`.
#[derive(Debug)]
pub struct Layered<A: Address, S: Storage, L, N = Node<A, S>> {
    /// The underlying node.
    pub node: N,
    /// The layers that run on top of the node.
    pub layers: L,
    storage: PhantomData<fn() -> (A, S)>,
}

impl<A: Address, S: Storage, L: Layer<A, S>, N: BorrowMut<Node<A, S>>> Layered<A, S, L, N> {
    /// Combines a node with its layers, and announces their [capabilities](Layer::capabilities), so
    /// that other members send this node their packets.
    pub fn new(node: N, layers: L) -> Self {
        let mut layered = Self { node, layers, storage: PhantomData };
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
        from: A,
        datagram: &'b mut [u8],
        now: Instant,
    ) -> Result<AcceptedPacket<'b>, PacketError> {
        let node = self.node.borrow_mut();
        let received = node.handle_datagram(from, datagram, now)?;
        self.layers.handle_packet(node, &received, now);
        Ok(received)
    }

    /// Handles the expired timers of the node and of all layers. See [`Node::handle_timeout`].
    pub fn handle_timeout(&mut self, now: Instant) {
        // The application may have enabled an optional layer since.
        self.announce_capabilities();
        let pending = self.pending_leave();
        if pending.is_some_and(|leave| leave.check_at <= now) {
            self.leave(now);
        }
        let node = self.node.borrow_mut();
        node.handle_timeout(now);
        // Use the node's time, because `now` may be earlier than the latest packet and a layer's
        // clock must not go backward.
        let now = node.now();
        self.layers.handle_timeout(node, now);
    }

    /// Returns the next packet to send, like [`Node::poll_transmit`]. The node's packets come
    /// before those of the layers.
    #[must_use]
    pub fn poll_transmit(&mut self, now: Instant, buffer: &mut [u8]) -> Option<Transmit<A>> {
        let node = self.node.borrow_mut();
        node.poll_transmit(now, buffer).or_else(|| {
            self.layers
                .poll_transmit(now, &mut |to, fill| node.write_layer_packet(to, now, buffer, fill))
        })
    }

    /// Returns the node's next event, like [`Node::poll_event`].
    ///
    /// This method also delivers the event to the layers, so call it after every input even if the
    /// application ignores events. A layer may queue packets in response, so poll those afterward.
    #[must_use]
    pub fn poll_event(&mut self) -> Option<Event<A>> {
        let node = self.node.borrow_mut();
        let event = node.poll_event()?;
        self.layers.handle_event(node, &event);
        Some(event)
    }

    /// Returns the earliest deadline of the node and all layers. See [`Node::poll_timeout`].
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let node = self.node.borrow();
        let leave_deadline = node.pending_leave().map(|leave| leave.check_at);
        let discovery_deadline = node.discovery.as_ref().map(|it| it.poll_timeout(node));
        let others = earliest_deadline(
            earliest_deadline(self.layers.poll_timeout(), leave_deadline),
            discovery_deadline.filter(|&deadline| deadline != Instant::MAX),
        );
        earliest_deadline(node.poll_timeout(), others.map(|deadline| deadline.max(node.now())))
    }

    /// Leaves the cluster like [`Node::leave`], but first flushes the layers' pending data, such as
    /// a message that no other member has confirmed yet. Each layer limits how long its flush may
    /// take. Metadata that has just changed gets one probe interval to spread. A sleeping node
    /// spreads nothing, so [wake](Node::wake) it first.
    ///
    /// Keep driving the node until it reports [`Event::LeftCluster`]. [`Node::rejoin`] cancels the
    /// leave.
    pub fn leave(&mut self, now: Instant) {
        let node = self.node.borrow_mut();
        let requested_at = node.pending_leave().map_or(now, |leave| leave.requested_at);
        if node.lifecycle() == Lifecycle::Alive
            && let Some(check_at) = earliest_deadline(
                self.layers.flush(node, requested_at, now),
                node.flush_metadata(requested_at, now),
            )
        {
            return node.postpone_leave(requested_at, check_at);
        }
        node.leave(now);
    }

    fn announce_capabilities(&mut self) {
        let capabilities = self.layers.capabilities();
        let node = self.node.borrow_mut();
        // The first test lets the compiler remove this method for a node without layers.
        if capabilities != 0 && capabilities & !node.local().capabilities != 0 {
            node.add_capabilities(capabilities);
        }
    }
}

/// # Optional inputs
impl<A: Address, S: Storage, L: Layer<A, S>, N: BorrowMut<Node<A, S>>> Layered<A, S, L, N> {
    /// Passes an ICMP error to [`Node::handle_port_unreachable`], and then to the layers.
    pub fn handle_port_unreachable(&mut self, address: A, now: Instant) {
        let node = self.node.borrow_mut();
        node.handle_port_unreachable(address, now);
        self.layers.handle_port_unreachable(node, address, now);
    }

    /// Passes an ICMP error to [`Node::handle_quoted_port_unreachable`], and then to the layers.
    /// Returns the result of the former.
    pub fn handle_quoted_port_unreachable(
        &mut self,
        address: A,
        quoted: &[u8],
        now: Instant,
    ) -> bool {
        let node = self.node.borrow_mut();
        let result = node.handle_quoted_port_unreachable(address, quoted, now);
        self.layers.handle_port_unreachable(node, address, now);
        result
    }

    /// Starts to look for a cluster by broadcast, as [`Discovery`] describes. From now on, pass
    /// received broadcasts to [`handle_broadcast`](Self::handle_broadcast), and drain
    /// [`poll_broadcast`](Self::poll_broadcast) together with the other outputs.
    ///
    /// A node that finds no cluster cannot tell whether it is the first. If a layer needs to know
    /// that, the application must tell it.
    pub fn start_discovery(&mut self, now: Instant) {
        self.expect_seeds(true);
        self.node.borrow_mut().discovery.get_or_insert(Discovery::new(now));
    }

    /// Handles a datagram that was received as a broadcast. Ignores it unless discovery has been
    /// [started](Self::start_discovery).
    pub fn handle_broadcast(&mut self, datagram: &[u8], now: Instant) {
        let node = self.node.borrow_mut();
        if let Some(mut discovery) = node.discovery.take() {
            discovery.handle_datagram(node, datagram, now);
            node.discovery = Some(discovery);
        }
    }

    /// Writes the next datagram for the broadcast address into `buffer`, and returns its length.
    #[must_use]
    pub fn poll_broadcast(&mut self, now: Instant, buffer: &mut [u8]) -> Option<usize> {
        let node = self.node.borrow_mut();
        let mut discovery = node.discovery.take()?;
        let len = discovery.poll_transmit(node, now, buffer);
        node.discovery = Some(discovery);
        len
    }
}

impl<A: Address, S: Storage, L, N: BorrowMut<Node<A, S>>> Deref for Layered<A, S, L, N> {
    type Target = Node<A, S>;

    fn deref(&self) -> &Node<A, S> {
        self.node.borrow()
    }
}

impl<A: Address, S: Storage, L, N: BorrowMut<Node<A, S>>> DerefMut for Layered<A, S, L, N> {
    fn deref_mut(&mut self) -> &mut Node<A, S> {
        self.node.borrow_mut()
    }
}
