//! The addresses with which a node may communicate.

use crate::address::{Address, is_private_to};
use crate::node::Core;
use crate::storage::Storage;

impl<A: Address, S: Storage> Core<A, S> {
    pub(super) fn is_address_allowed(&self, address: &A) -> bool {
        self.is_allowed_at(address, &self.address())
    }

    /// Returns whether this node would allow `address` if its own address were `local`.
    pub(super) fn is_allowed_at(&self, address: &A, local: &A) -> bool {
        match &self.address_filter {
            Some(predicate) => predicate.allows(address),
            None => self.crypto.packets.requires_encryption() || is_private_to(address, local),
        }
    }
}
