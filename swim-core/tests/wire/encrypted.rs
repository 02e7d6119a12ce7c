//! Encrypted packets, compared with an independent implementation of the specification.

use std::hash::Hasher;
use std::net::SocketAddr;

use chacha20poly1305::aead::inout::InOutBuf;
use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};
use swim_protocol::encryption::{EncryptionMode, Key, KeyId, KeyRing, NonceParams};
use swim_protocol::error::PacketError;
use swim_protocol::storage::Growable;
use swim_protocol::wire::Packet;
use swim_protocol::{Config, Identity, Instant, Label, Node, NodeId};

use super::specification::{hex, section, vectors, write_vector};
use super::split::{PERIOD_LEN, incarnation_len, varint_len};
use super::vectors::v4;

const SALT: u64 = 0x11_2233_4455;
/// Version, flags, label.
const PREAMBLE_LEN: usize = 6;
/// Key ID, salt, timestamp, synthetic IV.
const ENVELOPE_LEN: usize = 20;
const TAG_LEN: usize = 16;

fn key() -> [u8; 32] {
    core::array::from_fn(|byte| byte as u8)
}

fn key_id() -> u32 {
    let nothing = InOutBuf::from(&mut [][..]);
    let tag = cipher().encrypt_inout_detached(&[255; 24].into(), b"key id", nothing);
    u32::from_le_bytes(*tag.unwrap().first_chunk().unwrap())
}

fn cipher() -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(&key().into())
}

/// The length of sender, incarnation and period.
fn sender_fields_len(bytes: &[u8]) -> usize {
    let id_len = varint_len(bytes);
    id_len + incarnation_len(&bytes[id_len..]) + PERIOD_LEN
}

fn sender(bytes: &[u8]) -> u64 {
    let digits = bytes.iter().position(|byte| byte & 0x80 == 0).unwrap();
    bytes[..=digits].iter().rev().fold(0, |id, byte| id << 7 | u64::from(byte & 0x7f))
}

fn nonce(sender: u64, envelope: &[u8]) -> [u8; 24] {
    let nonce = [&sender.to_le_bytes()[..], &envelope[4..]].concat();
    nonce.try_into().unwrap()
}

#[expect(deprecated)]
fn synthetic(bytes: &[u8]) -> [u8; 4] {
    let mut stream = [0; 16];
    let text = InOutBuf::from(&mut stream[..]);
    cipher().encrypt_inout_detached(&[255; 24].into(), b"", text).unwrap();
    let [k0, k1] = [0, 8].map(|half| u64::from_le_bytes(*stream[half..].first_chunk().unwrap()));
    let mut hash = std::hash::SipHasher::new_with_keys(k0, k1);
    hash.write(bytes);
    (hash.finish() as u32).to_le_bytes()
}

fn encrypted(plain: &[u8], timestamp: u64) -> Vec<u8> {
    let (preamble, rest) = plain.split_at(PREAMBLE_LEN);
    let (speaker, frames) = rest.split_at(sender_fields_len(rest));
    let (salt, timestamp) = (SALT.to_le_bytes(), timestamp.to_le_bytes());
    let synthetic = synthetic(&[&salt[..], &timestamp, plain].concat());
    let envelope = [&key_id().to_le_bytes()[..], &salt[..5], &timestamp[..7], &synthetic].concat();
    let mut clear = [preamble, &envelope, speaker].concat();
    clear[1] |= 1;
    let mut frames = frames.to_vec();
    let nonce = nonce(sender(speaker), &envelope).into();
    let tag =
        cipher().encrypt_inout_detached(&nonce, &clear, frames.as_mut_slice().into()).unwrap();
    [&clear[..], &frames, &tag].concat()
}

fn decrypted(encrypted: &[u8]) -> Option<Vec<u8>> {
    let (preamble, rest) = encrypted.split_at(PREAMBLE_LEN);
    let (envelope, rest) = rest.split_at(ENVELOPE_LEN);
    let (speaker, rest) = rest.split_at(sender_fields_len(rest));
    let (frames, tag) = rest.split_at(rest.len() - TAG_LEN);
    let mut frames = frames.to_vec();
    let nonce = nonce(sender(speaker), envelope).into();
    let clear = &encrypted[..encrypted.len() - rest.len()];
    let tag = tag.try_into().unwrap();
    cipher().decrypt_inout_detached(&nonce, clear, frames.as_mut_slice().into(), &tag).ok()?;
    let mut plain = [preamble, speaker, &frames].concat();
    plain[1] &= !1;
    Some(plain)
}

fn node(byte: u8) -> Node<SocketAddr, Growable> {
    let identity = Identity::new(NodeId::from_name("reader"), v4());
    let config = Config::lan().with_label(Label::new("prod"));
    let mut node = Node::new(identity, config, Growable::default(), 1, Instant::ZERO).unwrap();
    let keys = KeyRing::new(Key::new(key().map(|key| key ^ byte)));
    let nonces = NonceParams { salt: SALT, seconds: 0x6553_f100 };
    node.set_keys(keys, EncryptionMode::Require, nonces, Instant::ZERO).unwrap();
    node
}

#[test]
fn encrypted_vectors_match_the_specification() {
    let golden = vectors("packets");
    let rows = section("encrypted");
    assert_eq!(rows.len(), 3);
    for row in rows {
        let timestamp = u64::from_str_radix(row["timestamp"].trim_start_matches("0x"), 16).unwrap();
        let bytes = encrypted(&golden[row["packet"]], timestamp);
        if std::env::var_os("SWIM_WRITE_VECTORS").is_some() {
            write_vector(row["name"], &bytes);
            continue;
        }
        assert_eq!(hex(&bytes), row["bytes"], "{}", row["packet"]);
        assert_eq!(format!("{:#x}", key_id()), row["key_id"]);
        assert!(node(0).handle_datagram(v4(), &mut bytes.clone(), Instant::ZERO).is_ok());
        let unknown = Err(PacketError::UnknownKey(KeyId(key_id())));
        assert_eq!(node(1).handle_datagram(v4(), &mut bytes.clone(), Instant::ZERO), unknown);
    }
    assert_eq!(Key::new(key()).id(), KeyId(key_id()));
}

#[test]
fn packets_encrypted_by_a_node_can_be_decrypted_as_specified() {
    let mut node = node(0);
    let seed = SocketAddr::from(([192, 0, 2, 8], 7_946));
    node.add_seed(seed, Instant::ZERO).unwrap();
    node.handle_timeout(Instant::ZERO);
    let mut buffer = [0; 1_400];
    let join = node.poll_transmit(Instant::ZERO, &mut buffer).unwrap();
    let plain = decrypted(&buffer[..join.len]).expect("it opens");
    assert_eq!(plain.len() + ENVELOPE_LEN + TAG_LEN, join.len);
    let packet = Packet::<SocketAddr>::parse(&plain).expect("it parses");
    assert_eq!(packet.header.sender, node.id());
    assert_eq!(packet.updates().count(), 1);
}
