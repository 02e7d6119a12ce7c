//! Encryption and decryption of a node's packets.

use serde::{Deserialize, Serialize};

use crate::crypto::key::NONCE_LEN;
use crate::crypto::nonce_timestamps::NonceTimestamps;
use crate::crypto::{DecryptedPacket, DecryptionError, KeyRing, NonceParams, REPLAY_WINDOW};
use crate::member::NodeId;
use crate::time::{CompactDuration, Instant};
use crate::wire::{
    ENCRYPTION_OVERHEAD, ENVELOPE_LEN, EncryptionHeader, Header, KeyId, OuterHeader, Preamble,
    ReceiverBindingScope, TAG_LEN, starts_with_key_hint,
};

/// How much longer than the replay window tombstones are kept.
const TOMBSTONE_MARGIN: CompactDuration = CompactDuration::from_secs(30);

/// Controls whether outgoing packets are encrypted, and whether incoming packets must be.
///
/// To enable encryption in a running cluster, go from `Accept` to `Send` to `Require`, completing
/// each step on all members before starting the next. To disable encryption, reverse the steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
pub enum EncryptionMode {
    /// Sends unencrypted packets, and accepts both encrypted and unencrypted packets.
    Accept,
    /// Sends encrypted packets, and accepts both encrypted and unencrypted packets.
    Send,
    /// Sends and accepts encrypted packets only.
    Require,
}

/// Encrypts and decrypts a node's packets. Without keys, packets pass through unchanged.
#[derive(Default)]
pub struct PacketCrypto {
    pub(crate) keys: Option<EncryptionState>,
}

pub(crate) struct EncryptionState {
    pub ring: KeyRing,
    pub encryption_mode: EncryptionMode,
    timestamps: NonceTimestamps,
}

impl EncryptionState {
    pub(crate) const fn set_salt(&mut self, salt: u64) {
        self.timestamps.set_salt(salt);
    }
}

impl PacketCrypto {
    /// Sets or replaces the keys. When keys are replaced, `nonces` is ignored and the existing
    /// nonce sequence continues.
    pub fn set_keys(
        &mut self,
        ring: KeyRing,
        encryption_mode: EncryptionMode,
        nonces: NonceParams,
        now: Instant,
    ) {
        let previous = self.keys.take();
        let timestamps = previous
            .map_or_else(|| NonceTimestamps::new(nonces, now), |previous| previous.timestamps);
        self.keys = Some(EncryptionState { ring, encryption_mode, timestamps });
    }

    /// Returns the key ring, or `None` if no keys are set.
    pub fn key_ring(&self) -> Option<&KeyRing> {
        self.keys.as_ref().map(|keys| &keys.ring)
    }

    /// Returns the key ring mutably, or `None` if no keys are set.
    #[cfg(feature = "internals")]
    pub fn key_ring_mut(&mut self) -> Option<&mut KeyRing> {
        self.keys.as_mut().map(|keys| &mut keys.ring)
    }

    /// Returns the ID of the key that encrypts outgoing packets, or `None` if packets are sent
    /// unencrypted.
    pub fn primary_key_id(&self) -> Option<KeyId> {
        self.keys.as_ref().filter(|_| self.overhead_len() > 0).map(|keys| keys.ring.primary_id())
    }

    /// Returns the minimum time for which tombstones must be kept. This is longer than the replay
    /// window, so that a replayed packet cannot revive a dead member. The extra margin allows for
    /// delayed packets.
    pub fn min_tombstone_timeout(&self) -> CompactDuration {
        let has_keys = self.keys.is_some();
        if has_keys {
            TOMBSTONE_MARGIN.saturating_add(REPLAY_WINDOW.into())
        } else {
            CompactDuration::ZERO
        }
    }

