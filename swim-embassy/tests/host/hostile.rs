//! Hostile network conditions: garbage, truncated frames, ICMP errors and link failures.

use std::time::Duration;

use embassy_net::udp::{PacketMetadata, UdpSocket};
use embassy_net::{IpEndpoint, Stack};
use embassy_time::Timer;
use swim_embassy::swim_protocol::{Config, Event, Identity, Status, Warning};
use swim_embassy::{Ipv4Endpoint, Resources};

use crate::world::{Board, World, endpoint, id, ip, secs};

const OUTSIDER: u8 = 99;

#[test]
#[ignore = "slow"]
fn garbage_datagrams_are_counted_and_harmless() {
    let mut world = World::new(1);
    let boards = world.cluster(4, Config::lan());
    let stack = world.stack(OUTSIDER);
    world.spawn(OUTSIDER, async move { send_garbage(stack).await });
    world.run_for(secs(60));
    assert_no_suspicions(&boards);
    for board in &boards {
        let counters = board.swim.socket_stats();
        // One in eight is longer than the buffer; the node rejects the others.
        assert!(counters.datagrams_truncated > 20, "{counters:?}");
        let stats = board.swim.stats();
        assert!(stats.rejected_malformed + stats.rejected_version > 500, "{stats:?}");
    }
}

/// Sends garbage of random length to four boards, forever.
async fn send_garbage(stack: Stack<'static>) {
    let mut random = fastrand::Rng::with_seed(5);
    let rx = Box::leak(Box::new(([PacketMetadata::EMPTY; 4], [0; 2_000])));
    let tx = Box::leak(Box::new(([PacketMetadata::EMPTY; 4], [0; 2_000])));
    let mut socket = UdpSocket::new(stack, &mut rx.0, &mut rx.1, &mut tx.0, &mut tx.1);
    socket.bind(1_234).unwrap();
    let mut bytes = [0; 1_472];
    loop {
        for number in 1..=4 {
            bytes.fill_with(|| random.u8(..));
            let len = if random.u64(..100) < 12 { 1_472 } else { random.usize(..1_400) };
            let to = IpEndpoint::new(ip(number).into(), endpoint(number).port());
            socket.send_to(&bytes[..len], to).await.unwrap();
            Timer::after_millis(20).await;
        }
    }
}

#[test]
fn truncated_frames_are_only_lost() {
    let mut world = World::new(2);
    world.hub.truncated_frames = 10;
    let boards = world.cluster(5, Config::lan());
    world.run_until(secs(30), || boards.iter().all(|board| board.live().len() == 5));
    world.run_for(secs(60));
    assert!(world.hub.frames_cut > 100, "{} were cut", world.hub.frames_cut);
    assert_no_suspicions(&boards);
}

#[test]
fn truncated_packets_are_only_rejected() {
    let mut world = World::new(2);
    world.hub.truncated_payloads = 10;
    let boards = world.cluster(5, Config::lan());
    world.run_until(secs(30), || boards.iter().all(|board| board.live().len() == 5));
    world.run_for(secs(60));
    for board in &boards {
        let stats = board.swim.stats();
        assert!(stats.rejected_malformed > 10, "{stats:?}");
    }
    assert_no_suspicions(&boards);
}

#[test]
fn icmp_errors_from_a_seed_are_harmless() {
    let mut world = World::new(3);
    let boards = world.cluster(3, Config::lan());
    // Nothing listens on that port, so the stack replies to every join with an ICMP error.
    world.stack(OUTSIDER);
    boards[2].swim.add_seed(endpoint(OUTSIDER)).unwrap();
    world.run_for(secs(60));
    assert!(world.hub.datagrams.iter().any(|sent| sent.from == 3 && sent.to == OUTSIDER));
    assert_no_suspicions(&boards);
    assert!(boards[2].swim.remove_seed(endpoint(OUTSIDER)).is_ok());
    assert!(boards[2].swim.remove_seed(endpoint(OUTSIDER)).is_err());
}

