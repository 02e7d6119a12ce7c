//! Access to the replicated state of simulated nodes.

use swim_protocol::Instant;
use swim_sim::Cluster;
use swim_state::{EntryUpdate, Replica, State, UpdateError};

use crate::layer_stack::LayerStack;

/// Commands for a cluster [with state](crate::Layers::with_state).
///
/// A command panics if its node is down, is frozen or has no state layer.
pub trait Replication {
    /// Updates the state entries of a node.
    ///
    /// # Errors
    ///
    /// Returns an [`UpdateError`] if the node's state would exceed its size limit.
    fn update_state(&mut self, node: usize, changes: &[EntryUpdate<'_>])
    -> Result<(), UpdateError>;

    /// Runs `change` on a node's replica, and then sends any resulting packets.
    fn with_replica<R>(
        &mut self,
        node: usize,
        change: impl FnOnce(&mut Replica, Instant) -> R,
    ) -> R;

    /// Returns a running node's copy of the per-node state of all members.
    fn replicated_state(&self, node: usize) -> Option<&State>;

    /// Returns a running node's replica.
    fn replica(&self, node: usize) -> Option<&Replica>;
}

impl Replication for Cluster {
    fn update_state(
        &mut self,
        node: usize,
        changes: &[EntryUpdate<'_>],
    ) -> Result<(), UpdateError> {
        self.with_replica(node, |replica, now| replica.update_entries(changes, None, now))
    }

    fn with_replica<R>(
        &mut self,
        node: usize,
        change: impl FnOnce(&mut Replica, Instant) -> R,
    ) -> R {
        let result = self.with_layer(node, |stack: &mut LayerStack, cx| {
            let now = cx.now();
            change(stack.replica.as_mut().expect("the node must have a state layer"), now)
        });
        result.expect("the node must be running")
    }

    fn replicated_state(&self, node: usize) -> Option<&State> {
        self.replica(node).map(Replica::state)
    }

    fn replica(&self, node: usize) -> Option<&Replica> {
        self.layer::<LayerStack>(node)?.replica.as_ref()
    }
}
