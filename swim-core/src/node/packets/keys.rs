//! Management of a node's encryption keys and encryption mode.

use crate::address::Address;
use crate::crypto::{EncryptionMode, KeyRing, NonceParams};
use crate::error::DatagramTooShort;
use crate::node::Node;
use crate::storage::Storage;
use crate::time::Instant;
use crate::wire::ENCRYPTION_OVERHEAD;

/// # Encryption
impl<A: Address, S: Storage> Node<A, S> {
    /// Replaces the node's keys. Call this before the node joins, or follow the three steps
    /// described in [`EncryptionMode`] and [`KeyRing`]. Only the first call uses `nonces`, and
    /// later calls continue its nonce sequence.
    ///
    /// # Errors
    ///
    /// Returns [`DatagramTooShort`] if this node's record would no longer fit in a datagram,
    /// because encryption adds 36 bytes to each. The node is unchanged.
    pub fn set_keys(
        &mut self,
        keys: KeyRing,
        encryption_mode: EncryptionMode,
        nonces: NonceParams,
        now: Instant,
    ) -> Result<(), DatagramTooShort> {
        let now = self.advance_clock(now);
        let overhead =
            if encryption_mode >= EncryptionMode::Send { ENCRYPTION_OVERHEAD } else { 0 };
        let size = self.core.record_size(self.address(), overhead);
        size.check_datagram(self.local().metadata.len())?;
        self.core.crypto.packets.set_keys(keys, encryption_mode, nonces, now);
        Ok(())
    }

    /// Returns the node's keys and encryption mode, or `None` if no keys are set.
    pub fn keys(&self) -> Option<(&KeyRing, EncryptionMode)> {
        self.core.crypto.packets.keys.as_ref().map(|state| (&state.ring, state.encryption_mode))
    }

    /// Replaces the salt of the [`NonceParams`]. Has no effect if no keys are set.
    ///
    /// If a running virtual machine can be cloned or restored from a snapshot, the driver must call
    /// this before sending. The salt must come from a random number generator that detects such
    /// cloning.
    pub fn set_nonce_salt(&mut self, salt: u64) {
        if let Some(state) = &mut self.core.crypto.packets.keys {
            state.set_salt(salt);
        }
    }
}
