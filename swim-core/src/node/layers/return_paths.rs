//! A node with a partial view may not list the sender of a layer's packet, so it keeps *return
//! paths* over which the layer can respond.

use crate::member::NodeId;

/// Maximum number of return paths. A new path replaces the one in its slot. That is harmless,
/// because a member that awaits a response repeats its request.
const MAX_RETURN_PATHS: usize = 4;

/// The unlisted members that have recently sent a layer's packet.
pub(crate) struct ReturnPaths<A>([Option<ReturnPath<A>>; MAX_RETURN_PATHS]);

#[derive(Clone, Copy)]
pub(crate) struct ReturnPath<A> {
    pub id: NodeId,
    pub generation: u16,
    /// The source address of the member's packets.
    pub address: A,
    /// The maximum length of a response, or `u16::MAX` once a cookie has verified the address.
    pub max_len: u16,
}

impl<A: Copy + PartialEq> ReturnPaths<A> {
    pub(crate) const fn new() -> Self {
        Self([None; MAX_RETURN_PATHS])
    }

    /// Records a packet from `address`, which allows responses of `max_len`.
    pub(crate) fn record(&mut self, id: NodeId, generation: u16, address: A, max_len: u16) {
        let Some(slot) = self.0.get_mut(slot_index(id)) else { return };
        let known = slot.filter(|known| known.address == address);
        let max_len = known.map_or(max_len, |known| known.max_len.max(max_len));
        *slot = Some(ReturnPath { id, generation, address, max_len });
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&ReturnPath<A>> {
        self.0.get(slot_index(id))?.as_ref().filter(|path| path.id == id)
    }

    pub(crate) fn get_mut(&mut self, id: NodeId) -> Option<&mut ReturnPath<A>> {
        self.0.get_mut(slot_index(id))?.as_mut().filter(|path| path.id == id)
    }
}

fn slot_index(id: NodeId) -> usize {
    id.sort_key() as usize % MAX_RETURN_PATHS
}
