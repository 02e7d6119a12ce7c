//! Random bytes as key changes, and as encrypted packets between two nodes.

use core::time::Duration;

use swim_protocol::internals::{Decrypted, DecryptionError, PacketCrypto};
use swim_protocol::wire::{ENCRYPTION_LEN, Envelope, Header, KeyId, OuterHeader, PacketWriter};
use swim_protocol::{
    EncryptionMode, Incarnation, Instant, KEYS_MAX, KeyError, KeyRing, Label, NodeId, Nonces,
    REPLAY_WINDOW,
};

use super::Bytes;
use super::envelope::{KEYS, key};
use crate::key_holder::encrypted as encrypted_by;

/// Maximum length of a program. The rest is ignored.
const MOVES_MAX: usize = 64;
/// Maximum length of a packet, in bytes without its header.
const FRAMES_LEN_MAX: usize = 255;

/// Runs random bytes as invalid packets, as encrypted packets that are modified and replayed, and
/// as key changes on both sides.
///
/// # Panics
///
/// A modified packet can be decrypted, or a valid one cannot.
pub fn encrypted(bytes: &[u8]) {
    let mut bytes = Bytes::new(bytes);
    let mut pair = Pair::new(&mut bytes);
    let mut moves = 0..MOVES_MAX;
    while !bytes.is_empty() && moves.next().is_some() {
        match bytes.byte() % 8 {
            0 => pair.receive_noise(&mut bytes),
            1..=3 => pair.send(&mut bytes),
            4 => pair.repeat(),
            5 => pair.now = pair.now.after(Duration::from_secs(bytes.byte().into())),
            6 => pair.writer.change(&mut bytes),
            _ => pair.reader.change(&mut bytes),
        }
    }
    pair.repeat_at_the_end_of_the_window();
}

/// A sender and a receiver.
struct Pair {
    writer: Side,
    reader: Side,
    now: Instant,
    /// The last received packet, its time, and its content.
    last: Option<(Vec<u8>, Vec<u8>, Instant)>,
    /// The packet of each nonce.
    envelopes: Vec<(Envelope, Vec<u8>)>,
}

impl Pair {
    fn new(bytes: &mut Bytes<'_>) -> Self {
        let now = Instant::from_secs(1_000);
        let seconds = bytes.choose(&[1_700_000_000, 0]);
        Self {
            writer: Side::new(Nonces { salt: 1, seconds }, EncryptionMode::Send, now),
            reader: Side::new(Nonces { salt: 2, seconds }, EncryptionMode::Require, now),
            now,
            last: None,
            envelopes: Vec::new(),
        }
    }

    /// Random bytes must not panic. They go to a separate receiver, because some can be valid: a
    /// fuzzer sees comparisons with authentication tags, and learns to write them.
    fn receive_noise(&mut self, bytes: &mut Bytes<'_>) {
        let len = bytes.byte().into();
        let mut noise = bytes.take(len).to_vec();
        let mut reader =
            Side::new(Nonces { salt: 3, seconds: 0 }, EncryptionMode::Require, self.now);
        let _ = reader.packet_crypto.decrypt(&mut noise, self.now);
    }

    /// An encrypted packet is decrypted unchanged. A modified one is rejected.
    fn send(&mut self, bytes: &mut Bytes<'_>) {
        let packet = packet(bytes);
        let encrypted = encrypted_by(&mut self.writer.packet_crypto, &packet, self.now)
            .expect("it has a header");
        assert_eq!(encrypted.len(), packet.len() + ENCRYPTION_LEN);
        let key = self.note_envelope(&encrypted, &packet);
        let mut changed = encrypted.clone();
        change(bytes, &mut changed);
        if changed != encrypted {
            assert!(self.decrypt(&changed).is_err(), "{changed:02x?} of {encrypted:02x?}");
        }
        match self.decrypt(&encrypted) {
            Ok(decrypted) => {
                assert_eq!(decrypted, packet);
                assert!(self.reader.has(key));
                self.last = Some((encrypted, packet, self.now));
            }
            Err(DecryptionError::UnknownKey(unknown, _)) => {
                assert_eq!(unknown, key);
                assert!(!self.reader.has(key));
            }
            Err(error) => panic!("{error:?} where the reader has {:?}", self.reader.keys),
        }
    }

    /// The last packet is replayed: it has the same content, or is too old.
    fn repeat(&mut self) {
        let Some((encrypted, packet, at)) = self.last.clone() else { return };
        let age = self.now.since(at);
        match self.decrypt(&encrypted) {
            Ok(decrypted) => {
                assert_eq!(decrypted, packet);
                assert!(age <= REPLAY_WINDOW, "accepted after {age:?}");
            }
            Err(DecryptionError::Stale(..)) => {
                assert!(age > REPLAY_WINDOW, "rejected after {age:?}");
            }
            Err(DecryptionError::UnknownKey(key, _)) => assert!(!self.reader.has(key)),
            Err(error) => panic!("{error:?} after {age:?}"),
        }
    }

