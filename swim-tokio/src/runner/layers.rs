//! Holds the layers of a member.

use std::net::SocketAddr;
use std::sync::Arc;

use swim_protocol::layer::{Layer, WritePacket};
use swim_protocol::storage::Growable;
use swim_protocol::{AcceptedPacket, Event, Instant, Transmit};
use tokio::sync::watch;

use super::extension::Extension;
use super::shared_layer::{LayerSlot, SharedLayer};
use crate::shared::Node;

/// All layers of a member, which act as one layer. Extensions come first, so that the application's
/// packets cannot delay theirs.
#[derive(Default)]
pub(crate) struct Layers {
    pub extensions: Vec<Box<dyn Extension>>,
    plain: Vec<Box<dyn Layer<SocketAddr, Growable> + Send>>,
    /// Whether the layers have seen events that the handles' member table may not show yet. It is
    /// cleared after every round, which wakes the tasks that wait for a layer's output.
    pub has_unpublished_events: watch::Sender<bool>,
}

impl Layers {
    pub(crate) fn add_layer<L>(&mut self, layer: L) -> LayerSlot<L>
    where
        L: Layer<SocketAddr, Growable> + Send + 'static,
    {
        let shared = SharedLayer::new(layer);
        let slot = Arc::clone(&shared.slot);
        self.plain.push(Box::new(shared));
        slot
    }

    pub(crate) fn add_extension<E: Extension>(&mut self, extension: E) -> LayerSlot<E> {
        let shared = SharedLayer::new(extension);
        let slot = Arc::clone(&shared.slot);
        self.extensions.push(Box::new(shared));
        slot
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
        self.has_unpublished_events.send_if_modified(|flag| !std::mem::replace(flag, true));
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
