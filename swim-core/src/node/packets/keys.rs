//! Management of a node's encryption keys and encryption mode.

use crate::address::Address;
use crate::crypto::{EncryptionMode, KeyRing, NonceParams};
use crate::error::DatagramTooShort;
use crate::node::Node;
use crate::storage::Storage;
use crate::time::Instant;
use crate::wire::ENCRYPTION_OVERHEAD;

impl<A: Address, S: Storage> Node<A, S> {
    /// Replaces the node's keys. Call this before the node joins, or follow the three steps
    /// described in [`EncryptionMode`]. `nonces` last for the lifetime of the process, so a second
    /// call continues the nonce sequence of the first.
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
        self.check_record_fits(encryption_mode)?;
        self.crypto.packets.set_keys(keys, encryption_mode, nonces, now);
        Ok(())
    }

    /// Returns the node's key ring, or `None` if no keys are set.
    pub fn keys(&self) -> Option<&KeyRing> {
        self.crypto.packets.key_ring()
    }

    /// Returns the node's key ring mutably, for adding, activating and removing keys.
    pub fn keys_mut(&mut self) -> Option<&mut KeyRing> {
        self.crypto.packets.key_ring_mut()
    }

    /// Returns the encryption mode, or `None` if no keys are set.
    pub fn encryption_mode(&self) -> Option<EncryptionMode> {
        self.crypto.packets.keys.as_ref().map(|keys| keys.encryption_mode)
    }

    /// Sets the encryption mode. Returns `false` and does nothing if no keys are set.
    ///
    /// # Errors
    ///
    /// Returns [`DatagramTooShort`] under the same conditions as [`set_keys`](Self::set_keys).
    pub fn set_encryption_mode(
        &mut self,
        encryption_mode: EncryptionMode,
    ) -> Result<bool, DatagramTooShort> {
        self.check_record_fits(encryption_mode)?;
        let keys = self.crypto.packets.keys.as_mut();
        Ok(keys.map(|keys| keys.encryption_mode = encryption_mode).is_some())
    }

    /// Replaces the salt of the [`NonceParams`]. Returns `false` and does nothing without keys.
    ///
    /// If a running virtual machine can be cloned or restored from a snapshot, the driver must call
    /// this before sending. The salt must come from a random number generator that detects such
    /// cloning.
    pub fn set_salt(&mut self, salt: u64) -> bool {
        self.crypto.packets.set_nonce_salt(salt)
    }

    fn check_record_fits(&self, encryption_mode: EncryptionMode) -> Result<(), DatagramTooShort> {
        let overhead =
            if encryption_mode >= EncryptionMode::Send { ENCRYPTION_OVERHEAD } else { 0 };
        self.record_size(self.address(), overhead).check_datagram(self.local().metadata.len())
    }
}
