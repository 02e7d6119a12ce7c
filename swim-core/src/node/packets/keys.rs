//! Management of a node's encryption keys and encryption mode.

use core::fmt;

use crate::address::Address;
use crate::crypto::{EncryptionMode, EncryptionState, KeyRing, NonceParams};
use crate::error::DatagramTooShort;
use crate::node::Node;
use crate::storage::Storage;
use crate::time::Instant;
use crate::wire::ENCRYPTION_OVERHEAD;

/// A node's keys and encryption mode, from [`Node::encryption`].
#[derive(Clone, Copy)]
pub struct Encryption<'n> {
    state: &'n EncryptionState,
}

/// Changes a node's keys or encryption mode. Returned by [`Node::encryption_mut`].
///
/// ```
/// # use swim_protocol::{Node, encryption::{Key, KeyError}, storage::Fixed};
/// # fn rotate(node: &mut Node<u16, Fixed<8, 0>>, next_key: Key) -> Result<(), KeyError> {
/// if let Some(encryption) = node.encryption_mut() {
///     encryption.keys_mut().add(next_key)?;
/// }
/// # Ok(())
/// # }
/// ```
pub struct EncryptionMut<'n> {
    state: &'n mut EncryptionState,
    /// Whether the node's record fits in an encrypted datagram.
    record_fits: Result<(), DatagramTooShort>,
}

/// # Encryption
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

    /// Returns the node's keys and encryption mode, or `None` if no keys are set.
    pub fn encryption(&self) -> Option<Encryption<'_>> {
        self.crypto.packets.keys.as_ref().map(|state| Encryption { state })
    }

    /// Returns a handle for rotating keys and changing the mode, or `None` if no keys are set.
    pub fn encryption_mut(&mut self) -> Option<EncryptionMut<'_>> {
        let record_fits = self.check_record_fits(EncryptionMode::Send);
        self.crypto.packets.keys.as_mut().map(|state| EncryptionMut { state, record_fits })
    }

    fn check_record_fits(&self, encryption_mode: EncryptionMode) -> Result<(), DatagramTooShort> {
        let overhead =
            if encryption_mode >= EncryptionMode::Send { ENCRYPTION_OVERHEAD } else { 0 };
        self.record_size(self.address(), overhead).check_datagram(self.local().metadata.len())
    }
}

impl<'n> Encryption<'n> {
    /// Returns the key ring.
    pub const fn keys(self) -> &'n KeyRing {
        &self.state.ring
    }

    /// Returns the encryption mode.
    pub const fn mode(self) -> EncryptionMode {
        self.state.encryption_mode
    }
}

impl<'n> EncryptionMut<'n> {
    /// Returns the key ring, for adding, activating and removing keys.
    pub const fn keys_mut(self) -> &'n mut KeyRing {
        &mut self.state.ring
    }

    /// Sets the encryption mode.
    ///
    /// # Errors
    ///
    /// Returns [`DatagramTooShort`] under the same conditions as [`Node::set_keys`].
    pub fn set_mode(&mut self, mode: EncryptionMode) -> Result<(), DatagramTooShort> {
        if mode >= EncryptionMode::Send {
            self.record_fits?;
        }
        self.state.encryption_mode = mode;
        Ok(())
    }

    /// Replaces the salt of the [`NonceParams`].
    ///
    /// If a running virtual machine can be cloned or restored from a snapshot, the driver must call
    /// this before sending. The salt must come from a random number generator that detects such
    /// cloning.
    pub fn set_salt(&mut self, salt: u64) {
        self.state.set_salt(salt);
    }
}

impl fmt::Debug for Encryption<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encryption").field("keys", self.keys()).field("mode", &self.mode()).finish()
    }
}

impl fmt::Debug for EncryptionMut<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Encryption { state: self.state }.fmt(f)
    }
}
