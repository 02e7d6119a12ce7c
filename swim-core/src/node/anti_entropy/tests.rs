//! Measures what it costs one node to fetch another node's table, with no other traffic.

use core::net::{Ipv4Addr, SocketAddrV4};
use core::ops::Range;

use core::time::Duration;

use crate::config::{Config, Label};
use crate::member::{Incarnation, NodeId};
use crate::merge::NodeInfo;
use crate::node::anti_entropy::sync_schedule::SyncPeer;
use crate::node::records::Spread;
use crate::node::tests::Small;
use crate::node::{Identity, Node};
use crate::rng::Rng;
use crate::storage::{Fixed, Growable, Storage};
use crate::time::Instant;
use crate::wire::{Header, Packet, PacketWriter, Receiver, Update};

type Server = Node<SocketAddrV4, Growable>;

const START: Instant = Instant::from_secs(1);

fn address(number: u32) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from(0x0a00_0000 + number), 7_946)
}

fn peer(number: u32) -> SyncPeer<SocketAddrV4> {
    SyncPeer { address: address(number), receiver: Receiver::Any, cookie: 0 }
}

fn server(number: u32, rng: &mut Rng, max_len: u16) -> Server {
    node(number, rng, max_len, Growable::new(20_000, 64))
}

fn node<S: Storage>(number: u32, rng: &mut Rng, max_len: u16, storage: S) -> Node<SocketAddrV4, S> {
    let config =
        Config { max_datagram_len: max_len, reconnect_interval: Duration::ZERO, ..Config::lan() }
            .with_tuning(|tuning| tuning.max_pages_per_second = u16::MAX);
    let identity = Identity::new(NodeId::from_random(rng.next_u64()), address(number));
    Node::new(identity, config, storage, rng.next_u64().into(), START).unwrap()
}

/// Adds members to the table of `node`. Returns the encoded size of their rows in bytes.
fn fill(node: &mut Node<SocketAddrV4, impl Storage>, numbers: Range<u32>, rng: &mut Rng) -> usize {
    let mut rows_len = 0;
    for number in numbers {
        let id = NodeId::from_random(rng.next_u64());
        let header = Header {
            label: Label::default(),
            sender: id,
            incarnation: Incarnation::new(0, 0, 0),
            period: 0,
        };
        let info =
            NodeInfo::new(Incarnation::new(0, rng.next_u32() as u16, 0), address(100 + number));
        let mut buffer = [0; 127];
        let mut writer = PacketWriter::new(&mut buffer, &header).unwrap();
        let before = writer.remaining();
        let update = Update::alive(id, info);
        assert!(writer.write_update(&update));
        rows_len += before - writer.remaining();
        node.merge_update(&update, Spread::LocalOnly);
        while node.poll_event().is_some() {}
    }
    node.core.table.clear_gossip_queue();
    rows_len
}

/// Exchanges packets between two nodes until both are idle. Returns the total bytes sent.
fn exchange_packets(
    here: &mut Node<SocketAddrV4, impl Storage>,
    there: &mut Node<SocketAddrV4, impl Storage>,
    from: Instant,
) -> usize {
    let mut bytes = 0;
    let mut now = from;
    loop {
        match deliver(here, there, now) + deliver(there, here, now) {
            0 => return bytes,
            sent => bytes += sent,
        }
        // Long enough to stay within the rate limits, but too short for any timer to fire.
        now = now.saturating_add(Duration::from_micros(200));
    }
}

/// Delivers all packets from `writer` to `reader`. Returns their total size in bytes.
fn deliver(
    writer: &mut Node<SocketAddrV4, impl Storage>,
    reader: &mut Node<SocketAddrV4, impl Storage>,
    now: Instant,
) -> usize {
    let mut buffer = [0; 1_400];
    let mut bytes = 0;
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

/// Returns the bytes needed to transfer a whole table, relative to the size of its encoded rows.
fn table_transfer_cost(max_len: u16) -> f64 {
    let mut rng = Rng::new(u64::from(max_len));
    let mut empty = server(1, &mut rng, max_len);
    let mut full = server(2, &mut rng, max_len);
    let rows_len = fill(&mut full, 0..10_000, &mut rng);
    let met = Update::alive(full.id(), NodeInfo::new(full.incarnation(), full.address()));
    empty.merge_update(&met, Spread::LocalOnly);
    empty.syncer().maybe_start_sync(peer(2), 10_001);
    let bytes = exchange_packets(&mut empty, &mut full, START);
    assert_eq!(empty.core.table.live_count(), 10_002, "they have met as well");
    println!("a table of 10,000 in {max_len}-byte datagrams: {bytes} bytes for {rows_len}");
    bytes as f64 / rows_len as f64
}

#[test]
fn a_whole_table_costs_a_fifth_more_than_its_rows() {
    let share = table_transfer_cost(1_400);
    assert!(share <= 1.2, "{share}");
}

/// Three or four rows fit after the page header, and each page needs its own request.
#[test]
fn a_whole_table_in_small_datagrams_costs_about_twice_its_rows() {
    let share = table_transfer_cost(127);
    assert!(share <= 2.2, "{share}");
}

/// An embedded node does not reconcile tables by ranges.
#[test]
fn an_embedded_node_pulls_a_whole_table_and_responds_to_a_reconciliation_with_members() {
    let mut rng = Rng::new(1);
    let mut embedded: Small = node(1, &mut rng, 127, Fixed::new());
    let mut server = server(2, &mut rng, 127);
    fill(&mut server, 0..20, &mut rng);
    embedded.syncer().reconcile_with(peer(2));
    exchange_packets(&mut embedded, &mut server, START);
    assert_eq!((embedded.live_count(), embedded.stats().pages_received > 5), (22, true));
    fill(&mut embedded, 20..21, &mut rng);
    embedded.add_seed(address(2), START).unwrap();
    let mut now = START;
    while server.live_count() < 23 {
        now = now.saturating_add(Duration::from_millis(200));
        assert!(
            now < START.saturating_add(Duration::from_secs(100)),
            "a response has random members"
        );
        server.sync.cancel_all();
        server.syncer().reconcile_with(peer(1));
        embedded.handle_timeout(now);
        server.handle_timeout(now);
        exchange_packets(&mut server, &mut embedded, now);
    }
}

/// IDs with consecutive sort keys are neighbors in every order that the table maintains.
#[test]
fn chosen_ids_do_not_fill_the_table() {
    let mut node = server(1, &mut Rng::new(1), 1_400);
    let neighbors = (0..18).map(|place| id_of_sort_key(0xfeed_0000_0000_0000 + place));
    let neighbors: Vec<_> = neighbors.collect();
    for (number, id) in (0..).zip(&neighbors) {
        let info = NodeInfo::new(Incarnation::new(0, 0, 0), address(100 + number));
        node.merge_update(&Update::alive(*id, info), Spread::LocalOnly);
    }
    assert_eq!((node.live_count(), node.has_partial_view()), (19, false));
    assert!(neighbors.iter().all(|known| node.member(*known).is_some()));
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
