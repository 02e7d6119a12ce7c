//! The key management methods of [`Swim`]. The keys themselves are stored in the core's `KeyRing`.

use heapless::Vec;
use swim_protocol::Address;
use swim_protocol::encryption::{EncryptionMode, KeyId, KeyRing, MAX_KEYS, NonceParams};
use swim_protocol::error::DatagramTooShort;

use crate::clock;
use crate::swim_handle::Swim;

impl<const MEMBERS: usize, const METADATA: usize, A: Address> Swim<'_, MEMBERS, METADATA, A> {
    /// Sets or replaces the encryption keys. Call this before [`join`](Self::join). See
    /// [`Node::set_keys`](swim_protocol::Node::set_keys).
    ///
    /// The salt in `nonces` must be different on every boot. Take it from a hardware random number
    /// generator or from a boot counter in flash. Set `seconds` to 0 if the device has no real-time
    /// clock.
    ///
    /// # Errors
    ///
    /// Returns [`DatagramTooShort`] if the node's record no longer fits into a datagram with the
    /// 36 bytes that encryption adds. The call then has no effect.
    pub fn set_keys(
        self,
        keys: KeyRing,
        encryption_mode: EncryptionMode,
        nonces: NonceParams,
    ) -> Result<(), DatagramTooShort> {
        self.shared.modify_node(|node| node.set_keys(keys, encryption_mode, nonces, clock::now()))
    }

    /// Sets the [`EncryptionMode`], which controls whether packets are encrypted. Returns `false`
    /// and does nothing if no keys are set.
    ///
    /// # Errors
    ///
    /// Returns [`DatagramTooShort`] under the same conditions as [`set_keys`](Self::set_keys).
    pub fn set_encryption_mode(
        self,
        encryption_mode: EncryptionMode,
    ) -> Result<bool, DatagramTooShort> {
        self.shared.modify_node(|node| node.set_encryption_mode(encryption_mode))
    }

    /// Returns the IDs of all keys, starting with the primary key.
    pub fn key_ids(self) -> impl Iterator<Item = KeyId> {
        let ids: Option<Vec<KeyId, MAX_KEYS>> =
            self.shared.with_node(|node| node.keys().map(|keys| keys.ids().collect()));
        ids.unwrap_or_default().into_iter()
    }

    /// Calls `change` with the key ring to add keys, remove keys or select the primary key. Returns
    /// `None` if no keys are set.
    ///
    /// ```no_run
    /// # use swim_embassy::{Swim, swim_protocol::encryption::{Key, KeyError}};
    /// # fn change(swim: Swim<'_, 32, 16>, new: Key) -> Option<Result<(), KeyError>> {
    /// swim.change_keys(|keys| keys.add(new))
    /// # }
    /// ```
    pub fn change_keys<R>(self, change: impl FnOnce(&mut KeyRing) -> R) -> Option<R> {
        self.shared.modify_node(|node| node.keys_mut().map(change))
    }
}
