//! The keys of a member.

use thiserror::Error;

use crate::wire::KeyId;

use super::Key;

/// Maximum number of keys in a [`KeyRing`].
pub const KEYS_MAX: usize = 4;

/// The keys of a member. The primary key encrypts packets; all keys decrypt them.
///
/// To change the key of a running cluster, take three steps, each on all members before the next:
/// add the new key, make it the primary one, remove the old key. All members can decrypt all
/// packets at any time.
///
/// ```
/// use swim_protocol::{Key, KeyError, KeyRing};
///
/// let (old, new) = (Key::new([7; 32]), Key::new([8; 32]));
/// let (old_id, new_id) = (old.id(), new.id());
/// let mut keys = KeyRing::new(old);
/// keys.add(new)?;
/// keys.use_key(new_id)?;
/// keys.remove(old_id)?;
/// assert_eq!(keys.primary(), new_id);
/// # Ok::<(), KeyError>(())
/// ```
#[derive(Clone, Debug)]
pub struct KeyRing {
    primary: Key,
    /// Keys are never moved: each is overwritten in its place.
    others: [Option<Key>; KEYS_MAX - 1],
}

impl KeyRing {
    /// A ring of one key.
    pub const fn new(primary: Key) -> Self {
        Self { primary, others: [const { None }; KEYS_MAX - 1] }
    }

    /// Adds a key for decryption. Has no effect if the key is present already.
    ///
    /// # Errors
    ///
    /// The ring is full, or another key has the same id. The ring is unchanged.
    pub fn add(&mut self, key: Key) -> Result<(), KeyError> {
        match self.find(key.id()) {
            Some(known) if *known == key => Ok(()),
            Some(_) => Err(KeyError::SameId(key.id())),
            None => {
                let free = self.others.iter_mut().find(|place| place.is_none());
                *free.ok_or(KeyError::Full)? = Some(key);
                Ok(())
            }
        }
    }

    /// Makes a key of the ring the primary one. The previous one still decrypts.
    ///
    /// # Errors
    ///
    /// The key is not in the ring. The ring is unchanged.
    pub fn use_key(&mut self, id: KeyId) -> Result<(), KeyError> {
        if id == self.primary() {
            return Ok(());
        }
        let mut others = self.others.iter_mut().flatten();
        let key = others.find(|key| key.id() == id).ok_or(KeyError::Unknown(id))?;
        core::mem::swap(key, &mut self.primary);
        Ok(())
    }

    /// Removes a key and overwrites it. Packets that it has encrypted are rejected from now on.
    ///
    /// # Errors
    ///
    /// The key is the primary one, or not in the ring. The ring is unchanged.
    pub fn remove(&mut self, id: KeyId) -> Result<(), KeyError> {
        if id == self.primary() {
            return Err(KeyError::Primary(id));
        }
        let is_it = |place: &&mut Option<Key>| place.as_ref().is_some_and(|key| key.id() == id);
        *self.others.iter_mut().find(is_it).ok_or(KeyError::Unknown(id))? = None;
        Ok(())
    }

    /// The id of the key that encrypts packets.
    pub const fn primary(&self) -> KeyId {
        self.primary.id()
    }

    /// The ids of all keys, the primary one first.
    pub fn ids(&self) -> impl Iterator<Item = KeyId> {
        self.keys().map(Key::id)
    }

    pub(super) const fn primary_key(&self) -> &Key {
        &self.primary
    }

    pub(super) fn find(&self, id: KeyId) -> Option<&Key> {
        self.keys().find(|key| key.id() == id)
    }

    /// All keys, the primary one first.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        core::iter::once(&self.primary).chain(self.others.iter().flatten())
    }
}

/// A change of a [`KeyRing`] failed. The ring is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub enum KeyError {
    /// The ring holds [`KEYS_MAX`] keys already: remove one first.
    #[error("the key ring is full ({KEYS_MAX} keys); remove a key first")]
    Full,
    /// The ring has no key with this id.
    #[error("the key ring has no key {0}; add it first")]
    Unknown(KeyId),
    /// The primary key cannot be removed: make another key the primary one first.
    #[error("key {0} encrypts packets and cannot be removed; use another key first")]
    Primary(KeyId),
    /// Another key in the ring has the same id, by chance: generate a new key.
    #[error("another key in the key ring has the id {0}; generate a new key")]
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
        for byte in 2..=KEYS_MAX as u8 {
            ring.add(key(byte)).unwrap();
        }
        assert_eq!(ring.add(key(99)), Err(KeyError::Full));
        assert_eq!(ring.ids().count(), KEYS_MAX);
    }
}
