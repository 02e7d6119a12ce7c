//! The keys of an encrypted cluster: AES-GCM with 128, 192 or 256 bits.

use std::fmt;

use aes_gcm::aead::consts::{U12, U16};
use aes_gcm::aes::Aes192;
use aes_gcm::{AeadInOut, Aes128Gcm, Aes256Gcm, AesGcm, KeyInit};
use base64ct::{Base64, Encoding};
use zeroize::Zeroize;

/// Bytes of a nonce.
pub(crate) const NONCE_LEN: usize = 12;
/// Bytes of an authentication tag.
pub(crate) const TAG_LEN: usize = 16;

/// A key that all members of a cluster share, as `serf keygen` generates it.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    bytes: [u8; 32],
    len: usize,
}

/// Something is no key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The key has this many bytes.
    #[error("the key has {0} bytes; it must have 16, 24 or 32")]
    Length(usize),
    /// The text is no Base64.
    #[error("the key is no Base64, as `serf keygen` prints it")]
    Encoding,
}

/// The text of a key is Base64, as `serf keygen` prints it.
impl std::str::FromStr for Key {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let mut bytes = Base64::decode_vec(text).map_err(|_| KeyError::Encoding)?;
        let key = Self::new(&bytes);
        bytes.zeroize();
        key
    }
}

impl Key {
    /// The key with these 16, 24 or 32 bytes.
    ///
    /// # Errors
    ///
    /// They have another length.
    pub fn new(key: &[u8]) -> Result<Self, KeyError> {
        let mut bytes = [0; 32];
        match bytes.get_mut(..key.len()) {
            Some(room) if matches!(key.len(), 16 | 24 | 32) => room.copy_from_slice(key),
            _ => return Err(KeyError::Length(key.len())),
        }
        Ok(Self { bytes, len: key.len() })
    }

    /// Its bytes.
    pub fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or_default()
    }

    /// Its text.
    pub fn to_base64(&self) -> String {
        Base64::encode_string(self.as_bytes())
    }

    /// Encrypts `text` in place. Returns the tag; `None` if the text is too long for the cipher.
    pub(crate) fn encrypt(
        &self,
        nonce: [u8; NONCE_LEN],
        associated: &[u8],
        text: &mut [u8],
    ) -> Option<[u8; TAG_LEN]> {
        let key = self.as_bytes();
        match self.len {
            16 => encrypt::<Aes128Gcm>(key, nonce, associated, text),
            24 => encrypt::<AesGcm<Aes192, U12>>(key, nonce, associated, text),
            _ => encrypt::<Aes256Gcm>(key, nonce, associated, text),
        }
    }

    /// Decrypts `text` in place. If the tag does not match, returns false and leaves it unchanged.
    pub(crate) fn decrypt(
        &self,
        nonce: [u8; NONCE_LEN],
        associated: &[u8],
        text: &mut [u8],
        tag: [u8; TAG_LEN],
    ) -> bool {
        let key = self.as_bytes();
        match self.len {
            16 => decrypt::<Aes128Gcm>(key, nonce, associated, text, tag),
            24 => decrypt::<AesGcm<Aes192, U12>>(key, nonce, associated, text, tag),
            _ => decrypt::<Aes256Gcm>(key, nonce, associated, text, tag),
        }
    }
}

fn encrypt<C: KeyInit + AeadInOut<NonceSize = U12, TagSize = U16>>(
    key: &[u8],
    nonce: [u8; NONCE_LEN],
    associated: &[u8],
    text: &mut [u8],
) -> Option<[u8; TAG_LEN]> {
    let cipher = C::new_from_slice(key).ok()?;
    let tag = cipher.encrypt_inout_detached(&nonce.into(), associated, text.into());
    tag.ok().map(Into::into)
}

fn decrypt<C: KeyInit + AeadInOut<NonceSize = U12, TagSize = U16>>(
    key: &[u8],
    nonce: [u8; NONCE_LEN],
    associated: &[u8],
    text: &mut [u8],
    tag: [u8; TAG_LEN],
) -> bool {
    let Ok(cipher) = C::new_from_slice(key) else { return false };
    cipher.decrypt_inout_detached(&nonce.into(), associated, text.into(), &tag.into()).is_ok()
}

impl Drop for Key {
    fn drop(&mut self) {
        self.bytes.zeroize();
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

/// A new nonce for each packet: the last bytes of a number that grows.
#[derive(Debug)]
pub(crate) struct Nonces(u128);

impl Nonces {
    /// The first bytes of a nonce are random, so that no two members and no two starts have the
    /// same nonces.
    pub(crate) const fn new(random: u64) -> Self {
        Self((random as u128) << 32)
    }

    pub(crate) const fn next(&mut self) -> [u8; NONCE_LEN] {
        let [_, _, _, _, nonce @ ..] = self.0.to_be_bytes();
        self.0 = self.0.wrapping_add(1);
        nonce
    }
}
