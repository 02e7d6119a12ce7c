//! Random bytes for every parser of foreign bytes in the core: packets, tags and key files.

use core::net::SocketAddr;

use swim_protocol::storage::Growable;
use swim_protocol::wire::{Packet, rewrite};
use swim_protocol::{
    Address, Config, Discovery, DisplayName, Endpoint, Identity, Instant, KEYS_MAX, KeyRing,
    KeyTextError, Node, NodeId, Tags, TagsBuf,
};

/// Longer than any input of the fuzzer.
const METADATA_LEN_MAX: usize = 4_096;

/// Parses random bytes as a packet with each type of address, as a broadcast of discovery, as
/// the metadata of a member, and as a key file.
///
/// # Panics
///
/// A parser panics, or what it accepts does not survive a round trip.
pub fn decode(bytes: &[u8]) {
    check_round_trip::<SocketAddr>(bytes);
    check_round_trip::<u16>(bytes);
    check_endpoints(bytes);
    check_discovery(bytes);
    check_tags(NodeId::new(1), bytes);
    if let Ok(text) = str::from_utf8(bytes) {
        check_key_file(text);
    }
}

/// No broadcast gives a seed to a node that has sent no request.
fn check_discovery(bytes: &[u8]) {
    // Other inputs do not pay for the start of a node.
    if !Discovery::<SocketAddr>::is_discovery(bytes) {
        return;
    }
    let identity = Identity::new(NodeId::new(1), SocketAddr::from(([10, 0, 0, 1], 7_946)));
    let now = Instant::ZERO;
    let mut node = Node::new(identity, Config::lan(), Growable::new(2, 0), 1, now).expect("a node");
    Discovery::new(now).handle_datagram(&mut node, bytes, now);
    assert_eq!(node.seed_count().missing, 0);
}

fn check_round_trip<A: Address>(bytes: &[u8]) {
    let Ok(packet) = Packet::<A>::parse(bytes) else { return };
    let first = rewritten::<A>(bytes);
    let again = Packet::<A>::parse(&first).expect("a written packet is valid");
    assert_eq!(packet.header, again.header);
    assert_eq!(packet.message, again.message);
    assert!(packet.updates().eq(again.updates()), "{packet:?} became {again:?}");
    assert!(packet.entries().eq(again.entries()), "{packet:?} became {again:?}");

    // A written packet is canonical: writing it again changes nothing.
    assert_eq!(rewritten::<A>(&first), first);

    for update in packet.updates() {
        if let Some(info) = update.info {
            check_tags(update.id, info.metadata);
        }
    }
}

/// Boards and servers are members of one cluster, so they must read the same from a packet.
fn check_endpoints(bytes: &[u8]) {
    let (board, server) = (Packet::<Endpoint>::parse(bytes), Packet::<SocketAddr>::parse(bytes));
    assert_eq!(board.as_ref().err(), server.as_ref().err());
    let (Ok(board), Ok(server)) = (board, server) else { return };
    let on_board = board.updates().map(|update| (update.id, update.info.map(|it| it.address)));
    let on_server =
        server.updates().map(|update| (update.id, update.info.map(|it| it.address.into())));
    assert!(on_board.eq(on_server), "{board:?} differs from {server:?}");
}

/// Equal tags have equal bytes, and no name lets a member pass for another one.
fn check_tags(id: NodeId, metadata: &[u8]) {
    let shown = DisplayName::new(id, metadata).to_string();
    assert_eq!(DisplayName::id_of(&shown), id, "{shown}");
    assert!(!shown.contains(char::is_control), "{shown:?}");
    let Some(tags) = Tags::decode(metadata) else { return };
    if metadata.len() > METADATA_LEN_MAX {
        return;
    }
    let mut encoded = TagsBuf::<METADATA_LEN_MAX>::new(tags.name()).expect("a decoded name");
    let pairs: Vec<_> = tags.iter().collect();
    for &(key, value) in pairs.iter().rev() {
        assert_eq!(tags.get(key), Some(value));
        encoded.set(key, value).expect("a decoded tag");
    }
    assert_eq!(encoded.as_bytes(), metadata);
    for &(key, _) in &pairs {
        assert!(encoded.remove(key) && encoded.as_tags().get(key).is_none(), "{key}");
    }
}

/// A key file has one key in each line that is not a comment, and an error names a line.
fn check_key_file(text: &str) {
    match KeyRing::from_text(text) {
        Ok(ring) => {
            let lines = text.lines().filter_map(|line| KeyRing::from_text(line).ok());
            let keys: Vec<_> = lines.map(|ring| ring.primary()).collect();
            assert_eq!(keys.first(), Some(&ring.primary()));
            assert!(keys.iter().all(|&key| ring.ids().any(|id| id == key)));
            assert!(ring.ids().count() <= keys.len().min(KEYS_MAX));
        }
        Err(
            KeyTextError::Malformed { line }
            | KeyTextError::WrongLen { line, .. }
            | KeyTextError::Rejected { line, .. },
        ) => assert!((1..=text.lines().count()).contains(&line)),
        Err(_) => {}
    }
}

/// The canonical encoding of a valid packet. It is never longer.
pub(super) fn rewritten<A: Address>(bytes: &[u8]) -> Vec<u8> {
    let mut buffer = vec![0; bytes.len()];
    let len = rewrite::<A>(bytes, &mut buffer).expect("a parsed packet can be written");
    buffer.truncate(len);
    buffer
}
