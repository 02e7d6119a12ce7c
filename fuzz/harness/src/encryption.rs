//! Fuzzes packet encryption and key changes between a sender and a receiver.

use core::time::Duration;

use swim_protocol::encryption::{EncryptionMode, KeyError, KeyRing, MAX_KEYS, NonceParams};
use swim_protocol::internals::REPLAY_WINDOW;
use swim_protocol::internals::{DecryptedPacket, DecryptionError, PacketCrypto};
use swim_protocol::wire::{
    ENCRYPTION_OVERHEAD, EncryptionHeader, Header, KeyId, OuterHeader, PacketWriter,
};
use swim_protocol::{Incarnation, Instant, Label, NodeId};

use super::FuzzInput;
use super::key_fixtures::{KEY_COUNT, test_key};
use crate::key_fixtures::encrypt_to_vec as encrypted_by;

/// Maximum number of steps in one run. The rest of the input is ignored.
const MAX_STEPS: usize = 64;
/// Maximum length of a packet in bytes, excluding its header.
const MAX_FRAMES_LEN: usize = 255;

/// Interprets `bytes` as a sequence of garbage packets, encrypted packets that are tampered with or
/// replayed, and key changes on both sides.
///
/// # Panics
///
/// Panics if a tampered packet decrypts successfully, or if a valid packet does not.
pub fn fuzz_encryption(bytes: &[u8]) {
    let mut bytes = FuzzInput::new(bytes);
    let mut channel = EncryptedChannel::new(&mut bytes);
    let mut steps = 0..MAX_STEPS;
    while !bytes.is_empty() && steps.next().is_some() {
        match bytes.read_u8() % 8 {
            0 => channel.check_garbage_does_not_panic(&mut bytes),
            1..=3 => channel.send_and_check_tampering(&mut bytes),
            4 => channel.replay_last(),
            5 => {
                channel.now =
                    channel.now.saturating_add(Duration::from_secs(bytes.read_u8().into()))
            }
            6 => channel.sender.change_keys(&mut bytes),
            _ => channel.receiver.change_keys(&mut bytes),
        }
    }
    channel.replay_at_window_boundary();
}

/// A sender and a receiver of encrypted packets.
struct EncryptedChannel {
    sender: CryptoEndpoint,
    receiver: CryptoEndpoint,
    now: Instant,
    /// The age up to which a packet must be accepted.
    min_window: Duration,
    /// The ciphertext, plaintext and arrival time of the last packet that was decrypted.
    last: Option<(Vec<u8>, Vec<u8>, Instant)>,
    /// The plaintext that was encrypted under each nonce.
    envelopes: Vec<(EncryptionHeader, Vec<u8>)>,
}

impl EncryptedChannel {
    fn new(bytes: &mut FuzzInput<'_>) -> Self {
        let now = Instant::from_secs(1_000);
        let seconds = bytes.choose(&[1_700_000_000, 0]);
        Self {
            sender: CryptoEndpoint::new(
                NonceParams { salt: 1, seconds },
                EncryptionMode::Send,
                now,
            ),
            receiver: CryptoEndpoint::new(
                NonceParams { salt: 2, seconds },
                EncryptionMode::Require,
                now,
            ),
            now,
            // The seconds of a node without a wall clock are longer, and it rounds the window down.
            min_window: REPLAY_WINDOW - Duration::from_secs(if seconds == 0 { 2 } else { 0 }),
            last: None,
            envelopes: Vec::new(),
        }
    }

    /// Checks that decrypting arbitrary bytes does not panic. A throwaway receiver is used because
    /// the bytes may decrypt successfully: the fuzzer can learn valid authentication tags by
    /// observing comparisons.
    fn check_garbage_does_not_panic(&mut self, bytes: &mut FuzzInput<'_>) {
        let len = bytes.read_u8().into();
        let mut garbage = bytes.take(len).to_vec();
        let mut receiver = CryptoEndpoint::new(
            NonceParams { salt: 3, seconds: 0 },
            EncryptionMode::Require,
            self.now,
        );
        let _ = receiver.packet_crypto.decrypt(&mut garbage, |_| true, self.now);
    }

    /// Sends a packet, and checks that it decrypts to the original while a tampered copy is
    /// rejected.
    fn send_and_check_tampering(&mut self, bytes: &mut FuzzInput<'_>) {
        let packet = random_plaintext(bytes);
        let encrypted = encrypted_by(&mut self.sender.packet_crypto, &packet, self.now)
            .expect("the packet has a header");
        assert_eq!(encrypted.len(), packet.len() + ENCRYPTION_OVERHEAD);
        let key = self.check_nonce_unique(&encrypted, &packet);
        let mut changed = encrypted.clone();
        tamper(bytes, &mut changed);
        if changed != encrypted {
            assert!(self.decrypt(&changed).is_err(), "{changed:02x?} of {encrypted:02x?}");
        }
        match self.decrypt(&encrypted) {
            Ok(decrypted) => {
                assert_eq!(decrypted, packet);
                assert!(self.receiver.has_key(key));
                self.last = Some((encrypted, packet, self.now));
            }
            Err(DecryptionError::UnknownKey(unknown, _)) => {
                assert_eq!(unknown, key);
                assert!(!self.receiver.has_key(key));
            }
            Err(error) => panic!("{error:?} while the receiver has keys {:?}", self.receiver.keys),
        }
    }

