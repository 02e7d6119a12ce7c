//! [`Layered`], which combines a node and the protocols on top of it into one state machine.
//!
//! The order of processing is the same under every driver. The node handles each input first and
//! its packets are sent first, so layers never delay failure detection. The layers follow in the
//! order of their tuple.

use core::borrow::BorrowMut;
use core::marker::PhantomData;
use core::ops::{Deref, DerefMut, RangeInclusive};

use crate::address::Address;
use crate::error::PacketError;
use crate::event::Event;
use crate::member::NodeId;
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

/// A callback that writes a layer's packet to a member, like [`Node::write_layer_packet`]. The
/// first argument is the recipient, and the second is a closure that adds the frames. The callback
/// returns `None` if nothing was written.
pub type WritePacket<'w, A> =
    dyn FnMut(NodeId, &mut dyn FnMut(&mut PacketWriter<'_>)) -> Option<Transmit<A>> + 'w;

/// A protocol that runs on top of a node, and exchanges frames with the same layer on other
/// members.
///
/// [`Layered`] calls these methods, all of which do nothing by default. For periodic work, return
/// the due time from [`poll_timeout`](Self::poll_timeout), and queue packets in
/// [`handle_timeout`](Self::handle_timeout).
///
/// `A` and `S` are the address and storage types of the [`Node`]. A layer that is generic over both
/// runs unchanged under every driver: a hand-written loop, `swim-tokio`, `swim-embassy` and the
/// simulator. To call a method such as `poll_timeout` on such a layer yourself, name the types, as
/// in `Layer::<A, S>::poll_timeout(&layer)`.
///
/// This trait is also implemented for `()` (no layer), for `Option` (a layer that can be disabled),
/// for pairs of layers, and for mutable references and boxes, including `Box<dyn Layer<A, S>>`.
///
/// Some methods get the node mutably, so that the layer can [check a cookie], [ping](Node::ping) or
/// [probe](Node::probe_now) a member. A layer must leave the node's `handle_*` and `poll_*` methods
/// to the driver.
///
/// [check a cookie]: crate::layer::Members::check_cookie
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
/// use swim_protocol::{AcceptedPacket, Address, Instant, Node, NodeId, Transmit};
///
/// const LOAD_REPORT: u8 = *APPLICATION_FRAME_KINDS.start();
///
/// #[derive(Default)]
/// struct LoadReports {
///     outgoing: VecDeque<(NodeId, u32)>,
///     latest: Option<(NodeId, u32)>,
/// }
///
/// impl<A: Address, S: Storage> Layer<A, S> for LoadReports {
///     fn capabilities(&self) -> u8 {
///         APPLICATION_CAPABILITY
///     }
///
///     fn handle_packet(&mut self, _: &mut Node<A, S>, received: &AcceptedPacket<'_>, _: Instant) {
///         for frame in received.frames().filter(|frame| frame.kind == LOAD_REPORT) {
///             if let Ok(load) = frame.read() {
///                 self.latest = Some((received.sender, load));
///             }
///         }
///     }
///
///     fn poll_transmit(
///         &mut self,
///         _: Instant,
///         write: &mut WritePacket<'_, A>,
///     ) -> Option<Transmit<A>> {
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
pub trait Layer<A: Address, S: Storage> {
    /// Returns the bits that the node announces in
    /// [`Member::capabilities`](crate::Member::capabilities) once it runs this layer. They stay
    /// set until the node restarts, even if the layer is disabled again.
    fn capabilities(&self) -> u8 {
        0
    }

    /// Handles the [frames](AcceptedPacket::frames) of a packet that the node has accepted.
    fn handle_packet(
        &mut self,
        node: &mut Node<A, S>,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
    }

    /// Handles an event from the node before the application receives it. Packets that are
    /// queued here are sent at once, so start their timers in
    /// [`poll_transmit`](Self::poll_transmit).
    fn handle_event(&mut self, node: &Node<A, S>, event: &Event<A>) {}

    /// Handles the layer's expired timers. This may also be called before the layer's deadline.
    fn handle_timeout(&mut self, node: &mut Node<A, S>, now: Instant) {}

    /// Handles an ICMP "port unreachable" error for `address`, after the node has handled it. Only
    /// a driver that calls [`Layered::handle_port_unreachable`] reports these errors to layers.
    fn handle_port_unreachable(&mut self, node: &mut Node<A, S>, address: A, now: Instant) {}

    /// Writes the layer's next packet by calling `write`, and returns the result of that call.
    ///
    /// Return `None` only if there is nothing left to send, because the driver then stops polling.
    /// `write` also returns `None`, for example for a dead recipient. In that case, go on to the
    /// next packet, as in the [example](Layer#example).
    fn poll_transmit(
        &mut self,
        now: Instant,
        write: &mut WritePacket<'_, A>,
    ) -> Option<Transmit<A>> {
        None
    }

    /// Returns the time at which [`handle_timeout`](Self::handle_timeout) should be called next, if
    /// any.
    fn poll_timeout(&self) -> Option<Instant> {
        None
    }

    /// Flushes pending data ahead of a leave that the application requested at `requested_at`.
    ///
    /// Returns `None` if the layer has nothing left to send or has given up. Otherwise, returns the
    /// time at which to call this method again. It is not called earlier, even if a packet
    /// completes the work, so return a short polling interval instead of your final deadline.
    /// The layer must give up by itself, because nothing else limits the wait.
    fn flush(&mut self, node: &Node<A, S>, requested_at: Instant, now: Instant) -> Option<Instant> {
        None
    }
}

impl<A: Address, S: Storage> Layer<A, S> for () {}

macro_rules! impl_layer_for_pointer {
    ($pointer:ty) => {
        impl<A: Address, S: Storage, L: Layer<A, S> + ?Sized> Layer<A, S> for $pointer {
            fn capabilities(&self) -> u8 {
                L::capabilities(self)
            }

            fn handle_packet(
                &mut self,
                node: &mut Node<A, S>,
                received: &AcceptedPacket<'_>,
                now: Instant,
            ) {
                L::handle_packet(self, node, received, now);
            }

            fn handle_event(&mut self, node: &Node<A, S>, event: &Event<A>) {
                L::handle_event(self, node, event);
            }

            fn handle_timeout(&mut self, node: &mut Node<A, S>, now: Instant) {
                L::handle_timeout(self, node, now);
            }

            fn handle_port_unreachable(&mut self, node: &mut Node<A, S>, address: A, now: Instant) {
                L::handle_port_unreachable(self, node, address, now);
            }

            fn poll_transmit(
                &mut self,
                now: Instant,
                write: &mut WritePacket<'_, A>,
            ) -> Option<Transmit<A>> {
                L::poll_transmit(self, now, write)
            }

            fn poll_timeout(&self) -> Option<Instant> {
                L::poll_timeout(self)
            }

            fn flush(
                &mut self,
                node: &Node<A, S>,
                requested_at: Instant,
                now: Instant,
            ) -> Option<Instant> {
                L::flush(self, node, requested_at, now)
            }
        }
    };
}

impl_layer_for_pointer!(&mut L);
#[cfg(feature = "alloc")]
impl_layer_for_pointer!(alloc::boxed::Box<L>);

impl<A: Address, S: Storage, L: Layer<A, S>> Layer<A, S> for Option<L> {
    fn capabilities(&self) -> u8 {
        self.as_ref().map_or(0, L::capabilities)
    }

    fn handle_packet(
        &mut self,
        node: &mut Node<A, S>,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
        if let Some(layer) = self {
            layer.handle_packet(node, received, now);
        }
    }

    fn handle_event(&mut self, node: &Node<A, S>, event: &Event<A>) {
        if let Some(layer) = self {
            layer.handle_event(node, event);
        }
    }

    fn handle_timeout(&mut self, node: &mut Node<A, S>, now: Instant) {
        if let Some(layer) = self {
            layer.handle_timeout(node, now);
        }
    }

    fn handle_port_unreachable(&mut self, node: &mut Node<A, S>, address: A, now: Instant) {
        if let Some(layer) = self {
            layer.handle_port_unreachable(node, address, now);
        }
    }

    fn poll_transmit(
        &mut self,
        now: Instant,
        write: &mut WritePacket<'_, A>,
    ) -> Option<Transmit<A>> {
        self.as_mut()?.poll_transmit(now, write)
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.as_ref()?.poll_timeout()
    }

    fn flush(&mut self, node: &Node<A, S>, requested_at: Instant, now: Instant) -> Option<Instant> {
        self.as_mut()?.flush(node, requested_at, now)
    }
}

impl<A: Address, S: Storage, First: Layer<A, S>, Second: Layer<A, S>> Layer<A, S>
    for (First, Second)
{
    fn capabilities(&self) -> u8 {
        self.0.capabilities() | self.1.capabilities()
    }

    fn handle_packet(
        &mut self,
        node: &mut Node<A, S>,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
        self.0.handle_packet(node, received, now);
        self.1.handle_packet(node, received, now);
    }

    fn handle_event(&mut self, node: &Node<A, S>, event: &Event<A>) {
        self.0.handle_event(node, event);
        self.1.handle_event(node, event);
    }

    fn handle_timeout(&mut self, node: &mut Node<A, S>, now: Instant) {
        self.0.handle_timeout(node, now);
        self.1.handle_timeout(node, now);
    }

    fn handle_port_unreachable(&mut self, node: &mut Node<A, S>, address: A, now: Instant) {
        self.0.handle_port_unreachable(node, address, now);
        self.1.handle_port_unreachable(node, address, now);
    }

    fn poll_transmit(
        &mut self,
        now: Instant,
        write: &mut WritePacket<'_, A>,
    ) -> Option<Transmit<A>> {
        self.0.poll_transmit(now, write).or_else(|| self.1.poll_transmit(now, write))
    }

    fn poll_timeout(&self) -> Option<Instant> {
        earliest_deadline(self.0.poll_timeout(), self.1.poll_timeout())
    }

    fn flush(&mut self, node: &Node<A, S>, requested_at: Instant, now: Instant) -> Option<Instant> {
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
