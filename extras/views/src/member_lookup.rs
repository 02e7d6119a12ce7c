//! The interface through which the views layer reads the node's member table.

use swim_protocol::layer::Context;
use swim_protocol::storage::Storage;
use swim_protocol::{Address, NodeId, Status};

use crate::CAPABILITY;

/// Read access to the members that run this layer. This is a trait object so that the layer is
/// compiled only once for all node types.
pub(crate) trait MemberLookup {
    /// Returns the member's status, or `None` if the member is unknown or does not run this layer.
    fn status(&self, id: NodeId) -> Option<Status>;

    /// Returns the generation of a member's current process. The member may be the local node.
    fn generation_of(&self, id: NodeId) -> Option<u16>;

    /// Returns the live member that follows `id` in a cyclic order, skipping the local node.
    fn next_live_member_after(&self, id: NodeId) -> Option<NodeId>;

    /// Returns a member's name, if it has one.
    fn name_of(&self, id: NodeId) -> Option<&str>;

    fn is_live(&self, id: NodeId) -> bool {
        self.status(id).is_some_and(Status::is_live)
    }
}

impl<A: Address, S: Storage> MemberLookup for Context<'_, A, S> {
    fn status(&self, id: NodeId) -> Option<Status> {
        let member = self.member(id).filter(|member| member.capabilities.contains(CAPABILITY))?;
        Some(member.status)
    }

    fn generation_of(&self, id: NodeId) -> Option<u16> {
        self.member(id).map(|member| member.generation)
    }

    fn name_of(&self, id: NodeId) -> Option<&str> {
        self.member(id)?.name()
    }

    fn next_live_member_after(&self, id: NodeId) -> Option<NodeId> {
        self.next_after(id, CAPABILITY)
    }
}
