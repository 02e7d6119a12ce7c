//! Hashes of IDs, names and rows.

use swim_protocol::storage::Growable;
use swim_protocol::wire::{
    Ack, Digest, DigestComparison, Header, Message, Packet, Ping, ReceiverBinding, SortKeyRange,
};
use swim_protocol::{Config, Identity, Incarnation, Instant, Label, Node, NodeId, Status};

use super::packet_builder::{OwnedUpdate, PacketBuilder, alive, at, radio_header, state};
use super::specification::{hex, section};
use super::split::HEADER_FIXED_LEN;

/// An independent implementation of `mix` in the specification.
pub fn mix(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// The hash of a row, as specified.
pub fn row_hash(id: NodeId, incarnation: Incarnation) -> u64 {
    let bits = u64::from(incarnation.epoch()) << 32
        | u64::from(incarnation.generation()) << 16
        | u64::from(incarnation.number());
    mix(mix(id.number()) ^ bits.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// The hash of a name, from which IDs and labels are taken.
fn name_hash(name: &str) -> u64 {
    mix(name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    }))
}

#[test]
fn accusers_are_the_upper_half_of_the_sort_key() {
    let rows = section("sort_keys");
    assert!(rows.len() >= 4, "{rows:?}");
    for row in rows {
        let id = row["id"].parse().expect("an id");
        assert_eq!(format!("{:#018x}", mix(id)), row["sort_key"], "{id}");
        let update = state::<u16>(NodeId::new(1), at(0), Status::Suspect, &[NodeId::new(id)]);
        let bytes = PacketBuilder::new(radio_header()).with_updates(vec![update]).bytes();
        assert_eq!(hex(&bytes[bytes.len() - 4..]), row["accuser_bytes"], "{id}");
        assert_eq!(bytes[bytes.len() - 4..], ((mix(id) >> 32) as u32).to_le_bytes());
    }
}

#[test]
fn labels_of_bound_packets_are_those_of_the_specification() {
    let rows = section("masked_labels");
    assert!(rows.len() >= 3, "{rows:?}");
    for row in rows {
        let [id, generation, label] =
            ["id", "generation", "label"].map(|field| row[field].parse::<u64>().unwrap());
        let run = mix(mix(id) ^ generation) as u32;
        assert_eq!(format!("{}", label as u32 ^ run), row["bound"]);
        let bound = ReceiverBinding::new(NodeId::new(id), generation as u16)
            .xor_into_label(Label(label as u32));
        assert_eq!(bound.0.to_string(), row["bound"]);
        let addressed = ReceiverBinding::for_any_generation(NodeId::new(id));
        assert_eq!(addressed.xor_into_label(Label(label as u32)).0.to_string(), row["addressed"]);
    }
}

#[test]
fn ids_and_labels_of_names_are_those_of_the_specification() {
    let rows = section("names");
    assert!(rows.len() >= 3, "{rows:?}");
    for row in rows {
        let name = row["name"];
        assert_eq!(format!("0x{}", NodeId::from_name(name)), row["id"], "{name}");
        let id = name_hash(&name.to_ascii_lowercase()) >> 8;
        assert_eq!(NodeId::from_name(name).number(), id, "{name}");
        let header = Header { label: Label::new(name), ..radio_header() };
        let bytes = PacketBuilder::<u16>::new(header).bytes();
        assert_eq!(hex(&bytes[2..HEADER_FIXED_LEN]), row["label_bytes"], "{name}");
        let label = if name.is_empty() { 0 } else { (name_hash(name) >> 24) as u32 | 1 };
        assert_eq!(bytes[2..HEADER_FIXED_LEN], label.to_le_bytes(), "{name}");
    }
}

#[test]
fn ranges_are_those_of_the_specification() {
    let rows = section("ranges");
    assert!(rows.len() >= 4, "{rows:?}");
    for row in rows {
        let range = SortKeyRange::new(row["range"].parse().expect("a number")).expect("a range");
        assert_eq!(range.depth().to_string(), row["depth"], "{range:?}");
        assert_eq!(format!("{:#018x}", range.first_key()), row["first"], "{range:?}");
        assert_eq!(format!("{:#018x}", range.last_key()), row["last"], "{range:?}");
    }
}

/// The digest of a node with these rows.
#[test]
fn row_hashes_are_those_of_the_specification() {
    let rows = section("row_hashes");
    assert!(rows.len() >= 4, "{rows:?}");
    for row in rows {
        let id = NodeId::new(row["id"].parse().expect("an id"));
        let [generation, number] =
            ["generation", "number"].map(|field| row[field].parse().expect("a number"));
        let incarnation =
            Incarnation::new(row["epoch"].parse().expect("an epoch"), generation, number);
        assert_eq!(format!("{:#018x}", row_hash(id, incarnation)), row["hash"], "{row:?}");
        let known = [alive(id, incarnation, 77, b"whatever").with_capabilities(1).with_level(7)];
        check_digests(&known, row_hash(id, incarnation));
    }
}

#[test]
fn a_digest_covers_live_members_at_the_incarnations_of_their_records() {
    let [three, four, five] = [3, 4, 5].map(NodeId::new);
    let known = [
        alive(three, at(6), 3, b""),
        state(three, at(9), Status::Suspect, &[five]),
        alive(four, at(1), 4, b""),
        state(four, at(1), Status::Left, &[]),
        state(five, at(0), Status::Dead, &[]),
    ];
    check_digests(&known, row_hash(three, at(6)));
}

/// Both halves of the fingerprint of a node that knows these members, itself and the requester.
fn check_digests(known: &[OwnedUpdate<u16>], sum: u64) {
    let (asking, asked) = (NodeId::from_name("asking"), NodeId::from_name("asked"));
    let mut asker = DigestRequester::new(asking, asked);
    let local = alive(asking, at(0), 1, b"");
    let updates: Vec<_> = [local].into_iter().chain(known.iter().cloned()).collect();
    asker.send_updates(updates);
    let own = asker.node.incarnation();
    let sum = sum.wrapping_add(row_hash(asking, at(0))).wrapping_add(row_hash(asked, own));
    for (number, fingerprint) in [(10, sum as u32), (11, (sum >> 32) as u32)] {
        let equal = Digest { members: 3, fingerprint };
        let other = Digest { members: 3, fingerprint: !fingerprint };
        assert_eq!(asker.ping(number, equal).digest_result, DigestComparison::Equal);
        let digest_result = asker.ping(number, other).digest_result;
        assert!(
            matches!(digest_result, DigestComparison::Differs { digest, .. } if digest == equal),
            "{digest_result:?}"
        );
    }
}

/// A node that requests the digest of another one.
struct DigestRequester {
    id: NodeId,
    target: NodeId,
    node: swim_protocol::Node<u16, Growable>,
}

impl DigestRequester {
    fn new(id: NodeId, target: NodeId) -> Self {
        let identity = Identity::new(target, 2);
        let storage = Growable::new(10, 16);
        let node = Node::new(identity, Config::lan(), storage, 1, Instant::ZERO).expect("a node");
        Self { id, target, node }
    }

    fn header(&self) -> Header {
        Header { sender: self.id, incarnation: at(0), ..radio_header() }
    }

    /// Sends the updates from the address in the first record.
    fn send_updates(&mut self, updates: Vec<OwnedUpdate<u16>>) {
        let mut bytes = PacketBuilder::new(self.header()).with_updates(updates).bytes();
        self.node.handle_datagram(1, &mut bytes, Instant::ZERO).expect("a packet it takes");
    }

    fn ping(&mut self, seq: u32, digest: Digest) -> Ack {
        let ping = Ping { seq, target: self.target, known_state: None, digest: Some(digest) };
        let responses =
            self.exchange(PacketBuilder::new(self.header()).with_message(Message::Ping(ping)));
        let mut acks = responses.iter().filter_map(|response| {
            match Packet::<u16>::parse(response).expect("a packet").message {
                Some(Message::Ack(ack)) => Some(ack),
                _ => None,
            }
        });
        acks.next().expect("an ack")
    }

    /// Sends this packet and returns all packets that the node sends in response.
    fn exchange(&mut self, builder: PacketBuilder<u16>) -> Vec<Vec<u8>> {
        let mut bytes = builder.bytes();
        self.node.handle_datagram(1, &mut bytes, Instant::ZERO).expect("a packet it takes");
        let mut buffer = vec![0; 2_000];
        let mut packets = Vec::new();
        while let Some(sent) = self.node.poll_transmit(Instant::ZERO, &mut buffer) {
            packets.push(buffer[..sent.len].to_vec());
        }
        packets
    }
}