    /// Returns whether unencrypted packets are rejected.
    pub fn requires_encryption(&self) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.encryption_mode == EncryptionMode::Require)
    }

    /// Decrypts a packet in place, and checks its time. `is_listed` returns whether the member
    /// table has the process that has sent it.
    pub fn decrypt<'b>(
        &mut self,
        bytes: &'b mut [u8],
        is_listed: impl Fn(&Header) -> bool,
        now: Instant,
    ) -> Result<DecryptedPacket<'b>, DecryptionError> {
        let (envelope, header) = decrypt_in_place(self.key_ring(), bytes)?;
        let keys = self.keys.as_mut().ok_or(DecryptionError::UnknownKey(envelope.key, header))?;
        let EncryptionHeader { key, timestamp, .. } = envelope;
        let hint = KeyHint::find(bytes);
        if hint == Some(KeyHint::Bound) {
            keys.timestamps.drop_clock_if_ahead(timestamp, now);
        }
        // A node that is joining takes its seed's time from any hint.
        let is_trusted =
            hint.is_some_and(|it| it == KeyHint::Unbound || keys.timestamps.has_untested_clock());
        if keys.encryption_mode == EncryptionMode::Require
            && !is_trusted
            && let Some(lead) = keys.timestamps.doubtful_lead(timestamp, key, &keys.ring, now)
            && !is_listed(&header)
        {
            return Err(DecryptionError::Ahead(key, header, lead));
        }
        let age = keys.timestamps.check_and_advance(timestamp, key, &keys.ring, now);
        // Only `Require` rejects stale packets. The other modes accept unencrypted packets, so they
        // have no replay protection anyway. In addition, members that do not encrypt yet have not
        // synchronized their timestamps.
        if !age.is_recent && keys.encryption_mode == EncryptionMode::Require {
            return Err(DecryptionError::Stale(envelope.key, header));
        }
        let number = Some(envelope.packet_number());
        let clock_jump = age.clock_jump.map(|seconds| (seconds, header.sender));
        let packet = remove_envelope(bytes).ok_or(DecryptionError::Forged)?;
        Ok(DecryptedPacket { packet, number, clock_jump, has_corrected_time: age.was_behind })
    }

    /// Returns the part of `buffer` that holds the plaintext, leaving space for the encryption
    /// overhead. Returns `None` if the buffer is too short.
    pub fn plaintext_buffer<'b>(&self, buffer: &'b mut [u8]) -> Option<&'b mut [u8]> {
        buffer.get_mut(ENVELOPE_LEN..buffer.len().checked_sub(TAG_LEN)?)
    }

    /// Encrypts the `len`-byte packet in the [`plaintext_buffer`](Self::plaintext_buffer) part of
    /// `buffer`. Uses `preferred_key` if it is in the key ring, and the primary key otherwise.
    /// Returns the encrypted length, measured from the start of `buffer`, or `None` if the nonces
    /// are exhausted.
    pub fn encrypt(
        &mut self,
        buffer: &mut [u8],
        len: usize,
        preferred_key: Option<KeyId>,
        now: Instant,
    ) -> Option<usize> {
        let EncryptionState { ring, timestamps, .. } = self.keys.as_mut()?;
        let payload_end = ENVELOPE_LEN.checked_add(len)?;
        let key = preferred_key.and_then(|id| ring.find(id)).unwrap_or_else(|| ring.primary_key());
        let (salt, timestamp) = timestamps.next_salt_and_timestamp(key.id(), ring, now)?;
        let packet = buffer.get(ENVELOPE_LEN..payload_end)?;
        let synthetic_iv = key.synthetic_nonce_part(salt, timestamp, packet);
        let envelope = EncryptionHeader { key: key.id(), salt, timestamp, synthetic_iv };
        let written = buffer.get_mut(..payload_end)?;
        envelope.insert_into(written)?;
        let Ok(OuterHeader::Encrypted { header, encrypted, .. }) = OuterHeader::read(written)
        else {
            return None;
        };
        let clear_len = payload_end.checked_sub(encrypted.len())?;
        let (clear, payload) = written.split_at_mut(clear_len);
        let tag = key.seal(&build_nonce(header.sender, &envelope), clear, payload)?;
        *buffer.get_mut(payload_end..)?.first_chunk_mut()? = tag;
        payload_end.checked_add(TAG_LEN)
    }

    /// Decrypts the prefix of a truncated packet, without authenticating it. Returns `None` if the
    /// packet's key is not in the key ring.
    pub fn decrypt_truncated_packet<'b>(&self, prefix: &'b mut [u8]) -> Option<&'b [u8]> {
        let OuterHeader::Encrypted { envelope, header, encrypted } =
            OuterHeader::read(prefix).ok()?
        else {
            return Some(prefix);
        };
        let key = self.key_ring()?.find(envelope.key)?;
        let clear_len = prefix.len().checked_sub(encrypted.len())?;
        let (_, encrypted) = prefix.split_at_mut_checked(clear_len)?;
        key.decrypt_unauthenticated(&build_nonce(header.sender, &envelope), encrypted);
        EncryptionHeader::remove_from(prefix).map(|packet| &*packet)
    }

    /// Returns whether this node has a wall clock that it has yet to compare with any peer's time.
    pub(crate) fn has_untested_clock(&self) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.timestamps.has_untested_clock())
    }

    /// Returns whether the timestamps of outgoing packets fall behind while no packet arrives.
    pub(crate) fn sends_without_wall_clock(&self) -> bool {
        self.overhead_len() > 0
            && self.keys.as_ref().is_some_and(|keys| !keys.timestamps.has_wall_clock())
    }

    /// Returns the number of bytes that encryption adds to a packet, or 0 if packets are sent
    /// unencrypted.
    pub fn overhead_len(&self) -> usize {
        match &self.keys {
            Some(keys) if keys.encryption_mode >= EncryptionMode::Send => ENCRYPTION_OVERHEAD,
            _ => 0,
        }
    }
}

