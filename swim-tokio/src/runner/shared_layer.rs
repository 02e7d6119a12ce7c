//! A layer that the runner shares with the layer's handles.
//!
//! A handle takes output in the caller's task, because a value that the runner sent through a
//! channel would be lost if the caller stopped waiting.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{self, Poll};

use swim_protocol::layer::{Layer, WritePacket};
use swim_protocol::storage::Growable;
use swim_protocol::{AcceptedPacket, Event, Instant, NodeId, Transmit};

use super::extension::{Closing, Context, Extension};
use crate::lock::NonPoisoningMutex;
use crate::shared::{MemberInfo, Node};

/// Holds a layer until its member stops.
pub(crate) type LayerSlot<L> = Arc<NonPoisoningMutex<Option<L>>>;

/// The runner's side of a [`LayerSlot`], which it locks for one method call at a time.
pub(super) struct SharedLayer<L> {
    pub slot: LayerSlot<L>,
    /// An extension moves here when it closes, because the lock cannot be held across an `await`.
    closing: Option<L>,
}

impl<L> SharedLayer<L> {
    pub(super) fn new(layer: L) -> Self {
        Self { slot: Arc::new(NonPoisoningMutex::new(Some(layer))), closing: None }
    }

    fn with<T>(&mut self, act: impl FnOnce(&mut L) -> T) -> T {
        let mut slot = self.slot.lock();
        act(slot.as_mut().or(self.closing.as_mut()).expect("only `drop` removes the layer"))
    }
}

impl<L> Drop for SharedLayer<L> {
    fn drop(&mut self) {
        // A handle must not keep the files and channels of a stopped member's layer open.
        let layer = self.slot.lock().take();
        drop(layer);
    }
}

impl<L: Layer<SocketAddr, Growable>> Layer<SocketAddr, Growable> for SharedLayer<L> {
    fn capabilities(&self) -> u8 {
        self.slot.lock().as_ref().map_or(0, L::capabilities)
    }

    fn handle_packet(&mut self, node: &mut Node, received: &AcceptedPacket<'_>, now: Instant) {
        self.with(|layer| layer.handle_packet(node, received, now));
    }

    fn handle_event(&mut self, node: &Node, event: &Event<SocketAddr>) {
        self.with(|layer| layer.handle_event(node, event));
    }

    fn handle_timeout(&mut self, node: &mut Node, now: Instant) {
        self.with(|layer| layer.handle_timeout(node, now));
    }

    fn handle_port_unreachable(&mut self, node: &mut Node, address: SocketAddr, now: Instant) {
        self.with(|layer| layer.handle_port_unreachable(node, address, now));
    }

    fn poll_transmit(
        &mut self,
        now: Instant,
        write: &mut WritePacket<'_, SocketAddr>,
    ) -> Option<Transmit<SocketAddr>> {
        self.with(|layer| layer.poll_transmit(now, write))
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.slot.lock().as_ref()?.poll_timeout()
    }

    fn flush(&mut self, node: &Node, requested_at: Instant, now: Instant) -> Option<Instant> {
        self.with(|layer| layer.flush(node, requested_at, now))
    }
}

impl<E: Extension> Extension for SharedLayer<E> {
    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        self.with(|extension| extension.poll_ready(context))
    }

    fn after_datagram(&mut self, member: &mut Context<'_>) {
        self.with(|extension| extension.after_datagram(member));
    }

    fn before_send(&mut self, member: &mut Context<'_>) {
        self.with(|extension| extension.before_send(member));
    }

    fn after_send(&mut self, member: &mut Context<'_>) {
        self.with(|extension| extension.after_send(member));
    }

    fn member_changed(&mut self, id: NodeId, member: Option<&MemberInfo>) {
        self.with(|extension| extension.member_changed(id, member));
    }

    fn prepare_leave(&mut self) -> bool {
        self.with(E::prepare_leave)
    }

    fn rejoin(&mut self) {
        self.with(E::rejoin);
    }

    fn close<'a>(&'a mut self, member: &'a Context<'_>) -> Closing<'a> {
        let extension = self.slot.lock().take().expect("an extension is closed only once");
        self.closing.insert(extension).close(member)
    }
}
