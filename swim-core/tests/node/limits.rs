//! Limits on the size of a node and of its record.

use serde::{Deserialize, Serialize};
use swim_protocol::encryption::{EncryptionMode, Key, KeyRing, NonceParams};
use swim_protocol::error::{DatagramTooShort, InitError, InvalidAddress};
use swim_protocol::storage::{Fixed, Growable};
use swim_protocol::wire::{Digest, Header, KnownTargetState, Message, Packet, PacketWriter, Ping};
use swim_protocol::{Address, Config, Identity, Incarnation, Instant, Label, Node, NodeId, Status};

const NOW: Instant = Instant::ZERO;

// Limits on the size of a node in static memory.

/// A six-byte device address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Ipv4Endpoint {
    ip: [u8; 4],
    port: u16,
}

impl Address for Ipv4Endpoint {}

/// Returns the size in bytes of a node with `MEMBERS` rows and `METADATA` bytes of metadata each.
fn size<A: Address, const MEMBERS: usize, const METADATA: usize>() -> usize {
    size_of::<Node<A, Fixed<MEMBERS, METADATA>>>()
}

/// The limits are for 64-bit targets and include space for keys. Microcontrollers need less
/// padding. Each limit has some headroom, so that only a large new field exceeds it.
#[test]
fn nodes_without_a_heap_have_a_maximum_size() {
    let sizes = [
        ("radio, 8 rows", size::<u16, 8, 0>(), 6_500),
        ("radio, 32 rows", size::<u16, 32, 0>(), 9_100),
        ("radio, 128 rows", size::<u16, 128, 0>(), 21_200),
        ("radio, 8 rows, metadata", size::<u16, 8, 16>(), 6_600),
        ("radio, 32 rows, metadata", size::<u16, 32, 16>(), 9_700),
        ("radio, 128 rows, metadata", size::<u16, 128, 16>(), 23_800),
        ("IPv4, 8 rows", size::<Ipv4Endpoint, 8, 0>(), 6_800),
        ("IPv4, 32 rows", size::<Ipv4Endpoint, 32, 0>(), 9_500),
        ("IPv4, 128 rows", size::<Ipv4Endpoint, 128, 0>(), 22_100),
        ("IPv4, 8 rows, metadata", size::<Ipv4Endpoint, 8, 16>(), 7_000),
        ("IPv4, 32 rows, metadata", size::<Ipv4Endpoint, 32, 16>(), 10_200),
        ("IPv4, 128 rows, metadata", size::<Ipv4Endpoint, 128, 16>(), 24_700),
    ];
    sizes.iter().for_each(|(node, size, _)| println!("{node}: {size} bytes"));
    for (node, size, most) in sizes {
        assert!(size <= most, "{node}: {size} bytes, more than {most}");
    }
}

// How much metadata fits in a datagram.

/// An address type of an application, which says nothing about its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct BusAddress(u16);

impl Address for BusAddress {}

#[test]
fn the_limit_follows_the_encoded_length_of_any_address_type() {
    for (datagram_len, has_key, expected) in [(64, false, 5), (127, true, 16), (127, false, 51)] {
        assert_eq!(max_metadata_len(u16::MAX, 1, datagram_len, has_key), expected);
        assert_eq!(max_metadata_len(BusAddress(u16::MAX), 1, datagram_len, has_key), expected);
    }
}

#[test]
fn the_limit_does_not_fall_as_a_boot_counter_grows() {
    for boots in [0, 127, 128, 20_000, 2_000_000] {
        assert_eq!(max_metadata_len(1, boots, 64, false), 7, "{boots}");
    }
    assert_eq!(max_metadata_len(1, 1_800_000_000, 64, false), 3, "a Unix time is longer");
}

#[test]
fn an_address_that_cannot_fit_is_an_error_that_says_what_would() {
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    struct PublicKey([u8; 32]);
    impl Address for PublicKey {}

    let Err(InitError::Datagram(error)) = node(PublicKey([1; 32]), 1, 64) else { panic!() };
    assert_eq!((error.len, error.min_len), (64, 88));
    assert!(node(PublicKey([1; 32]), 1, 88).is_ok());
}

