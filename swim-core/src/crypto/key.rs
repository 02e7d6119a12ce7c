//! The encryption key type and its XChaCha20-Poly1305 operations.

use core::fmt;
use core::hash::Hasher;

use chacha20poly1305::aead::inout::InOutBuf;
use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305, XNonce};
use ctutils::CtEq;
use zeroize::{Zeroize, ZeroizeOnDrop};

use crate::crypto::secret::Secret;
use crate::wire::{KeyId, TAG_LEN};

/// Length of a [`Key`] in bytes.
pub const KEY_LEN: usize = 32;

/// Length of a nonce in bytes.
pub(super) const NONCE_LEN: usize = 24;

/// Length of a SipHash key in bytes.
const HASH_KEY_LEN: usize = 16;

/// The nonce used to derive the key ID and the hash key. No packet uses this nonce, because its
/// timestamp field exceeds the last valid timestamp.
const RESERVED_NONCE: [u8; NONCE_LEN] = [0xff; NONCE_LEN];

/// A secret encryption key shared by all members of a cluster. The key is zeroized on drop and
/// never appears in `Debug` output.
///
/// Generate the 32 key bytes with the operating system's random number generator. Do not derive
/// them from a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    material: KeyStorage,
    id: KeyId,
}

/// With `alloc`, the key material is boxed so that it stays at one address when a [`Key`] is moved.
/// Moving the bytes themselves would leave behind a copy that is never zeroized.
#[cfg(feature = "alloc")]
type KeyStorage = alloc::boxed::Box<KeyMaterial>;
#[cfg(not(feature = "alloc"))]
type KeyStorage = KeyMaterial;

#[derive(Clone, Default, Eq)]
struct KeyMaterial {
    bytes: [u8; KEY_LEN],
    /// The key for the hash that computes the synthetic part of each nonce.
    hash_key: [u8; HASH_KEY_LEN],
}

impl PartialEq for KeyMaterial {
    /// Takes constant time. The hash key is derived from the bytes, so it need not be compared.
    fn eq(&self, other: &Self) -> bool {
        self.bytes.ct_eq(&other.bytes).into()
    }
}

impl Key {
    /// Creates a key from raw bytes. Any value is accepted, even all zeros. Zeroize your own copy
    /// of the bytes once you no longer need it.
    pub fn new(mut bytes: [u8; KEY_LEN]) -> Self {
        let mut key = Self { material: KeyStorage::default(), id: KeyId(0) };
        key.material.bytes = bytes;
        bytes.zeroize();
        // The authentication tag of an empty plaintext identifies the key without revealing it.
        if let Some([a, b, c, d, ..]) = key.seal(&RESERVED_NONCE, b"key id", &mut []) {
            key.id = KeyId(u32::from_le_bytes([a, b, c, d]));
        }
        // Encrypting zeros yields the keystream.
        let mut hash_key = [0; HASH_KEY_LEN];
        key.seal(&RESERVED_NONCE, &[], &mut hash_key);
        key.material.hash_key = hash_key;
        hash_key.zeroize();
        key
    }

    /// Returns the ID that identifies this key in packets and messages. The ID does not reveal the
    /// key.
    ///
    /// The ID is the first four bytes, read as little-endian, of the authentication tag for an
    /// empty plaintext with the associated data `key id` and a nonce of 24 `0xff` bytes.
    pub const fn id(&self) -> KeyId {
        self.id
    }

    /// Computes the synthetic part of a nonce, as in RFC 5297 (SIV): a keyed hash of the plaintext,
    /// the salt and the timestamp. Even if a cloned machine reuses a salt and timestamp, different
    /// packets still get different nonces.
    pub(super) fn synthetic_nonce_part(&self, salt: u64, timestamp: u64, packet: &[u8]) -> u32 {
        let mut hash = Secret::new(u128::from_le_bytes(self.material.hash_key)).hasher();
        hash.write(&salt.to_le_bytes());
        hash.write(&timestamp.to_le_bytes());
        hash.write(packet);
        hash.finish() as u32
    }

