//! Two nodes and nothing else: what it takes until one has the table of the other.

use core::net::{Ipv4Addr, SocketAddrV4};
use core::ops::Range;

use core::time::Duration;

use crate::config::{Config, Label};
use crate::member::{Incarnation, NodeId};
use crate::merge::NodeInfo;
use crate::node::tests::Small;
use crate::node::{Identity, Node};
use crate::rng::Rng;
use crate::storage::{Fixed, Growable, Storage};
use crate::sync::session::SyncPeer;
use crate::time::Instant;
use crate::wire::{Binding, Header, Packet, PacketWriter, Update};

type Server = Node<SocketAddrV4, Growable>;

const START: Instant = Instant::from_secs(1);

fn address(number: u32) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from(0x0a00_0000 + number), 7_946)
}

fn peer(number: u32) -> SyncPeer<SocketAddrV4> {
    SyncPeer { address: address(number), receiver: Binding::NONE, cookie: 0 }
}

fn server(number: u32, rng: &mut Rng, len_max: u16) -> Server {
    node(number, rng, len_max, Growable::new(20_000, 64))
}

fn node<S: Storage>(number: u32, rng: &mut Rng, len_max: u16, storage: S) -> Node<SocketAddrV4, S> {
    let config =
        Config { datagram_len_max: len_max, reconnect_interval: Duration::ZERO, ..Config::lan() }
            .tuned(|tuning| tuning.pages_per_second_max = u16::MAX);
    let identity = Identity::new(NodeId::from_random(rng.next_u64()), address(number));
    Node::new(identity, config, storage, rng.next_u64().into(), START).unwrap()
}

/// Makes `node` know some members. Returns the bytes of their rows on the wire.
fn fill(node: &mut Node<SocketAddrV4, impl Storage>, numbers: Range<u32>, rng: &mut Rng) -> usize {
    let mut rows_len = 0;
    for number in numbers {
        let id = NodeId::from_random(rng.next_u64());
        let header = Header {
            label: Label::default(),
            sender: id,
            incarnation: Incarnation::new(0),
            period: 0,
        };
        let info = NodeInfo::new(Incarnation::new(0), rng.next_u32() as u16, address(100 + number));
        let mut buffer = [0; 127];
        let mut writer = PacketWriter::new(&mut buffer, &header).unwrap();
        let before = writer.room_len();
        let update = Update::alive(id, info);
        assert!(writer.update(&update));
        rows_len += before - writer.room_len();
        node.apply(&update, address(1), false);
        while node.poll_event().is_some() {}
    }
    node.table.drop_gossip();
    rows_len
}

/// Passes packets to and fro until there are none. Returns how many bytes they had.
fn converse(
    here: &mut Node<SocketAddrV4, impl Storage>,
    there: &mut Node<SocketAddrV4, impl Storage>,
    from: Instant,
) -> usize {
    let (mut bytes, mut now) = (0, from);
    loop {
        match deliver(here, there, now) + deliver(there, here, now) {
            0 => return bytes,
            sent => bytes += sent,
        }
        // So that no rate limit is exceeded; too short for any timer.
        now = now.after(Duration::from_micros(200));
    }
}

/// Passes all packets of `writer` to `reader`. Returns how many bytes they had.
fn deliver(
    writer: &mut Node<SocketAddrV4, impl Storage>,
    reader: &mut Node<SocketAddrV4, impl Storage>,
    now: Instant,
) -> usize {
    let (mut buffer, mut bytes) = ([0; 1_400], 0);
    while let Some(transmit) = writer.poll_transmit(now, &mut buffer) {
        let packet = &mut buffer[..transmit.len];
        if transmit.to == reader.address() {
            assert!(Packet::<SocketAddrV4>::parse(packet).is_ok());
            bytes += packet.len();
            reader.handle_datagram(writer.address(), packet, now).unwrap();
            while reader.poll_event().is_some() {}
        }
    }
    bytes
}

/// Bytes it takes to hand over a whole table, as a share of its encoded rows.
fn whole_table(len_max: u16) -> f64 {
    let mut rng = Rng::new(u64::from(len_max));
    let (mut empty, mut full) = (server(1, &mut rng, len_max), server(2, &mut rng, len_max));
    let rows_len = fill(&mut full, 0..10_000, &mut rng);
    let met = Update::alive(full.id(), NodeInfo::new(full.incarnation(), 0, full.address()));
    empty.apply(&met, full.address(), false);
    empty.sync_with(peer(2), 10_001);
    let bytes = converse(&mut empty, &mut full, START);
    assert_eq!(empty.table.live_count(), 10_002, "they have met as well");
    println!("a table of 10 000 in {len_max}-byte datagrams: {bytes} bytes for {rows_len}");
    bytes as f64 / rows_len as f64
}

#[test]
fn a_whole_table_costs_a_fifth_more_than_its_rows() {
    let share = whole_table(1_400);
    assert!(share <= 1.2, "{share}");
}

/// Four rows fit beside the head of a page, and each page is asked for.
#[test]
fn a_whole_table_in_small_datagrams_costs_twice_its_rows() {
    let share = whole_table(127);
    assert!(share <= 2.0, "{share}");
}

/// A board does not compare tables by ranges.
#[test]
fn a_board_reads_a_whole_table_and_answers_a_reconciliation_with_members() {
    let mut rng = Rng::new(1);
    let mut board: Small = node(1, &mut rng, 127, Fixed::new());
    let mut server = server(2, &mut rng, 127);
    fill(&mut server, 0..20, &mut rng);
    board.reconcile_with(peer(2));
    converse(&mut board, &mut server, START);
    assert_eq!((board.live_count(), board.stats().pages_received > 5), (22, true));
    fill(&mut board, 20..21, &mut rng);
    board.join(address(2), START).unwrap();
    let mut now = START;
    while server.live_count() < 23 {
        now = now.after(Duration::from_millis(200));
        assert!(now < START.after(Duration::from_secs(100)), "an answer has random members");
        server.sync.sessions.clear();
        server.reconcile_with(peer(1));
        board.handle_timeout(now);
        server.handle_timeout(now);
        converse(&mut server, &mut board, now);
    }
}

/// Consecutive sort keys: neighbours in every order that the table keeps.
#[test]
fn chosen_ids_do_not_fill_the_table() {
    let mut node = server(1, &mut Rng::new(1), 1_400);
    let neighbours = (0..18).map(|place| id_of_sort_key(0xfeed_0000_0000_0000 + place));
    let neighbours: Vec<_> = neighbours.collect();
    for (number, id) in (0..).zip(&neighbours) {
        let info = NodeInfo::new(Incarnation::new(0), 0, address(100 + number));
        node.apply(&Update::alive(*id, info), address(2), false);
    }
    assert_eq!((node.live_count(), node.is_leaf()), (19, false));
    assert!(neighbours.iter().all(|known| node.member(*known).is_some()));
}

/// The inverse of `NodeId::sort_key`.
fn id_of_sort_key(sort_key: u64) -> NodeId {
    let mut z = sort_key ^ sort_key >> 31 ^ sort_key >> 62;
    z = z.wrapping_mul(0x3196_42b2_d24d_8ec3);
    z = (z ^ z >> 27 ^ z >> 54).wrapping_mul(0x96de_1b17_3f11_9089);
    let id = NodeId::new((z ^ z >> 30 ^ z >> 60).wrapping_sub(0x9e37_79b9_7f4a_7c15));
    assert_eq!(id.sort_key(), sort_key);
    id
}
