//! The calls of a handle for keys. The ring of keys itself is `KeyRing` of the core.

use heapless::Vec;
use swim_protocol::{EncryptionMode, KEYS_MAX, KeyId, KeyRing, MetadataTooLong, Nonces};

use crate::clock;
use crate::handle::Swim;
use crate::profile::Profile;

impl<const MEMBERS: usize, const METADATA: usize, M: Profile> Swim<'_, MEMBERS, METADATA, M> {
    /// Sets or replaces the keys: see [`Node::set_keys`](swim_protocol::Node::set_keys). Call it
    /// before [`join`](Self::join).
    ///
    /// The salt of `nonces` must be different at each start of the board: from a hardware
    /// generator, or a count of starts in flash. Without a real-time clock, `seconds` is 0.
    ///
    /// # Errors
    ///
    /// The metadata does not fit into a datagram any more, because encryption adds 36 bytes.
    /// Nothing has changed then.
    pub fn set_keys(
        self,
        keys: KeyRing,
        encryption_mode: EncryptionMode,
        nonces: Nonces,
    ) -> Result<(), MetadataTooLong> {
        self.shared.command(|node| node.set_keys(keys, encryption_mode, nonces, clock::now()))
    }

    /// Changes whether packets are encrypted: see [`EncryptionMode`]. Returns false, without
    /// effect, if there are no keys.
    ///
    /// # Errors
    ///
    /// As [`set_keys`](Self::set_keys).
    pub fn set_encryption_mode(
        self,
        encryption_mode: EncryptionMode,
    ) -> Result<bool, MetadataTooLong> {
        self.shared.command(|node| node.set_encryption_mode(encryption_mode))
    }

    /// The ids of all keys, the primary one first.
    pub fn key_ids(self) -> impl Iterator<Item = KeyId> {
        let ids: Option<Vec<KeyId, KEYS_MAX>> =
            self.shared.with(|node| node.keys().map(|keys| keys.ids().collect()));
        ids.unwrap_or_default().into_iter()
    }

    /// Adds, selects or removes keys. `None` if there are no keys.
    ///
    /// ```no_run
    /// # use swim_embassy::{Swim, swim_protocol::{Key, KeyError}};
    /// # fn change(swim: Swim<'_, 32, 16>, new: Key) -> Option<Result<(), KeyError>> {
    /// swim.change_keys(|keys| keys.add(new))
    /// # }
    /// ```
    pub fn change_keys<R>(self, change: impl FnOnce(&mut KeyRing) -> R) -> Option<R> {
        self.shared.command(|node| node.keys_mut().map(change))
    }
}
