//! Conditions that users of embassy-net and smoltcp have reported from real networks.

use std::cell::RefCell;
use std::future::pending;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;

use embassy_futures::select::select;
use embassy_net::udp::{PacketMetadata, UdpMetadata, UdpSocket};
use embassy_net::{ConfigV4, Ipv4Cidr, Stack, StaticConfigV4};
use embassy_time::Timer;
use swim_embassy::swim_protocol::encryption::{EncryptionMode, Key, KeyRing, NonceParams};
use swim_embassy::swim_protocol::storage::Fixed;
use swim_embassy::swim_protocol::{Config, Event, Identity, Instant, Node, Status};
use swim_embassy::{Ipv4Endpoint, Resources, Swim};

use crate::world::{Attachment, Board, Handle, PORT, SOCKETS, World, endpoint, id, ip, now, secs};

/// The board under test.
const NEW: u8 = 99;

#[test]
#[ignore = "slow"]
fn a_new_lease_is_advertised() {
    for gap in [0, 1, 30] {
        let (mut world, boards) = settled(1, 4);
        let (stack, swim) = start_new_member(&mut world);
        world.run_for(secs(20));
        for number in [77, 78, NEW] {
            stack.set_config_v4(ConfigV4::None);
            world.run_for(secs(gap));
            stack.set_config_v4(World::address(number));
            world.run_until(secs(15), || is_alive_at(&boards, number) && swim.live_count() == 5);
            let before = deaths(&boards);
            world.run_for(secs(60));
            assert_eq!(deaths(&boards), before, "a gap of {gap} s");
        }
        assert!(gap > 1 || deaths(&boards) == 0, "a gap of {gap} s");
    }
}

#[test]
fn a_new_lease_may_also_be_advertised_by_set_address() {
    let (mut world, boards) = settled(1, 4);
    let (stack, swim) = start_new_member(&mut world);
    world.run_for(secs(20));
    stack.set_config_v4(World::address(77));
    swim.set_address(endpoint(77)).unwrap();
    world.run_until(secs(2), || is_alive_at(&boards, 77));
    stack.set_config_v4(World::address(78));
    world.run_until(secs(3), || is_alive_at(&boards, 78));
    assert_eq!(deaths(&boards), 0);
}

#[test]
fn a_member_that_starts_before_its_first_lease_advertises_it() {
    let (mut world, boards) = settled(1, 4);
    let (stack, attachment) = world.attached_stack(NEW, Resources::<32, 16>::new());
    stack.set_config_v4(ConfigV4::None);
    start(&mut world, NEW, (stack, attachment), 1_232, 1);
    world.run_for(secs(5));
    stack.set_config_v4(World::address(77));
    world.run_until(secs(3), || is_alive_at(&boards, 77));
}

#[test]
fn a_seed_without_members_is_found_at_its_new_address() {
    let mut world = World::new(1);
    let attached = world.attached_stack(1, Resources::<32, 16>::new());
    let stack = attached.0;
    let seed = start(&mut world, 1, attached, 1_232, 1);
    world.run_for(secs(600));
    stack.set_config_v4(World::address(77));
    world.board(2, Config::lan()).swim.add_seed(endpoint(77)).unwrap();
    world.run_until(secs(1), || seed.live_count() == 2);
    assert_eq!(seed.local().address, Some(endpoint(77)));
}

#[test]
fn an_address_that_is_not_that_of_the_stack_is_kept() {
    for first in [World::address(NEW), ConfigV4::None] {
        let mut world = World::new(1);
        let (stack, attachment) = world.attached_stack(NEW, Resources::<32, 16>::new());
        stack.set_config_v4(first);
        let swim = start(&mut world, NEW, (stack, attachment), 1_232, 1);
        let external = Ipv4Addr::new(192, 0, 2, 1);
        swim.set_address(Ipv4Endpoint::new(external, PORT)).unwrap();
        stack.set_config_v4(World::address(77));
        world.run_for(secs(10));
        assert_eq!(swim.local().address, Some(Ipv4Endpoint::new(external, PORT)));
    }
}

