//! Holds the layers of a member, and the calls that wait for their output.

use std::any::Any;
use std::marker::PhantomData;
use std::net::SocketAddr;

use swim_protocol::layer::{Layer, WritePacket};
use swim_protocol::storage::Growable;
use swim_protocol::{AcceptedPacket, Event, Instant, Transmit};
use tokio::sync::oneshot;

use super::extension::Extension;
use crate::shared::Node;

/// A layer that can be boxed, and downcast by its handle.
pub(crate) trait AnyLayer: Layer<SocketAddr, Growable> + Any + Send {}

impl<L: Layer<SocketAddr, Growable> + Any + Send> AnyLayer for L {}

/// All layers of a member, which act as one layer. Extensions come first, so that the application's
/// packets cannot delay theirs.
#[derive(Default)]
pub(crate) struct Layers {
    pub extensions: Vec<Box<dyn Extension>>,
    plain: Vec<Box<dyn AnyLayer>>,
}

/// The position of a layer of type `L` in [`Layers`].
pub(crate) struct LayerKey<L>(Position, PhantomData<fn(L)>);

#[derive(Clone, Copy)]
enum Position {
    Extension(usize),
    Plain(usize),
}

impl<L> Clone for LayerKey<L> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<L> Copy for LayerKey<L> {}

impl Layers {
    pub(crate) fn add_layer<L: AnyLayer>(&mut self, layer: L) -> LayerKey<L> {
        self.plain.push(Box::new(layer));
        LayerKey(Position::Plain(self.plain.len() - 1), PhantomData)
    }

    pub(crate) fn add_extension<E: Extension>(&mut self, extension: E) -> LayerKey<E> {
        self.extensions.push(Box::new(extension));
        LayerKey(Position::Extension(self.extensions.len() - 1), PhantomData)
    }

    pub(crate) fn get_mut<L: 'static>(&mut self, key: LayerKey<L>) -> &mut L {
        let layer: &mut dyn Any = match key.0 {
            Position::Extension(index) => &mut *self.extensions[index],
            Position::Plain(index) => &mut *self.plain[index],
        };
        layer.downcast_mut().expect("layers are never removed or replaced")
    }

    fn iter(&self) -> impl Iterator<Item = &dyn Layer<SocketAddr, Growable>> {
        let extensions = self.extensions.iter().map(|layer| &**layer as &dyn Layer<_, _>);
        extensions.chain(self.plain.iter().map(|layer| &**layer as _))
    }

    fn iter_mut(&mut self) -> impl Iterator<Item = &mut dyn Layer<SocketAddr, Growable>> {
        let extensions = self.extensions.iter_mut().map(|it| &mut **it as &mut dyn Layer<_, _>);
        extensions.chain(self.plain.iter_mut().map(|it| &mut **it as _))
    }
}

impl Layer<SocketAddr, Growable> for Layers {
    fn capabilities(&self) -> u8 {
        self.iter().fold(0, |bits, layer| bits | layer.capabilities())
    }

    fn handle_packet(&mut self, node: &mut Node, received: &AcceptedPacket<'_>, now: Instant) {
        for layer in self.iter_mut() {
            layer.handle_packet(node, received, now);
        }
    }

    fn handle_event(&mut self, node: &Node, event: &Event<SocketAddr>) {
        for layer in self.iter_mut() {
            layer.handle_event(node, event);
        }
    }

    fn handle_timeout(&mut self, node: &mut Node, now: Instant) {
        for layer in self.iter_mut() {
            layer.handle_timeout(node, now);
        }
    }

    fn handle_port_unreachable(&mut self, node: &mut Node, address: SocketAddr, now: Instant) {
        for layer in self.iter_mut() {
            layer.handle_port_unreachable(node, address, now);
        }
    }

    fn poll_transmit(
        &mut self,
        now: Instant,
        write: &mut WritePacket<'_, SocketAddr>,
    ) -> Option<Transmit<SocketAddr>> {
        self.iter_mut().find_map(|layer| layer.poll_transmit(now, write))
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.iter().filter_map(|layer| layer.poll_timeout()).min()
    }

    fn flush(&mut self, node: &Node, requested_at: Instant, now: Instant) -> Option<Instant> {
        let mut check_times = Vec::new();
        for layer in self.iter_mut() {
            check_times.extend(layer.flush(node, requested_at, now));
        }
        check_times.into_iter().min()
    }
}

/// The pending calls of [`LayerHandle::wait_for`](crate::layer::LayerHandle::wait_for).
#[derive(Default)]
pub(crate) struct Waiters(Vec<Waiter>);

/// Polls a layer for its caller, and returns `true` if the caller is still waiting.
type Waiter = Box<dyn FnMut(&mut Layers) -> bool + Send>;

impl Waiters {
    pub(crate) fn add<L: 'static, T: Send + 'static>(
        &mut self,
        key: LayerKey<L>,
        mut poll: impl FnMut(&mut L) -> Option<T> + Send + 'static,
        reply: oneshot::Sender<T>,
    ) {
        let mut reply = Some(reply);
        self.0.push(Box::new(move |layers| {
            // A call that has been canceled must not take the output that is meant for the next.
            let Some(caller) = reply.take_if(|caller| !caller.is_closed()) else { return false };
            match poll(layers.get_mut(key)) {
                // Sending fails only if the caller has canceled the call since the check above.
                Some(value) => _ = caller.send(value),
                None => reply = Some(caller),
            }
            reply.is_some()
        }));
    }

    pub(super) fn poll(&mut self, layers: &mut Layers) {
        self.0.retain_mut(|waiter| waiter(layers));
    }
}