/// What a key hint says about the time in it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyHint {
    /// The hint was made for this process, so it is no replay from before its start. If its time is
    /// ahead, the sender would give that up.
    Bound,
    /// The sender keeps its time.
    Unbound,
}

impl KeyHint {
    /// Classifies the result of [`decrypt_in_place`].
    fn find(bytes: &[u8]) -> Option<Self> {
        let Ok(OuterHeader::Encrypted { encrypted: frames, .. }) = OuterHeader::read(bytes) else {
            return None;
        };
        if !starts_with_key_hint(frames) {
            return None;
        }
        let (preamble, _) = Preamble::split_first(bytes).ok()?;
        let is_bound = preamble.bound_to == Some(ReceiverBindingScope::Generation);
        Some(if is_bound { Self::Bound } else { Self::Unbound })
    }
}

/// Authenticates a packet and decrypts its frames. On error, the packet is left unchanged.
pub(crate) fn decrypt_in_place(
    ring: Option<&KeyRing>,
    bytes: &mut [u8],
) -> Result<(EncryptionHeader, Header), DecryptionError> {
    let (envelope, header, encrypted) = match OuterHeader::read(bytes)? {
        OuterHeader::Cleartext(header) => return Err(DecryptionError::Cleartext(header)),
        OuterHeader::Encrypted { envelope, header, encrypted } => (envelope, header, encrypted),
    };
    let key = ring.and_then(|ring| ring.find(envelope.key));
    let key = key.ok_or(DecryptionError::UnknownKey(envelope.key, header))?;
    let clear_len = bytes.len().saturating_sub(encrypted.len());
    let (clear, encrypted) = bytes.split_at_mut(clear_len);
    let (payload, &mut tag) = encrypted.split_last_chunk_mut().ok_or(DecryptionError::Forged)?;
    if !key.open(&build_nonce(header.sender, &envelope), clear, payload, tag) {
        return Err(DecryptionError::Forged);
    }
    Ok((envelope, header))
}

/// Turns the result of [`decrypt_in_place`] into a cleartext packet, without envelope and tag.
pub(crate) fn remove_envelope(bytes: &mut [u8]) -> Option<&mut [u8]> {
    let len = bytes.len().saturating_sub(TAG_LEN);
    bytes.get_mut(..len).and_then(EncryptionHeader::remove_from)
}

/// Builds a nonce from the sender ID, salt, timestamp and synthetic part, each in little-endian
/// order.
fn build_nonce(sender: NodeId, envelope: &EncryptionHeader) -> [u8; NONCE_LEN] {
    let [a, b, c, d, e, f, g, h] = sender.number().to_le_bytes();
    let [s0, s1, s2, s3, s4, ..] = envelope.salt.to_le_bytes();
    let [m0, m1, m2, m3, m4, m5, m6, ..] = envelope.timestamp.to_le_bytes();
    let [h0, h1, h2, h3] = envelope.synthetic_iv.to_le_bytes();
    [a, b, c, d, e, f, g, h, s0, s1, s2, s3, s4, m0, m1, m2, m3, m4, m5, m6, h0, h1, h2, h3]
}
