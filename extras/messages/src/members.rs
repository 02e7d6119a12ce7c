//! The interface through which this layer reads the node's member table.

use core::time::Duration;

use swim_protocol::layer::Context;
use swim_protocol::storage::Storage;
use swim_protocol::unstable::{ContextExt, NodeExt, Peer, RingPosition};
use swim_protocol::{Address, Capabilities, Instant, Node, NodeId};

/// A [`Context`] without its type parameters, so that the layer is compiled only once for all node
/// types. Pass a reference to a context wherever a method takes `members`.
pub trait Members {
    /// See [`ContextExt::peer`].
    fn peer(&self, id: NodeId) -> Option<Peer>;
    /// See [`Context::next_after`].
    fn next_after(&self, id: NodeId, capability: Capabilities) -> Option<NodeId>;
    /// See [`Node::rtt`].
    fn rtt(&self, id: NodeId) -> Option<Duration>;
    /// See [`ContextExt::stall_queueing_delay`].
    fn stall_queueing_delay(&self, now: Instant) -> Duration;
    /// See [`ContextExt::is_complete`].
    fn is_complete(&self) -> bool;
    /// Returns whether the node [has its member list](Node::is_synchronized), and is not
    /// [fetching that of another cluster](NodeExt::is_syncing).
    fn is_synchronized(&self) -> bool;
    /// See [`ContextExt::check_cookie`].
    fn check_cookie(&mut self, id: NodeId, cookie: u32) -> bool;
    /// See [`ContextExt::ring_position`].
    fn ring_position(&self, id: NodeId) -> Option<RingPosition>;
    /// See [`ContextExt::next_in_ring`].
    fn next_in_ring(
        &self,
        after: RingPosition,
        capability: Capabilities,
    ) -> Option<(RingPosition, NodeId)>;
}

impl<A: Address, S: Storage> Members for Context<'_, A, S> {
    fn peer(&self, id: NodeId) -> Option<Peer> {
        ContextExt::peer(self, id)
    }

    fn next_after(&self, id: NodeId, capability: Capabilities) -> Option<NodeId> {
        Context::next_after(self, id, capability)
    }

    fn rtt(&self, id: NodeId) -> Option<Duration> {
        Node::rtt(self, id)
    }

    fn stall_queueing_delay(&self, now: Instant) -> Duration {
        ContextExt::stall_queueing_delay(self, now)
    }

    fn is_complete(&self) -> bool {
        ContextExt::is_complete(self)
    }

    fn is_synchronized(&self) -> bool {
        Node::is_synchronized(self) && !self.is_syncing()
    }

    fn check_cookie(&mut self, id: NodeId, cookie: u32) -> bool {
        ContextExt::check_cookie(self, id, cookie)
    }

    fn ring_position(&self, id: NodeId) -> Option<RingPosition> {
        ContextExt::ring_position(self, id)
    }

    fn next_in_ring(
        &self,
        after: RingPosition,
        capability: Capabilities,
    ) -> Option<(RingPosition, NodeId)> {
        ContextExt::next_in_ring(self, after, capability)
    }
}