#[test]
fn keys_are_refused_if_their_overhead_leaves_too_little() {
    let mut short = node(1, 1, 99).unwrap();
    assert_eq!(set_keys(&mut short).map_err(|error| error.min_len), Err(100));
    assert!(short.keys().is_none());
    assert_eq!(set_keys(&mut node(1, 1, 100).unwrap()), Ok(()));
}

/// The guide to microcontrollers gives these lengths.
#[test]
fn the_radio_preset_has_space_for_a_key_except_with_ipv6() {
    let len = Config::radio().max_datagram_len;
    assert_eq!(max_metadata_len(1, 1, len, false), 40);
    assert_eq!(max_metadata_len(1, 1, len, true), 16);
    assert_eq!(max_metadata_len(u16::MAX, 1_800_000_000, len, true), 15);

    let address: std::net::SocketAddr = "[fe80::1]:7946".parse().unwrap();
    assert_eq!(max_metadata_len(address, 1, 88, false), 13);
    let mut node = node(address, 1, len).unwrap();
    node.set_metadata(&[1; 16], NOW).unwrap();
    assert_eq!(set_keys(&mut node).map_err(|error| error.min_len), Err(127));
}

#[test]
fn a_longer_address_is_refused_if_the_metadata_fills_the_datagram() {
    let mut node = node(1_u16, 1, 64).unwrap();
    node.set_metadata(&[1; 7], NOW).unwrap();
    assert_eq!(node.set_address(128, NOW), Err(InvalidAddress));
    assert_eq!(node.address(), 1);
    assert_eq!(node.set_address(127, NOW), Ok(()));
}

#[test]
fn an_ack_gives_up_its_digest_for_a_refutation() {
    let mut node = node(1_u16, 20_000, 64).unwrap();
    node.set_metadata(&[1; 7], NOW).unwrap();
    let suspected = node.incarnation();
    let known_state = Some(KnownTargetState { incarnation: suspected, status: Status::Suspect });
    let digest = Some(Digest { members: 5, fingerprint: 0 });
    let ping = Message::<u16>::Ping(Ping { seq: 1, target: node.id(), known_state, digest });
    let (sender, incarnation) = (NodeId::from_name("pump-2"), Incarnation::new(0, 0, 0));
    let mut buffer = [0; 64];
    let header = Header { label: Label::default(), sender, incarnation, period: 0 };
    let mut writer = PacketWriter::new(&mut buffer, &header).unwrap();
    assert!(writer.write_message(&ping));
    let len = writer.finish();
    node.handle_datagram(2, &mut buffer[..len], NOW).unwrap();

    let transmit = node.poll_transmit(NOW, &mut buffer).unwrap();
    let reply = Packet::<u16>::parse(&buffer[..transmit.len]).unwrap();
    assert!(matches!(reply.message, Some(Message::Ack(_))));
    assert!(reply.updates().any(|update| update.state.incarnation > suspected));
}

fn node<A: Address>(address: A, epoch: u32, len: u16) -> Result<Node<A, Growable>, InitError> {
    let identity = Identity::new(NodeId::from_name("pump-12"), address).with_epoch(epoch);
    Node::new(identity, Config::lan().with_max_datagram_len(len), Growable::new(4, 99), 1, NOW)
}

fn set_keys<A: Address>(node: &mut Node<A, Growable>) -> Result<(), DatagramTooShort> {
    let (keys, nonces) = (KeyRing::new(Key::new([7; 32])), NonceParams { salt: 1, seconds: 0 });
    node.set_keys(keys, EncryptionMode::Require, nonces, NOW)
}

fn max_metadata_len<A: Address>(address: A, epoch: u32, len: u16, has_key: bool) -> usize {
    let mut node = node(address, epoch, len).unwrap();
    if has_key {
        set_keys(&mut node).unwrap();
    }
    let max_len = node.set_metadata(&[1; 99], NOW).unwrap_err().max_len;
    node.set_metadata(&vec![1; max_len], NOW).unwrap();
    max_len
}
