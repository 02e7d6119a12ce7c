//! A board is halted by a debugger or deep sleep, and finds that its clock has jumped when it
//! resumes.

use std::time::Duration;

use swim_embassy::swim_protocol::{Config, Event};

use crate::world::{Board, World, endpoint, now, secs};

#[test]
#[ignore = "slow"]
fn a_halted_board_suspects_no_member() {
    for (seed, pause) in [(1, 1), (2, 2), (3, 20), (4, 600)] {
        let mut world = World::new(seed);
        let boards = world.cluster(6, Config::lan());
        world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 6));
        world.run_for(Duration::from_millis(5_000 + seed * 77));
        let halted_at = now();
        world.halt(boards[2].number, secs(pause));
        world.run_for(secs(pause + 60));
        assert_eq!(accusations(&boards[2], halted_at), [], "after {pause} s");
        assert!(boards.iter().all(|board| board.live().len() == 6), "after {pause} s");
        // A one-second pause may go unnoticed.
        assert!(pause == 1 || boards[2].swim.stats().stalls == 1, "after {pause} s");
    }
}

#[test]
#[ignore = "slow"]
fn a_halted_board_is_told_that_it_was_declared_dead() {
    for seed in 0..5 {
        let mut world = World::new(seed);
        let boards = world.cluster(3, Config::lan());
        world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 3));
        world.run_for(secs(5));
        world.halt(boards[2].number, secs(30));
        world.run_for(secs(90));
        assert_eq!(boards[0].deaths(), [3], "seed {seed}");
        let reports = Vec::from_iter(boards.iter().map(|board| {
            let events = board.events().into_iter();
            events.filter(|(_, event)| matches!(event, Ok(Event::DeclaredDead { .. }))).count()
        }));
        assert_eq!(reports, [0, 0, 1], "seed {seed}");
    }
}

#[test]
fn no_member_is_suspected_when_all_clocks_jump() {
    let mut world = World::new(5);
    let boards = world.cluster(6, Config::lan());
    world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 6));
    let halted_at = now();
    boards.iter().for_each(|board| world.halt(board.number, secs(3_600)));
    world.run_for(secs(3_660));
    for board in &boards {
        assert_eq!(accusations(board, halted_at), []);
        assert_eq!(board.live().len(), 6);
    }
}

/// The pause is too short to count as a stall, but longer than the ping timeout.
#[test]
#[ignore = "slow"]
fn a_pending_ack_is_read_before_its_timeout_fires() {
    let mut world = World::new(6);
    let boards = world.cluster(6, Config::lan());
    world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 6));
    world.run_for(secs(20));
    let before = boards[2].swim.stats();
    for _ in 0..20 {
        let probes = boards[2].swim.stats().probes;
        while boards[2].swim.stats().probes == probes {
            world.run_for(Duration::from_micros(50));
        }
        world.halt(boards[2].number, Duration::from_millis(240));
        world.run_for(secs(2));
    }
    let after = boards[2].swim.stats();
    assert!(after.probes >= before.probes + 20);
    assert_eq!(after.probes_indirect, before.probes_indirect);
    assert_eq!(after.stalls, 0);
}

/// The board is halted right after sending an ARP request, for longer than the flush timeout.
#[test]
fn a_datagram_is_not_dropped_while_its_arp_reply_is_pending() {
    for seed in 0..20 {
        let mut world = World::new(seed);
        let boards = [1, 2].map(|number| world.board(number, Config::lan()));
        world.run_for(secs(1));
        boards[0].swim.add_seed(endpoint(2)).unwrap();
        world.run_for(Duration::from_micros(50));
        assert!(world.hub.datagrams.is_empty(), "seed {seed}: it need not ask");
        world.halt(boards[0].number, Duration::from_millis(100));
        world.run_for(Duration::from_millis(110));
        assert_eq!(boards[0].swim.socket_stats().sends_timed_out, 0, "seed {seed}");
        assert!(!world.hub.datagrams.is_empty(), "seed {seed}");
    }
}

/// Returns the events in which the board reported a member as suspect or dead after `since`.
fn accusations(board: &Board, since: Duration) -> Vec<Event<swim_embassy::Ipv4Endpoint>> {
    let told = board.events().into_iter().filter(|(at, _)| *at > since);
    told.map(|(_, event)| event.unwrap())
        .filter(|event| matches!(event, Event::MemberSuspected(_) | Event::MemberDead { .. }))
        .collect()
}
