//! Encrypts and decrypts the packets of a node.

use serde::{Deserialize, Serialize};

use crate::member::NodeId;
use crate::time::{Duration, Instant};
use crate::wire::{ENCRYPTION_LEN, ENVELOPE_LEN, Envelope, KeyId, OuterHeader, TAG_LEN};

use super::key::NONCE_LEN;
use super::timestamp::Timestamps;
use super::{Decrypted, DecryptionError, KeyRing, Nonces, REPLAY_WINDOW};

/// How much longer dead members are remembered than recorded packets are accepted.
const MEMORY_MARGIN: Duration = Duration::from_secs(30);

/// Whether packets are encrypted. To encrypt the packets of a running cluster, go from `Accept` to
/// `Send` to `Require`, each step on all members before the next. To stop, go back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
pub enum EncryptionMode {
    /// Sends unencrypted packets, accepts both kinds.
    Accept,
    /// Sends encrypted packets, accepts both kinds.
    Send,
    /// Sends and accepts encrypted packets only.
    Require,
}

/// Encrypts and decrypts the packets of a node. Without keys, leaves them as they are.
#[derive(Default)]
pub struct PacketCrypto {
    pub(crate) keys: Option<Keys>,
}

pub(crate) struct Keys {
    ring: KeyRing,
    pub encryption_mode: EncryptionMode,
    timestamps: Timestamps,
}

impl PacketCrypto {
    /// Sets or replaces the keys. When they are replaced, the nonces continue.
    pub fn set_keys(
        &mut self,
        ring: KeyRing,
        encryption_mode: EncryptionMode,
        nonces: Nonces,
        now: Instant,
    ) {
        let before = self.keys.take();
        let timestamps =
            before.map_or_else(|| Timestamps::new(nonces, now), |before| before.timestamps);
        self.keys = Some(Keys { ring, encryption_mode, timestamps });
    }

    /// The keys; `None` if there are none.
    pub fn ring(&self) -> Option<&KeyRing> {
        self.keys.as_ref().map(|keys| &keys.ring)
    }

    /// The keys, for changes.
    pub fn ring_mut(&mut self) -> Option<&mut KeyRing> {
        self.keys.as_mut().map(|keys| &mut keys.ring)
    }

    /// The key that encrypts packets; `None` if they are sent unencrypted.
    pub fn primary(&self) -> Option<KeyId> {
        self.keys.as_ref().filter(|_| self.overhead_len() > 0).map(|keys| keys.ring.primary())
    }

    /// Minimum time for which dead members are remembered: longer than their recorded packets are
    /// accepted, so that none revives a dead member. The margin is for packets that were late.
    pub fn memory_min(&self) -> Duration {
        let has_keys = self.keys.is_some();
        if has_keys { MEMORY_MARGIN.saturating_add(REPLAY_WINDOW.into()) } else { Duration::ZERO }
    }

