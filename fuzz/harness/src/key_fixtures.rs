//! The encryption keys that the fuzz targets use.

use std::sync::LazyLock;

use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing, MAX_KEYS, NonceParams};
use swim_protocol::internals::PacketCrypto;
use swim_protocol::storage::Storage;
use swim_protocol::wire::ENCRYPTION_OVERHEAD;
use swim_protocol::{Address, Instant, Node, NodeId};

/// The number of distinct keys. The fuzzer's input selects them by index.
pub(super) const KEY_COUNT: usize = 6;

/// Returns the key with the given index.
pub(super) fn test_key(index: usize) -> Key {
    // Deriving a key runs the cipher twice.
    static KEYS: LazyLock<[Key; KEY_COUNT]> =
        LazyLock::new(|| core::array::from_fn(|index| Key::new([0xa0 + index as u8; KEY_LEN])));
    KEYS[index % KEY_COUNT].clone()
}

/// Enables encryption on `node` with the first key.
pub(super) fn enable_encryption<A: Address, S: Storage>(
    node: &mut Node<A, S>,
    encryption_mode: EncryptionMode,
    now: Instant,
) {
    let (keys, nonces) = (KeyRing::new(test_key(0)), nonce_params(node.id()));
    node.set_keys(keys, encryption_mode, nonces, now).expect("there is no metadata yet");
}

/// Creates the encryption state of an insider that holds a full key ring and also accepts
/// cleartext.
pub(super) fn insider_crypto(now: Instant) -> PacketCrypto {
    let mut packet_crypto = PacketCrypto::default();
    let nonces = nonce_params(NodeId::new(0));
    let mut keys = KeyRing::new(test_key(0));
    (1..MAX_KEYS).for_each(|index| keys.add(test_key(index)).expect("the key ring is not full"));
    packet_crypto.set_keys(keys, EncryptionMode::Send, nonces, now);
    packet_crypto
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

/// Returns the nonce parameters of a process whose clock is correct.
fn nonce_params(id: NodeId) -> NonceParams {
    NonceParams { salt: id.number(), seconds: 1_700_000_000 }
}
