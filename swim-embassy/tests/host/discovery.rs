//! Boards without configured seeds discover each other by broadcast.

use std::net::Ipv4Addr;

use embassy_net::udp::{PacketMetadata, UdpSocket};
use swim_embassy::Ipv4Endpoint;
use swim_embassy::swim_protocol::driver::Discovery;
use swim_embassy::swim_protocol::storage::Fixed;
use swim_embassy::swim_protocol::{Config, Identity, Instant, Label, Node};

use crate::world::{Board, PORT, World, endpoint, id, secs};

const SUBNET: Ipv4Endpoint = Ipv4Endpoint::new(Ipv4Addr::new(10, 0, 0, 255), PORT);
const LIMITED: Ipv4Endpoint = Ipv4Endpoint::new(Ipv4Addr::BROADCAST, PORT);
/// A host that is not a member.
const OUTSIDER: u8 = 99;

#[test]
#[ignore = "slow"]
fn boards_that_start_together_form_one_cluster() {
    for (seed, loss, address) in [(1, 0, SUBNET), (2, 0, LIMITED), (3, 10, SUBNET)] {
        let mut world = World::new(seed);
        world.hub.loss = loss;
        let boards = discovering(&mut world, 1..=12, address);
        world.run_until(secs(90), || boards.iter().all(|board| board.swim.live_count() == 12));
    }
}

#[test]
fn a_new_board_joins_within_a_second_and_few_members_reply() {
    let (mut world, boards) = settled();
    world.hub.datagrams.clear();
    let new = discovering(&mut world, 50..=50, SUBNET);
    world.run_until(secs(1), || new[0].swim.live_count() == boards.len() + 1);
    let offers = world.hub.datagrams.iter().filter(|it| it.to == 0xff && it.from != 50).count();
    assert!((1..=3).contains(&offers), "{offers} broadcasts");
}

#[test]
fn a_cluster_with_another_label_or_without_discovery_is_not_joined() {
    let mut world = World::new(5);
    let silent = world.cluster(2, Config::lan());
    let other = Config::lan().with_label(Label::new("other"));
    let foreign = world.board(3, other);
    foreign.swim.start_discovery().unwrap();
    let new = discovering(&mut world, 4..=4, SUBNET);
    world.run_for(secs(60));
    assert_eq!([&silent[0], &foreign, &new[0]].map(|board| board.swim.live_count()), [2, 1, 1]);
}

#[test]
fn a_board_that_stops_discovery_is_silent() {
    let mut world = World::new(6);
    let boards = discovering(&mut world, 1..=1, SUBNET);
    world.run_for(secs(10));
    assert!(!world.hub.datagrams.is_empty());
    boards[0].swim.stop_discovery();
    world.hub.datagrams.clear();
    let new = discovering(&mut world, 2..=2, SUBNET);
    world.run_for(secs(30));
    assert!(world.hub.datagrams.iter().all(|datagram| datagram.from == 2));
    assert_eq!(new[0].swim.live_count(), 1);
}

#[test]
fn an_offer_replaces_no_seed_of_the_application() {
    let mut world = World::new(7);
    let boards = world.cluster(5, Config::lan());
    let new = world.board(9, Config::lan());
    (1..=4).for_each(|seed| new.swim.add_seed(endpoint(seed)).unwrap());
    world.run_until(secs(10), || new.swim.live_count() == boards.len() + 1);
    let other = discovering(&mut world, 20..=20, SUBNET);
    new.swim.start_discovery().unwrap();
    world.run_until(secs(60), || other[0].swim.live_count() == 7);
    world.run_for(secs(30));
    assert!((1..=4).all(|seed| new.swim.remove_seed(endpoint(seed)).is_ok()));
}

/// The broadcast's source address represents the victim of a spoofing attack.
#[test]
fn no_response_is_sent_to_the_source_of_a_broadcast() {
    let now = Instant::ZERO;
    let identity = Identity::new(id(OUTSIDER), endpoint(OUTSIDER));
    let mut node = Node::new(identity, Config::lan(), Fixed::<4, 0>::new(), 1, now).unwrap();
    let (mut request, mut join) = (vec![0; 64], vec![0; 256]);
    let len = Discovery::new(&mut node, now).poll_transmit(&mut node, now, &mut request).unwrap();
    request.truncate(len);
    node.add_seed(SUBNET, now).unwrap();
    node.handle_timeout(now);
    let len = node.poll_transmit(now, &mut join).unwrap().len;
    join.truncate(len);

    let (mut world, boards) = settled();
    let stack = world.stack(OUTSIDER);
    world.spawn(OUTSIDER, async move {
        let (mut rx, mut tx) = ([PacketMetadata::EMPTY; 4], [PacketMetadata::EMPTY; 4]);
        let (mut rx_bytes, mut tx_bytes) = ([0; 1_500], [0; 1_500]);
        let mut socket = UdpSocket::new(stack, &mut rx, &mut rx_bytes, &mut tx, &mut tx_bytes);
        socket.bind(PORT).unwrap();
        for (packet, to) in [(&request, SUBNET), (&join, SUBNET), (&join, LIMITED)] {
            socket.send_to(packet, (to.ip(), PORT)).await.unwrap();
        }
        std::future::pending().await
    });
    world.run_for(secs(10));
    let datagrams = &world.hub.datagrams;
    assert_eq!(datagrams.iter().filter(|datagram| datagram.from == OUTSIDER).count(), 3);
    assert!(datagrams.iter().all(|datagram| datagram.to != OUTSIDER));
    assert!(boards.iter().all(|board| board.status(OUTSIDER).is_none()));
}

fn discovering(
    world: &mut World,
    numbers: impl Iterator<Item = u8>,
    seed: Ipv4Endpoint,
) -> Vec<Board> {
    world.broadcast = Some(seed);
    let boards: Vec<_> = numbers.map(|number| world.board(number, Config::lan())).collect();
    boards.iter().for_each(|board| board.swim.start_discovery().unwrap());
    boards
}

fn settled() -> (World, Vec<Board>) {
    let mut world = World::new(1);
    let boards = discovering(&mut world, 1..=12, SUBNET);
    world.run_until(secs(90), || boards.iter().all(|board| board.swim.live_count() == 12));
    world.run_for(secs(10));
    (world, boards)
}