    /// Random times rarely hit the last second of the replay window, or the first one after it.
    fn repeat_at_the_end_of_the_window(&mut self) {
        let Some((_, _, sent_at)) = self.last else { return };
        for age in [REPLAY_WINDOW, REPLAY_WINDOW + Duration::from_secs(1)] {
            self.now = self.now.max(sent_at.after(age));
            self.repeat();
        }
    }

    /// Checks that no nonce is reused. Returns the key.
    fn note_envelope(&mut self, encrypted: &[u8], packet: &[u8]) -> KeyId {
        let Ok(OuterHeader::Encrypted { envelope, .. }) = OuterHeader::read(encrypted) else {
            panic!("it is encrypted")
        };
        let mut before = self.envelopes.iter();
        let is_new = before.all(|(other, encrypted)| *other != envelope || encrypted == packet);
        assert!(is_new, "{envelope:?} encrypts two packets");
        self.envelopes.push((envelope, packet.to_vec()));
        assert!(self.writer.has(envelope.key));
        envelope.key
    }

    fn decrypt(&mut self, bytes: &[u8]) -> Result<Vec<u8>, DecryptionError> {
        let mut buffer = bytes.to_vec();
        match self.reader.packet_crypto.decrypt(&mut buffer, self.now) {
            Ok(Decrypted { packet, number, .. }) => {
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

/// One side with its keys, and the expected ids in its ring, the primary key first.
struct Side {
    packet_crypto: PacketCrypto,
    keys: Vec<KeyId>,
}

impl Side {
    fn new(nonces: Nonces, encryption_mode: EncryptionMode, now: Instant) -> Self {
        let mut packet_crypto = PacketCrypto::default();
        packet_crypto.set_keys(KeyRing::new(key(0)), encryption_mode, nonces, now);
        Self { packet_crypto, keys: vec![key(0).id()] }
    }

    fn has(&self, key: KeyId) -> bool {
        self.keys.contains(&key)
    }

    /// Adds, uses or removes a key.
    fn change(&mut self, bytes: &mut Bytes<'_>) {
        let (verb, key) = (bytes.below(3), key(bytes.below(KEYS)));
        let (id, primary) = (key.id(), self.keys[0]);
        let place = self.keys.iter().position(|known| *known == id);
        let ring = self.packet_crypto.ring_mut().expect("it has keys");
        match verb {
            0 => {
                let fits = place.is_some() || self.keys.len() < KEYS_MAX;
                assert_eq!(ring.add(key), if fits { Ok(()) } else { Err(KeyError::Full) });
                if fits && place.is_none() {
                    self.keys.push(id);
                }
            }
            1 => {
                let known = place.map(|_| ()).ok_or(KeyError::Unknown(id));
                assert_eq!(ring.use_key(id), known);
                self.keys.swap(0, place.unwrap_or(0));
            }
            _ if id == primary => assert_eq!(ring.remove(id), Err(KeyError::Primary(id))),
            _ => {
                let known = place.map(|_| ()).ok_or(KeyError::Unknown(id));
                assert_eq!(ring.remove(id), known);
                self.keys.retain(|known| *known != id);
            }
        }
        let (mut held, mut meant): (Vec<_>, Vec<_>) = (ring.ids().collect(), self.keys.clone());
        assert_eq!(held[0], meant[0]);
        held.sort_unstable();
        meant.sort_unstable();
        assert_eq!(held, meant);
    }
}

/// A valid header, followed by random bytes.
fn packet(bytes: &mut Bytes<'_>) -> Vec<u8> {
    let (label, sender) = (Label::default(), NodeId::new(bytes.long()));
    let incarnation = Incarnation::new(bytes.long() as u32);
    let header = Header { label, sender, incarnation, period: bytes.byte().into() };
    let mut packet = vec![0; header.encoded_len()];
    PacketWriter::new(&mut packet, &header).expect("room for the header");
    let len = bytes.below(FRAMES_LEN_MAX + 1);
    packet.extend(bytes.take(len));
    packet
}

/// Changes a byte, truncates, extends, or does nothing.
fn change(bytes: &mut Bytes<'_>, encrypted: &mut Vec<u8>) {
    let (how, place, byte) =
        (bytes.byte(), usize::from(bytes.word()) % encrypted.len(), bytes.byte());
    match how % 4 {
        0 | 1 => encrypted[place] ^= byte,
        2 => encrypted.truncate(place),
        _ => encrypted.extend(bytes.take(byte.into())),
    }
}