    /// Encrypts `data` in place, and authenticates it together with `associated_data`. Returns the
    /// authentication tag, or `None` if `data` is longer than the cipher allows.
    pub(super) fn seal(
        &self,
        nonce: &[u8; NONCE_LEN],
        associated_data: &[u8],
        data: &mut [u8],
    ) -> Option<[u8; TAG_LEN]> {
        let data = InOutBuf::from(data);
        let tag =
            self.cipher().encrypt_inout_detached(&XNonce::from(*nonce), associated_data, data);
        tag.ok().map(Into::into)
    }

    /// Decrypts `data` in place. If the tag does not match, returns `false` and leaves `data`
    /// unchanged.
    pub(super) fn open(
        &self,
        nonce: &[u8; NONCE_LEN],
        associated_data: &[u8],
        data: &mut [u8],
        tag: [u8; TAG_LEN],
    ) -> bool {
        let (nonce, tag) = (XNonce::from(*nonce), tag.into());
        self.cipher().decrypt_inout_detached(&nonce, associated_data, data.into(), &tag).is_ok()
    }

    /// Decrypts a prefix of a ciphertext in place, without authenticating it.
    pub(super) fn decrypt_unauthenticated(&self, nonce: &[u8; NONCE_LEN], prefix: &mut [u8]) {
        // With a stream cipher, encrypting the ciphertext again decrypts it.
        self.seal(nonce, &[], prefix);
    }

    fn cipher(&self) -> XChaCha20Poly1305 {
        XChaCha20Poly1305::new((&self.material.bytes).into())
    }
}

impl Drop for KeyMaterial {
    fn drop(&mut self) {
        self.bytes.zeroize();
        self.hash_key.zeroize();
    }
}

impl ZeroizeOnDrop for Key {}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_depends_on_the_key_alone() {
        assert_eq!(Key::new([7; KEY_LEN]).id(), Key::new([7; KEY_LEN]).id());
        assert_ne!(Key::new([7; KEY_LEN]).id(), Key::new([8; KEY_LEN]).id());
    }

    #[test]
    fn a_key_is_not_printed() {
        let shown = format!("{:?}", Key::new([0x5a; KEY_LEN]));
        assert_eq!(shown, format!("Key({})", Key::new([0x5a; KEY_LEN]).id()));
        assert!(!shown.contains("5a5a") && !shown.contains("90, 90"));
    }

    /// draft-irtf-cfrg-xchacha-03, appendix A.3.1.
    #[test]
    fn the_cipher_matches_the_draft() {
        let bytes = core::array::from_fn(|byte| 0x80 + byte as u8);
        let nonce = core::array::from_fn(|byte| 0x40 + byte as u8);
        let associated_data =
            [0x50, 0x51, 0x52, 0x53, 0xc0, 0xc1, 0xc2, 0xc3, 0xc4, 0xc5, 0xc6, 0xc7];
        let mut data = *b"Ladies and Gentlemen of the class of '99: If I could offer you only \
            one tip for the future, sunscreen would be it.";
        let plain = data;
        let key = Key::new(bytes);
        let tag = key.seal(&nonce, &associated_data, &mut data).unwrap();
        assert_eq!(data[..4], [0xbd, 0x6d, 0x17, 0x9d]);
        assert_eq!(
            tag,
            [
                0xc0, 0x87, 0x59, 0x24, 0xc1, 0xc7, 0x98, 0x79, 0x47, 0xde, 0xaf, 0xd8, 0x78, 0x0a,
                0xcf, 0x49
            ]
        );
        let encrypted = data;
        assert!(!key.open(&nonce, &associated_data[1..], &mut data, tag), "other associated data");
        assert_eq!(data, encrypted, "unchanged after a failure");
        assert!(key.open(&nonce, &associated_data, &mut data, tag));
        assert_eq!(data, plain);
    }
}
