//! The simulator's copy of the cluster's encryption keys, used to decrypt packets for the oracle
//! and to encrypt the packets of faulty members.

use swim_protocol::Instant;
use swim_protocol::encryption::{EncryptionMode, KeyRing, NonceParams};
use swim_protocol::internals::PacketCrypto;
use swim_protocol::wire::ENCRYPTION_OVERHEAD;

/// The Unix time at the start of each simulation, in seconds.
const START_UNIX_SECS: u32 = 1_750_000_000;

/// Encrypts and decrypts packets with the cluster's keys. If there are no keys, packets pass
/// through unchanged.
pub(super) struct ClusterKeyCipher {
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

    /// Returns the decrypted packet, or `bytes` unchanged if they are cleartext or cannot be
    /// decrypted.
    pub fn decrypt_or_pass_through<'a>(&'a mut self, bytes: &'a [u8], now: Instant) -> &'a [u8] {
        if self.packet_crypto.key_ring().is_none() {
            return bytes;
        }
        self.decrypt_or_pass_through.clear();
        self.decrypt_or_pass_through.extend_from_slice(bytes);
        self.packet_crypto
            .decrypt(&mut self.decrypt_or_pass_through, now)
            .map_or(bytes, |decrypted| decrypted.packet)
    }

    /// Encrypts a packet as a member that has the cluster's key would.
    pub fn encrypt_or_pass_through(&mut self, packet: Vec<u8>, now: Instant) -> Vec<u8> {
        match self.packet_crypto.key_ring() {
            Some(_) => encrypt_to_vec(&mut self.packet_crypto, &packet, now).unwrap_or_default(),
            None => packet,
        }
    }
}

/// Encrypts `packet`. Returns `None` if the packet is too short.
pub(super) fn encrypt_to_vec(
    packet_crypto: &mut PacketCrypto,
    packet: &[u8],
    now: Instant,
) -> Option<Vec<u8>> {
    let mut buffer = vec![0; packet.len() + ENCRYPTION_OVERHEAD];
    packet_crypto.plaintext_buffer(&mut buffer)?[..packet.len()].copy_from_slice(packet);
    let len = packet_crypto.encrypt(&mut buffer, packet.len(), None, now)?;
    buffer.truncate(len);
    Some(buffer)
}

/// Returns the nonce parameters for a process that starts at `now`.
pub(super) fn nonce_params(salt: u64, now: Instant) -> NonceParams {
    NonceParams { salt, seconds: unix_seconds(now) }
}

/// Returns the wall-clock time at the simulation time `now`.
pub(super) fn unix_seconds(now: Instant) -> u32 {
    START_UNIX_SECS + (now.as_micros() / 1_000_000) as u32
}
