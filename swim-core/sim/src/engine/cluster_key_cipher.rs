//! The simulator's copy of the cluster's encryption keys, used to decrypt packets for the oracle.

use swim_protocol::Instant;
use swim_protocol::encryption::{EncryptionMode, Key, KeyRing, NonceParams};
use swim_protocol::internals::PacketCrypto;

/// The Unix time at the start of each simulation, in seconds.
const START_UNIX_SECS: u32 = 1_750_000_000;

/// Decrypts packets with the cluster's keys. If there are no keys, packets pass
/// through unchanged.
pub(crate) struct ClusterKeyCipher {
    packet_crypto: PacketCrypto,
    decrypt_or_pass_through: Vec<u8>,
}

impl ClusterKeyCipher {
    /// Creates an instance without keys.
    pub fn new() -> Self {
        Self { packet_crypto: PacketCrypto::default(), decrypt_or_pass_through: Vec::new() }
    }

    /// Copies a node's key ring, unless keys have already been set.
    pub fn set_keys_if_missing(&mut self, ring: &KeyRing, now: Instant) {
        if self.packet_crypto.key_ring().is_none() {
            self.packet_crypto.set_keys(
                ring.clone(),
                EncryptionMode::Send,
                nonce_params(0, now),
                now,
            );
        }
    }

    /// Adds the key of a rotation that begins, and keeps only the previous key beside it.
    pub fn add_next_key(&mut self, key: Key) {
        let Some(ring) = self.packet_crypto.key_ring_mut() else { return };
        let old = core::mem::replace(ring, KeyRing::new(key));
        let previous = old.keys().next().expect("a ring has a primary key");
        ring.add(previous.clone()).expect("the keys have different IDs");
    }

    /// Returns the decrypted packet, or `bytes` unchanged if they are cleartext or cannot be
    /// decrypted.
    pub fn decrypt_or_pass_through<'a>(&'a mut self, bytes: &'a [u8], now: Instant) -> &'a [u8] {
        if self.packet_crypto.key_ring().is_none() {
            return bytes;
        }
        self.decrypt_or_pass_through.clear();
        self.decrypt_or_pass_through.extend_from_slice(bytes);
        self.packet_crypto
            .decrypt(&mut self.decrypt_or_pass_through, |_| true, now)
            .map_or(bytes, |decrypted| decrypted.packet)
    }
}

/// Returns the nonce parameters for a process that starts at `now`.
pub(crate) fn nonce_params(salt: u64, now: Instant) -> NonceParams {
    NonceParams { salt, seconds: unix_seconds(now) }
}

/// Returns the wall-clock time at the simulation time `now`.
pub(crate) fn unix_seconds(now: Instant) -> u32 {
    START_UNIX_SECS + (now.as_micros() / 1_000_000) as u32
}
