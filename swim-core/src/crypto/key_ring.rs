//! The key ring, which holds a member's encryption keys.

use thiserror::Error;

use crate::wire::KeyId;

use super::Key;

/// Maximum number of keys in a [`KeyRing`].
pub const MAX_KEYS: usize = 4;

/// A member's encryption keys. The primary key encrypts outgoing packets, and any key can decrypt
/// incoming packets.
///
/// To rotate the key of a running cluster, add the new key, make it the primary key, and then
/// remove the old key. Complete each step on all members before starting the next, so that every
/// member can decrypt every packet throughout the rotation.
///
/// ```
/// use swim_protocol::encryption::{Key, KeyError, KeyRing};
///
/// let (old, new) = (Key::new([7; 32]), Key::new([8; 32]));
/// let (old_id, new_id) = (old.id(), new.id());
/// let mut keys = KeyRing::new(old);
/// keys.add(new)?;
/// keys.use_key(new_id)?;
/// keys.remove(old_id)?;
/// assert_eq!(keys.primary_id(), new_id);
/// # Ok::<(), KeyError>(())
/// ```
#[derive(Clone, Debug)]
pub struct KeyRing {
    primary: Key,
    /// The non-primary keys. Removing a key zeroizes it in its slot, without shifting the other
    /// keys.
    others: [Option<Key>; MAX_KEYS - 1],
}

impl KeyRing {
    /// Creates a key ring that contains only the primary key.
    pub const fn new(primary: Key) -> Self {
        Self { primary, others: [const { None }; MAX_KEYS - 1] }
    }

    /// Adds a key for decrypting packets. Does nothing if the key is already in the ring.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::Full`] if the ring is full, or [`KeyError::SameId`] if a different key
    /// has the same ID. The ring is left unchanged.
    pub fn add(&mut self, key: Key) -> Result<(), KeyError> {
        match self.find(key.id()) {
            Some(known) if *known == key => Ok(()),
            Some(_) => Err(KeyError::SameId(key.id())),
            None => {
                let free = self.others.iter_mut().find(|slot| slot.is_none());
                *free.ok_or(KeyError::Full)? = Some(key);
                Ok(())
            }
        }
    }

    /// Makes the key `id` the primary key. The previous primary key stays in the ring for
    /// decryption.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::Unknown`] if the key is not in the ring. The ring is left unchanged.
    pub fn use_key(&mut self, id: KeyId) -> Result<(), KeyError> {
        if id == self.primary_id() {
            return Ok(());
        }
        let mut others = self.others.iter_mut().flatten();
        let key = others.find(|key| key.id() == id).ok_or(KeyError::Unknown(id))?;
        core::mem::swap(key, &mut self.primary);
        Ok(())
    }

    /// Removes a key and zeroizes it. Packets encrypted with that key are rejected from then on.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::Primary`] if `id` is the primary key, or [`KeyError::Unknown`] if the
    /// key is not in the ring. The ring is left unchanged.
    pub fn remove(&mut self, id: KeyId) -> Result<(), KeyError> {
        if id == self.primary_id() {
            return Err(KeyError::Primary(id));
        }
        let has_id = |slot: &&mut Option<Key>| slot.as_ref().is_some_and(|key| key.id() == id);
        *self.others.iter_mut().find(has_id).ok_or(KeyError::Unknown(id))? = None;
        Ok(())
    }

    /// Returns the ID of the primary key, which encrypts outgoing packets.
    pub const fn primary_id(&self) -> KeyId {
        self.primary.id()
    }

    /// Iterates over the IDs of all keys, starting with the primary key.
    pub fn ids(&self) -> impl Iterator<Item = KeyId> {
        self.keys().map(Key::id)
    }

    pub(super) const fn primary_key(&self) -> &Key {
        &self.primary
    }

    pub(super) fn find(&self, id: KeyId) -> Option<&Key> {
        self.keys().find(|key| key.id() == id)
    }

    /// Iterates over all keys, starting with the primary key.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        core::iter::once(&self.primary).chain(self.others.iter().flatten())
    }
}

/// An error from modifying a [`KeyRing`]. The ring is left unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub enum KeyError {
    /// The ring already holds [`MAX_KEYS`] keys. Remove one first.
    #[error("the key ring is full ({MAX_KEYS} keys); remove a key first")]
    Full,
    /// The ring has no key with this ID.
    #[error("the key ring has no key {0}; add it first")]
    Unknown(KeyId),
    /// The primary key cannot be removed. Make another key the primary key first.
    #[error("cannot remove the primary key {0}; use another key first")]
    Primary(KeyId),
    /// A different key in the ring happens to have the same ID. Generate a new key.
    #[error("another key in the key ring has the ID {0}; generate a new key")]
    SameId(KeyId),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> Key {
        Key::new([byte; 32])
    }

    fn id(byte: u8) -> KeyId {
        key(byte).id()
    }

    #[test]
    fn keys_are_added_used_and_removed() {
        let mut ring = KeyRing::new(key(1));
        assert_eq!(ring.remove(id(1)), Err(KeyError::Primary(id(1))));
        assert_eq!(ring.use_key(id(2)), Err(KeyError::Unknown(id(2))));
        ring.add(key(2)).unwrap();
        ring.add(key(2)).unwrap();
        ring.add(key(1)).unwrap();
        assert!(ring.ids().eq([id(1), id(2)]));
        ring.use_key(id(2)).unwrap();
        assert!(ring.ids().eq([id(2), id(1)]));
        ring.remove(id(1)).unwrap();
        assert_eq!(ring.remove(id(1)), Err(KeyError::Unknown(id(1))));
        assert!(ring.ids().eq([id(2)]));
    }

    #[test]
    fn a_full_ring_rejects_further_keys() {
        let mut ring = KeyRing::new(key(1));
        for byte in 2..=MAX_KEYS as u8 {
            ring.add(key(byte)).unwrap();
        }
        assert_eq!(ring.add(key(99)), Err(KeyError::Full));
        assert_eq!(ring.ids().count(), MAX_KEYS);
    }
}
