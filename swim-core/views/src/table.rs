//! What the layer reads from the node's member table.

use swim_protocol::storage::Storage;
use swim_protocol::{Address, Members, Node, NodeId, Status};

use crate::CAPABILITY;

/// The members that run this layer. A trait, so that the layer is compiled once for all nodes.
pub(crate) trait Table {
    /// `None` if the member is unknown or does not run this layer.
    fn status(&self, id: NodeId) -> Option<Status>;

    /// Identifies the current process of a member, also of this one.
    fn generation(&self, id: NodeId) -> Option<u16>;

    /// The live member that follows `id` in a cyclic order, other than this node.
    fn next_after(&self, id: NodeId) -> Option<NodeId>;

    fn is_live(&self, id: NodeId) -> bool {
        self.status(id).is_some_and(Status::is_live)
    }
}

impl<A: Address, S: Storage> Table for Node<A, S> {
    fn status(&self, id: NodeId) -> Option<Status> {
        let member = self.member(id).filter(|member| member.capabilities & CAPABILITY != 0)?;
        Some(member.status)
    }

    fn generation(&self, id: NodeId) -> Option<u16> {
        self.member(id).map(|member| member.generation)
    }

    fn next_after(&self, id: NodeId) -> Option<NodeId> {
        Members::next_after(self, id, CAPABILITY)
    }
}