    /// Whether unencrypted packets are rejected.
    pub fn requires_encryption(&self) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.encryption_mode == EncryptionMode::Require)
    }

    /// Decrypts a packet in place. On an error, the packet is unchanged.
    pub fn decrypt<'b>(
        &mut self,
        bytes: &'b mut [u8],
        now: Instant,
    ) -> Result<Decrypted<'b>, DecryptionError> {
        let (envelope, header, encrypted) = match OuterHeader::read(bytes)? {
            OuterHeader::Cleartext(header) => return Err(DecryptionError::Cleartext(header)),
            OuterHeader::Encrypted { envelope, header, encrypted } => (envelope, header, encrypted),
        };
        let unknown = DecryptionError::UnknownKey(envelope.key, header);
        let keys = self.keys.as_mut().ok_or(unknown)?;
        let key = keys.ring.find(envelope.key).ok_or(unknown)?;
        let clear_len = bytes.len().saturating_sub(encrypted.len());
        let (clear, encrypted) = bytes.split_at_mut(clear_len);
        let (text, &mut tag) = encrypted.split_last_chunk_mut().ok_or(DecryptionError::Forged)?;
        if !key.open(&nonce(header.sender, &envelope), clear, text, tag) {
            return Err(DecryptionError::Forged);
        }
        let age = keys.timestamps.observe(envelope.timestamp, envelope.key, &keys.ring, now);
        // A mode that accepts unencrypted packets has no protection against recordings anyway,
        // and members that do not encrypt yet have not told others the time.
        if !age.is_recent && keys.encryption_mode == EncryptionMode::Require {
            return Err(DecryptionError::Stale(envelope.key, header));
        }
        let opened_len = bytes.len().saturating_sub(TAG_LEN);
        let packet = bytes.get_mut(..opened_len).and_then(Envelope::remove_from);
        let number = Some(envelope.number());
        let ahead = age.ahead.map(|seconds| (seconds, header.sender));
        packet.map(|packet| Decrypted { packet, number, ahead }).ok_or(DecryptionError::Forged)
    }

    /// The part of `buffer` for the plaintext, which leaves room for encryption. `None` if the
    /// buffer is too short.
    pub fn room<'b>(&self, buffer: &'b mut [u8]) -> Option<&'b mut [u8]> {
        buffer.get_mut(ENVELOPE_LEN..buffer.len().checked_sub(TAG_LEN)?)
    }

    /// Encrypts the packet of `len` bytes in the [`room`](Self::room) of `buffer`, with the key
    /// `wanted` if the ring has it, else with the primary one. Returns the new length, from the
    /// start of `buffer`. `None` if no nonce is left.
    pub fn encrypt(
        &mut self,
        buffer: &mut [u8],
        len: usize,
        wanted: Option<KeyId>,
        now: Instant,
    ) -> Option<usize> {
        let Keys { ring, timestamps, .. } = self.keys.as_mut()?;
        let text_end = ENVELOPE_LEN.checked_add(len)?;
        let key = wanted.and_then(|id| ring.find(id)).unwrap_or_else(|| ring.primary_key());
        let (salt, timestamp) = timestamps.next(key.id(), ring, now)?;
        let packet = buffer.get(ENVELOPE_LEN..text_end)?;
        let synthetic = key.synthetic(salt, timestamp, packet);
        let envelope = Envelope { key: key.id(), salt, timestamp, synthetic };
        let written = buffer.get_mut(..text_end)?;
        envelope.add_to(written)?;
        let Ok(OuterHeader::Encrypted { header, encrypted, .. }) = OuterHeader::read(written)
        else {
            return None;
        };
        let clear_len = text_end.checked_sub(encrypted.len())?;
        let (clear, text) = written.split_at_mut(clear_len);
        let tag = key.seal(&nonce(header.sender, &envelope), clear, text)?;
        *buffer.get_mut(text_end..)?.first_chunk_mut()? = tag;
        text_end.checked_add(TAG_LEN)
    }

    /// Decrypts the beginning of a packet, without authentication. `None` if the ring does not have
    /// the key.
    pub fn decrypt_beginning<'b>(&self, beginning: &'b mut [u8]) -> Option<&'b [u8]> {
        let OuterHeader::Encrypted { envelope, header, encrypted } =
            OuterHeader::read(beginning).ok()?
        else {
            return Some(beginning);
        };
        let key = self.ring()?.find(envelope.key)?;
        let clear_len = beginning.len().checked_sub(encrypted.len())?;
        let (_, encrypted) = beginning.split_at_mut_checked(clear_len)?;
        key.decrypt_unproven(&nonce(header.sender, &envelope), encrypted);
        Envelope::remove_from(beginning).map(|packet| &*packet)
    }

    /// Changes the salt. Returns false, without effect, if there are no keys.
    pub fn set_salt(&mut self, salt: u64) -> bool {
        self.keys.as_mut().map(|keys| keys.timestamps.set_salt(salt)).is_some()
    }

    /// Bytes that encryption adds to a packet; 0 if packets are sent unencrypted.
    pub fn overhead_len(&self) -> usize {
        match &self.keys {
            Some(keys) if keys.encryption_mode >= EncryptionMode::Send => ENCRYPTION_LEN,
            _ => 0,
        }
    }
}

/// The nonce: sender, salt, timestamp and synthetic bytes, little-endian.
fn nonce(sender: NodeId, envelope: &Envelope) -> [u8; NONCE_LEN] {
    let [a, b, c, d, e, f, g, h] = sender.number().to_le_bytes();
    let [s0, s1, s2, s3, s4, s5, ..] = envelope.salt.to_le_bytes();
    let [m0, m1, m2, m3, m4, m5, ..] = envelope.timestamp.to_le_bytes();
    let [h0, h1, h2, h3] = envelope.synthetic.to_le_bytes();
    [a, b, c, d, e, f, g, h, s0, s1, s2, s3, s4, s5, m0, m1, m2, m3, m4, m5, h0, h1, h2, h3]
}