#[test]
fn nothing_is_sent_to_unroutable_addresses() {
    let mut world = World::new(4);
    let boards = world.cluster(3, Config::lan());
    world.run_for(secs(5));
    // Without the netmask, the subnet's broadcast address looks like any other address.
    boards[2].swim.set_address(endpoint(255)).unwrap();
    // There is no gateway.
    boards[1].swim.add_seed(Ipv4Endpoint::new([10, 0, 1, 1].into(), 7_946)).unwrap();
    world.run_for(secs(30));
    assert!(boards[0].swim.socket_stats().sends_unroutable > 0);
    assert!(boards[1].swim.socket_stats().sends_unroutable > 3);
    assert!(world.hub.datagrams.iter().all(|sent| sent.to != 0xff));
    assert_eq!(boards[0].status(2), Some(Status::Alive));
}

#[test]
fn a_link_that_is_down_is_waited_for() {
    let mut world = World::new(5);
    let boards = world.cluster(3, Config::lan());
    world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 3));
    world.hub.set_link(3, false);
    world.run_for(Duration::from_millis(50));
    let sent = boards[2].swim.stats().packets_sent;
    let counters = boards[2].swim.socket_stats();
    world.run_for(Duration::from_millis(2_500));
    assert_eq!(boards[2].swim.stats().packets_sent, sent);
    assert_eq!((boards[2].swim.socket_stats(), boards[2].swim.stats().stalls), (counters, 0));
    world.hub.set_link(3, true);
    world.run_until(secs(1), || boards[2].swim.stats().packets_sent > sent);
    world.run_for(secs(20));
    assert_no_suspicions(&boards);
}

#[test]
fn an_unplugged_board_reports_its_only_peer_as_dead_and_finds_it_again() {
    for config in [Config::lan(), Config::lan_fast()] {
        let mut world = World::new(5);
        let boards = world.cluster(2, config);
        world.run_for(secs(10));
        world.hub.set_link(2, false);
        world.run_for(secs(11));
        assert_eq!(boards[1].deaths(), [1]);
        world.run_for(secs(4));
        world.hub.set_link(2, true);
        world.run_until(secs(5), || boards.iter().all(|board| board.live().len() == 2));
    }
}

#[test]
fn an_unplugged_board_reports_that_its_seeds_are_silent() {
    let mut world = World::new(5);
    let board = world.board(1, Config::lan());
    world.run_for(secs(1));
    world.hub.set_link(1, false);
    for seed in 2..=5 {
        board.swim.add_seed(endpoint(seed)).unwrap();
    }
    world.run_for(secs(10));
    for seed in (2..=5).map(endpoint) {
        assert!(board.has_event(Event::Warning(Warning::SeedUnresponsive { seed })));
    }
}

/// Long enough for each member to declare all unreachable ones dead.
#[test]
#[ignore = "slow"]
fn a_link_may_stay_down_for_long() {
    for seed in 0..5 {
        let mut world = World::new(seed);
        let boards = world.cluster(5, Config::lan());
        world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 5));
        world.hub.set_link(3, false);
        world.run_for(secs(90));
        assert!(boards[0].deaths().contains(&3), "seed {seed}");
        world.hub.set_link(3, true);
        world.run_until(secs(60), || boards.iter().all(|board| board.live().len() == 5));
        assert_eq!(boards[2].swim.stats().stalls, 0, "seed {seed}");
    }
}

#[test]
fn a_table_smaller_than_the_cluster_is_enough() {
    let mut world = World::new(6);
    let boards = world.cluster(8, Config::lan());
    let (_, attachment) = world.attached_stack(9, Resources::<4, 0, 512>::new());
    let config = Config::lan().with_max_datagram_len(512);
    let identity = Identity::new(id(9), endpoint(9));
    let (small, runner) = attachment.create(identity, config, 1).unwrap();
    world.spawn(9, async move { runner.run().await });
    let mut events = small.events().unwrap();
    small.add_seed(endpoint(1)).unwrap();
    let mut full = 0;
    for _ in 0..60 {
        world.run_for(secs(1));
        while let Some(event) = events.try_next().unwrap() {
            full += usize::from(event == Event::Warning(Warning::TableFull));
        }
    }
    assert_eq!((small.members().count(), full), (4, 1));
    assert!(small.has_partial_view());
    assert!(boards.iter().all(|board| board.live().len() == 9));
    assert!(boards.iter().all(|board| board.swim.stats().died == 0));
}

/// Asserts that each member lists all others as alive and has never suspected any of them.
fn assert_no_suspicions(boards: &[Board]) {
    for board in boards {
        assert_eq!(board.live().len(), boards.len(), "board {}", board.number);
        assert_eq!(board.swim.stats().died, 0, "board {}", board.number);
    }
}