    /// Replays the last packet, and checks that it either decrypts to the same plaintext or is
    /// rejected as too old.
    fn replay_last(&mut self) {
        let Some((encrypted, packet, at)) = self.last.clone() else { return };
        let age = self.now.saturating_duration_since(at);
        match self.decrypt(&encrypted) {
            Ok(decrypted) => {
                assert_eq!(decrypted, packet);
                assert!(age <= REPLAY_WINDOW, "accepted after {age:?}");
            }
            Err(DecryptionError::Stale(..)) => {
                assert!(age > self.min_window, "rejected after {age:?}");
            }
            Err(DecryptionError::UnknownKey(key, _)) => assert!(!self.receiver.has_key(key)),
            Err(error) => panic!("{error:?} after {age:?}"),
        }
    }

    /// Replays the last packet in the final second of the replay window and in the first second
    /// after the window, because random delays rarely hit this boundary.
    fn replay_at_window_boundary(&mut self) {
        let Some((_, _, sent_at)) = self.last else { return };
        for age in [self.min_window, REPLAY_WINDOW + Duration::from_secs(1)] {
            self.now = self.now.max(sent_at.saturating_add(age));
            self.replay_last();
        }
    }

    /// Checks that the packet's nonce has not been used for a different plaintext. Returns the ID
    /// of the packet's key.
    fn check_nonce_unique(&mut self, encrypted: &[u8], packet: &[u8]) -> KeyId {
        let Ok(OuterHeader::Encrypted { envelope, .. }) = OuterHeader::read(encrypted) else {
            panic!("the packet is not encrypted")
        };
        let mut before = self.envelopes.iter();
        let is_new = before.all(|(other, encrypted)| *other != envelope || encrypted == packet);
        assert!(is_new, "{envelope:?} encrypts two packets");
        self.envelopes.push((envelope, packet.to_vec()));
        assert!(self.sender.has_key(envelope.key));
        envelope.key
    }

    fn decrypt(&mut self, bytes: &[u8]) -> Result<Vec<u8>, DecryptionError> {
        let mut buffer = bytes.to_vec();
        match self.receiver.packet_crypto.decrypt(&mut buffer, |_| true, self.now) {
            Ok(DecryptedPacket { packet, number, .. }) => {
                assert!(number.is_some());
                Ok(packet.to_vec())
            }
            Err(error) => {
                let is_stale = matches!(error, DecryptionError::Stale(..));
                assert!(is_stale || buffer == bytes, "{error:?} changed {bytes:02x?}");
                Err(error)
            }
        }
    }
}

/// The encryption state of the sender or the receiver, and the key IDs that its key ring is
/// expected to hold, primary key first.
struct CryptoEndpoint {
    packet_crypto: PacketCrypto,
    keys: Vec<KeyId>,
}

impl CryptoEndpoint {
    fn new(nonces: NonceParams, encryption_mode: EncryptionMode, now: Instant) -> Self {
        let mut packet_crypto = PacketCrypto::default();
        packet_crypto.set_keys(KeyRing::new(test_key(0)), encryption_mode, nonces, now);
        Self { packet_crypto, keys: vec![test_key(0).id()] }
    }

    fn has_key(&self, key: KeyId) -> bool {
        self.keys.contains(&key)
    }

    /// Adds a key, makes a key primary, or removes a key, and checks the resulting key ring.
    fn change_keys(&mut self, bytes: &mut FuzzInput<'_>) {
        let (operation, key) = (bytes.read_below(3), test_key(bytes.read_below(KEY_COUNT)));
        let (id, primary) = (key.id(), self.keys[0]);
        let index = self.keys.iter().position(|known| *known == id);
        let ring = self.packet_crypto.key_ring_mut().expect("the key ring is set");
        match operation {
            0 => {
                let fits = index.is_some() || self.keys.len() < MAX_KEYS;
                assert_eq!(ring.add(key), if fits { Ok(()) } else { Err(KeyError::Full) });
                if fits && index.is_none() {
                    self.keys.push(id);
                }
            }
            1 => {
                let known = index.map(|_| ()).ok_or(KeyError::Unknown(id));
                assert_eq!(ring.use_key(id), known);
                self.keys.swap(0, index.unwrap_or(0));
            }
            _ if id == primary => assert_eq!(ring.remove(id), Err(KeyError::Primary(id))),
            _ => {
                let known = index.map(|_| ()).ok_or(KeyError::Unknown(id));
                assert_eq!(ring.remove(id), known);
                self.keys.retain(|known| *known != id);
            }
        }
        let (mut actual, mut expected): (Vec<_>, Vec<_>) =
            (ring.ids().collect(), self.keys.clone());
        assert_eq!(actual[0], expected[0]);
        actual.sort_unstable();
        expected.sort_unstable();
        assert_eq!(actual, expected);
    }
}

/// Builds a packet with a valid header followed by arbitrary bytes.
fn random_plaintext(bytes: &mut FuzzInput<'_>) -> Vec<u8> {
    let (label, sender) = (Label::default(), NodeId::new(bytes.read_u64_from_byte()));
    let bits = bytes.read_u64_from_byte();
    let incarnation = Incarnation::new(bits as u32, (bits >> 32) as u16, (bits >> 48) as u16);
    let header = Header { label, sender, incarnation, period: bytes.read_u8().into() };
    let mut packet = vec![0; header.encoded_len()];
    PacketWriter::new(&mut packet, &header).expect("the header fits");
    let len = bytes.read_below(MAX_FRAMES_LEN + 1);
    packet.extend(bytes.take(len));
    packet
}

/// Modifies one byte of the ciphertext, truncates it, extends it, or leaves it unchanged.
fn tamper(bytes: &mut FuzzInput<'_>, encrypted: &mut Vec<u8>) {
    let (mutation, index, byte) =
        (bytes.read_u8(), usize::from(bytes.read_u16()) % encrypted.len(), bytes.read_u8());
    match mutation % 4 {
        0 | 1 => encrypted[index] ^= byte,
        2 => encrypted.truncate(index),
        _ => encrypted.extend(bytes.take(byte.into())),
    }
}
