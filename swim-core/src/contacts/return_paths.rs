//! Return paths, over which the layers respond to members that may not fit in the table.

use crate::amplification::{Allowance, Payer};
use crate::member::NodeId;

/// Maximum number of return paths. A new path replaces the one in its slot. That loses nothing for
/// good, because a member that awaits a response repeats its request.
const MAX_RETURN_PATHS: usize = 4;

/// The unlisted members that have recently sent a layer's packet.
pub(crate) struct ReturnPaths<A>([Option<ReturnPath<A>>; MAX_RETURN_PATHS]);

#[derive(Clone, Copy)]
pub(crate) struct ReturnPath<A> {
    pub id: NodeId,
    pub generation: u16,
    /// The source address of the member's packets.
    pub address: A,
    /// The received datagrams pay for the responses until a cookie has verified the address.
    pub payer: Payer,
}

impl<A: Copy + PartialEq> ReturnPaths<A> {
    pub(crate) const fn new() -> Self {
        Self([None; MAX_RETURN_PATHS])
    }

    /// Records a packet from `address`, which pays for responses of `allowance`.
    pub(crate) fn record(&mut self, id: NodeId, generation: u16, address: A, allowance: Allowance) {
        let Some(slot) = self.0.get_mut(slot_index(id)) else { return };
        let known = slot.filter(|known| known.address == address);
        let mut payer = known.map_or(Payer::Datagram(Allowance::NONE), |known| known.payer);
        payer.credit(allowance);
        *slot = Some(ReturnPath { id, generation, address, payer });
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