/// With DHCP, embassy-net drops the address while the link is down.
#[test]
#[ignore = "slow"]
fn a_board_returns_after_its_link() {
    for outage in [2, 30, 900] {
        let (mut world, boards) = settled(2, 4);
        let (stack, swim) = start_new_member(&mut world);
        world.run_for(secs(20));
        world.hub.set_link(NEW, false);
        stack.set_config_v4(ConfigV4::None);
        world.run_for(secs(outage));
        world.hub.set_link(NEW, true);
        stack.set_config_v4(World::address(NEW));
        world.run_until(secs(15), || is_alive_at(&boards, NEW) && swim.live_count() == 5);
        world.run_for(secs(30));
        for (board, other) in boards.iter().flat_map(|board| (1..=4).map(move |it| (board, it))) {
            assert!(!board.deaths().contains(&other), "after {outage} s");
        }
    }
}

/// The application sends to a host that is powered off, such as its syslog server or broker.
#[test]
#[ignore = "slow"]
fn a_stuck_socket_of_the_application_does_not_keep_a_board_out() {
    for seed in 0..5 {
        let (mut world, boards) = settled(seed, 4);
        let (stack, attachment) = world.attached_stack(NEW, Resources::<32, 16>::new());
        let log = socket(stack, 514);
        world.spawn(NEW, async move {
            log.send_to(b"started", (ip(200), 514)).await.unwrap();
            pending().await
        });
        world.run_for(Duration::from_millis(seed * 200));
        let swim = start(&mut world, NEW, (stack, attachment), 1_232, 1);
        world.run_until(secs(2), || is_alive_at(&boards, NEW) && swim.live_count() == 5);
        world.run_for(secs(130));
        assert!(!boards[0].has_event(Event::MemberSuspected(id(NEW))), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn dead_members_do_not_delay_the_application() {
    let (mut world, boards) = settled(3, 7);
    let (stack, _) = start_new_member(&mut world);
    world.run_for(secs(20));
    boards[1..].iter().for_each(|board| world.kill(board));
    let (mut log, delays) = (socket(stack, 514), Rc::new(RefCell::new(Vec::new())));
    (100..120).for_each(|number| _ = world.stack(number));
    let noted = Rc::clone(&delays);
    world.spawn(NEW, async move {
        for number in 100..120 {
            Timer::after_secs(7).await;
            let start = now();
            log.send_to(b"hello", (ip(number), 514)).await.unwrap();
            log.flush().await;
            noted.borrow_mut().push(now() - start);
        }
    });
    world.run_until(secs(150), || delays.borrow().len() == 20);
    assert!(delays.take().into_iter().all(|delay| delay < Duration::from_millis(10)));
}

/// smoltcp keeps only 8 hardware addresses by default.
#[test]
#[ignore = "slow"]
fn the_default_neighbor_cache_causes_no_suspicions() {
    let (mut world, boards) = settled(4, 24);
    world.run_for(secs(100));
    for board in &boards {
        assert_eq!((board.live().len(), board.swim.stats().suspicions_raised), (24, 0));
    }
    assert_eq!(deaths(&boards), 0);
}

#[test]
fn a_member_needs_no_free_socket() {
    let (mut world, boards) = settled(5, 2);
    let (stack, attachment) = world.attached_stack(NEW, Resources::<32, 16>::new());
    let _all = Vec::from_iter((1..=SOCKETS as u16).map(|port| socket(stack, port)));
    start(&mut world, NEW, (stack, attachment), 1_232, 1);
    world.run_until(secs(2), || is_alive_at(&boards, NEW));
}

#[test]
fn the_port_belongs_to_the_stack_again_when_the_runner_is_dropped() {
    let mut world = World::new(5);
    let (stack, attachment) = world.attached_stack(NEW, Resources::<8, 0>::new());
    let identity = Identity::new(id(NEW), endpoint(NEW));
    let (swim, runner) = attachment.create(identity, Config::lan(), 1).unwrap();
    world.spawn(NEW, async move { _ = select(runner.run(), Timer::after_secs(5)).await });
    let application = socket(stack, PORT);
    world.board(1, Config::lan()).swim.add_seed(endpoint(NEW)).unwrap();
    world.run_for(secs(4));
    assert_eq!((swim.live_count(), application.may_recv()), (2, false));
    world.run_for(secs(4));
    assert!(application.may_recv());
}

/// The new board has the IP address of the old one, and does not join by itself.
#[test]
fn a_replaced_board_is_found_at_its_new_hardware_address() {
    let (mut world, boards) = settled(5, 4);
    world.kill(&boards[0]);
    let (stack, attachment) = world.attached_stack(NEW, Resources::<32, 16>::new());
    stack.set_config_v4(World::address(1));
    let swim = start(&mut world, 1, (stack, attachment), 1_232, 1);
    world.run_until(secs(90), || swim.live_count() == 4);
}

#[test]
fn datagrams_for_another_subnet_go_to_the_gateway() {
    let mut world = World::new(5);
    world.stack(50);
    let (stack, swim) = start_new_member(&mut world);
    let (address, gateway) = (Ipv4Cidr::new(ip(NEW), 24), Some(ip(50)));
    let dns_servers = Default::default();
    stack.set_config_v4(ConfigV4::Static(StaticConfigV4 { address, gateway, dns_servers }));
    swim.add_seed(Ipv4Endpoint::new(Ipv4Addr::new(192, 0, 2, 1), PORT)).unwrap();
    world.run_for(secs(3));
    assert!(!world.hub.datagrams.is_empty());
    assert!(world.hub.datagrams.iter().all(|sent| sent.to == 50));
}

/// The board uses small buffers to save RAM, as documented; the others keep their settings.
#[test]
#[ignore = "slow"]
fn short_buffers_work_among_members_with_long_ones() {
    fn run<const DATAGRAM: usize>() {
        let mut world = World::new(6);
        let board = |number| world.board_with_metadata(number, Config::lan(), &[number; 16]);
        let boards = Vec::from_iter((1..=7).map(board));
        boards[1..].iter().for_each(|board| board.swim.add_seed(endpoint(1)).unwrap());
        world.run_for(secs(30));
        let attached = world.attached_stack(NEW, Resources::<32, 16, DATAGRAM>::new());
        let swim = start(&mut world, NEW, attached, DATAGRAM as u16, 99);
        world.run_until(secs(60), || is_alive_at(&boards, NEW) && swim.live_count() == 8);
        for round in 0..60 {
            boards.iter().for_each(|board| board.swim.set_metadata(&[round; 16]).unwrap());
            world.run_for(secs(1));
        }
        let suspicion = Event::MemberSuspected(id(NEW));
        assert!(!boards.iter().any(|board| board.has_event(suspicion)), "{DATAGRAM} bytes");
        assert_eq!(deaths(&boards), 0, "{DATAGRAM} bytes");
    }
    run::<127>();
    run::<256>();
    run::<548>();
}

/// The cluster has keys, whose replay protection depends on the time.
#[test]
#[ignore = "slow"]
fn a_board_without_a_clock_returns_after_each_restart() {
    let mut world = World::new(8);
    let set_keys = |swim: Handle, salt, seconds| {
        let keys = KeyRing::new(Key::new([1; 32]));
        swim.set_keys(keys, EncryptionMode::Require, NonceParams { salt, seconds }).unwrap();
    };
    let boards = world.cluster(4, Config::lan());
    boards.iter().for_each(|board| set_keys(board.swim, board.number.into(), 1_800_000_000));
    world.run_for(secs(300));
    for run in 0..8 {
        let attached = world.attached_stack(NEW, Resources::<32, 16>::new());
        let swim = start(&mut world, NEW, attached, 1_232, run.into());
        set_keys(swim, 100 + run, 0);
        let generation = |board: &Board| board.swim.member(id(NEW)).map(|it| it.generation);
        let is_known = || boards.iter().all(|it| generation(it) == Some(swim.local().generation));
        world.run_until(secs(3), || is_alive_at(&boards, NEW) && is_known());
        world.run_for(secs(run));
        world.power_off(NEW);
    }
}

/// Each reply to such a request needs the MAC address of a host that does not exist.
#[test]
#[ignore = "slow"]
fn requests_from_unused_addresses_do_not_silence_a_board() {
    let (mut world, boards) = settled(9, 4);
    let stack = world.stack(NEW);
    let forger = socket(stack, PORT);
    let identity = Identity::new(id(NEW), endpoint(NEW));
    let mut node =
        Node::new(identity, Config::lan(), Fixed::<4, 0>::new(), 1, Instant::ZERO).unwrap();
    node.add_seed(endpoint(1), Instant::ZERO).unwrap();
    node.handle_timeout(Instant::ZERO);
    let mut join = vec![0; 1_400];
    let len = node.poll_transmit(Instant::ZERO, &mut join).unwrap().len;
    world.spawn(NEW, async move {
        for number in (100..250).cycle() {
            let mut to = UdpMetadata::from((ip(1), PORT));
            to.local_address = Some(ip(number).into());
            forger.send_to(&join[..len], to).await.unwrap();
            Timer::after_millis(10).await;
        }
    });
    world.run_for(secs(60));
    let counters = boards[0].swim.socket_stats();
    assert!(counters.sends_timed_out <= 250, "{counters:?}");
    assert!(!boards.iter().any(|board| board.has_event(Event::MemberSuspected(id(1)))));
}

#[test]
fn a_burst_does_not_stop_the_timers() {
    for len in [150, 180, 186, 1_400] {
        let mut world = World::new(10);
        let (_, swim) = start_new_member(&mut world);
        let other = socket(world.stack(1), PORT);
        world.spawn(1, async move {
            Timer::after_secs(5).await;
            for _ in 0..30 {
                other.send_to(&vec![0; len], (ip(NEW), PORT)).await.unwrap();
            }
            pending().await
        });
        world.run_for(secs(10));
        let joins = swim.stats().joins_sent;
        world.run_until(secs(30), || swim.stats().joins_sent > joins);
    }
}

#[test]
fn datagrams_beyond_the_receive_buffer_are_counted() {
    let mut world = World::new(10);
    let board = world.board(NEW, Config::lan());
    let other = socket(world.stack(1), PORT);
    world.spawn(1, async move {
        other.send_to(b"", (ip(NEW), PORT)).await.unwrap();
        Timer::after_secs(2).await;
        for _ in 0..3 {
            other.send_to(&[0; 1_400], (ip(NEW), PORT)).await.unwrap();
        }
        pending().await
    });
    world.run_for(secs(1));
    world.halt(board.number, secs(2));
    world.run_for(secs(3));
    assert_eq!(board.swim.socket_stats().datagrams_overflowed, 1);
}

fn settled(seed: u64, count: u8) -> (World, Vec<Board>) {
    let mut world = World::new(seed);
    let boards = world.cluster(count, Config::lan());
    world.run_for(secs(30));
    (world, boards)
}

fn start_new_member(world: &mut World) -> (Stack<'static>, Handle) {
    let attached = world.attached_stack(NEW, Resources::<32, 16>::new());
    (attached.0, start(world, NEW, attached, 1_232, 99))
}

/// Starts a member that joins board 1.
fn start<const DATAGRAM: usize>(
    world: &mut World,
    number: u8,
    (_, attachment): (Stack<'static>, Attachment<32, 16, DATAGRAM>),
    max_datagram_len: u16,
    secret: u128,
) -> Swim<'static, 32, 16> {
    let config = Config::lan().with_max_datagram_len(max_datagram_len);
    let identity = Identity::new(id(number), endpoint(number));
    let (swim, runner) = attachment.create(identity, config, secret).unwrap();
    world.spawn(number, async move { runner.run().await });
    if number != 1 {
        swim.add_seed(endpoint(1)).unwrap();
    }
    swim
}

/// A socket of the application.
fn socket(stack: Stack<'static>, port: u16) -> UdpSocket<'static> {
    let rx = Box::leak(Box::new(([PacketMetadata::EMPTY; 4], [0; 1_500])));
    let tx = Box::leak(Box::new(([PacketMetadata::EMPTY; 32], [0; 8_000])));
    let mut socket = UdpSocket::new(stack, &mut rx.0, &mut rx.1, &mut tx.0, &mut tx.1);
    socket.bind(port).unwrap();
    socket
}

/// Whether all `boards` list the board under test as alive, at the address with this number.
fn is_alive_at(boards: &[Board], number: u8) -> bool {
    let mut records = boards.iter().map(|board| board.swim.member(id(NEW)));
    records.all(|record| {
        record.is_some_and(|it| it.status == Status::Alive && it.address == Some(endpoint(number)))
    })
}

fn deaths(boards: &[Board]) -> usize {
    let events = boards.iter().flat_map(Board::events);
    events.filter(|(_, event)| matches!(event, Ok(Event::MemberDead { .. }))).count()
}
