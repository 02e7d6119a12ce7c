//! For writing a protocol of your own on top of a node. Start at [`Layer`].
//!
//! The order of processing is the same under every driver. The node handles each input first and
//! its packets are sent first, so layers never delay failure detection. The layers follow in the
//! order of their tuple.

pub(crate) mod layered;

pub use crate::node::layers::{Members, Peer};
pub use crate::table::RingPosition;
pub use crate::wire::{Frame, MIN_LAYER_KIND, PacketNumber, PacketWriter};

use core::ops::RangeInclusive;

use crate::address::Address;
use crate::event::Event;
use crate::member::NodeId;
use crate::node::packets::outbox::Transmit;
use crate::node::{AcceptedPacket, Node};
use crate::storage::Storage;
use crate::time::Instant;

/// The frame kinds that are reserved for an application's own [`Layer`]. No release uses them.
pub const APPLICATION_FRAME_KINDS: RangeInclusive<u8> = 192..=255;

/// The bit in [`Member::capabilities`](crate::Member::capabilities) that is reserved for an
/// application's own [`Layer`].
pub const APPLICATION_CAPABILITY: u8 = 1 << 5;

/// A callback that writes a layer's packet to a member, like [`Node::write_layer_packet`]. The
/// first argument is the recipient, and the second is a closure that adds the frames. The callback
/// returns `None` if nothing was written.
pub type WritePacket<'w, A> =
    dyn FnMut(NodeId, &mut dyn FnMut(&mut PacketWriter<'_>)) -> Option<Transmit<A>> + 'w;

/// A protocol that runs on top of a node, and exchanges frames with the same layer on other
/// members.
///
/// [`Layered`](crate::Layered) calls these methods, all of which do nothing by default. For
/// periodic work, return the due time from [`poll_timeout`](Self::poll_timeout), and queue packets
/// in [`handle_timeout`](Self::handle_timeout).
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
    /// a driver that calls
    /// [`Layered::handle_port_unreachable`](crate::Layered::handle_port_unreachable)
    /// reports these errors to layers.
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
