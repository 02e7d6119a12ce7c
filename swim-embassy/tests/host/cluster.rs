//! Basic cluster behavior: joining, metadata, leaving and invalid settings.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use swim_embassy::swim_protocol::error::{InvalidAddress, TagsError};
use swim_embassy::swim_protocol::{self, Config, Event, Identity, Lifecycle, Status, TagsBuf};
use swim_embassy::{InitError, Ipv4Endpoint, Resources, SeedError};

use crate::world::{Board, World, endpoint, id, ip, now, secs};

#[test]
fn boards_find_each_other_through_one_seed() {
    let mut world = World::new(1);
    let boards = world.cluster(6, Config::lan());
    world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 6));
    for board in &boards {
        assert_eq!(board.live(), [1, 2, 3, 4, 5, 6]);
    }
    let others = boards[0].swim.healthy_members(|member| member.id != id(1));
    assert_eq!(others.count(), 5);
    assert!(boards[3].has_event(Event::JoinAccepted { seed: endpoint(1), by: id(1) }));
    assert!(boards[0].has_event(Event::MemberJoined(id(4))));
}

#[test]
fn a_board_can_wait_for_the_complete_list() {
    let mut world = World::new(1);
    let boards = world.cluster(6, Config::lan());
    world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 6));
    let swim = world.board(7, Config::lan()).swim;
    swim.add_seed(endpoint(1)).unwrap();
    let listed = Rc::new(Cell::new(0));
    let result = Rc::clone(&listed);
    world.spawn(7, async move {
        swim.wait_synchronized().await.unwrap();
        result.set(swim.live_count());
    });
    world.run_for(secs(1));
    assert_eq!(listed.get(), 7);
}

#[test]
fn a_board_whose_seed_is_down_starts_alone_after_its_timeout() {
    let mut world = World::new(1);
    let swim = world.board(2, Config::lan()).swim;
    swim.add_seed(endpoint(1)).unwrap();
    swim.start_alone_after(core::time::Duration::from_secs(5));
    let outcome = Rc::new(Cell::new(None));
    let result = Rc::clone(&outcome);
    world.spawn(2, async move { result.set(Some(swim.wait_synchronized().await)) });
    world.run_for(secs(4));
    assert_eq!(outcome.get(), None);
    world.run_for(secs(2));
    assert_eq!(outcome.get(), Some(Ok(())));
}

#[test]
fn a_board_whose_link_is_down_reports_all_deaths_after_the_isolation_timeout() {
    let mut world = World::new(1);
    let boards = world.cluster(4, Config::lan());
    world.run_for(secs(10));
    world.hub.set_link(1, false);
    world.run_for(secs(35));
    assert_eq!(boards[0].live(), [1, 2, 3, 4]);
    world.run_for(secs(15));
    assert!(boards[0].swim.is_isolated() && boards[0].live() == [1]);
}

#[test]
fn a_link_outage_is_not_taken_for_a_stall_with_fast_settings() {
    for preset in [Config::lan(), Config::lan_fast(), Config::wan(), Config::radio()] {
        let config = preset
            .with_probe_interval(Duration::from_millis(200))
            .with_pause_tolerance(Duration::from_millis(500));
        let mut world = World::new(1);
        let swim = world.cluster(3, config)[0].swim;
        world.run_for(secs(3));
        world.hub.set_link(1, false);
        world.run_until(secs(10), || swim.is_isolated());
        assert_eq!(swim.stats().stalls, 0);
    }
}

#[test]
#[ignore = "slow"]
fn a_board_whose_link_is_down_reports_no_death_until_it_has_contact_again() {
    let mut world = World::new(1);
    let config = Config::lan().with_isolation_timeout(Duration::MAX);
    let boards = world.cluster(4, config);
    world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 4));
    world.hub.set_link(1, false);
    world.kill(&boards[3]);
    world.run_for(secs(1_200));
    assert!(boards[0].swim.is_isolated(), "{:?}", boards[0].events());
    assert!(boards[0].has_event(Event::Isolated));
    assert_eq!(boards[0].swim.healthy_members(|_| true).count(), 4);
    assert_eq!((boards[0].deaths(), boards[0].live()), (vec![], vec![1, 2, 3, 4]));

    world.hub.set_link(1, true);
    // The others may send nothing to a lost member for 200 s.
    world.run_for(secs(260));
    assert!(!boards[0].swim.is_isolated() && boards[0].has_event(Event::IsolationEnded));
    assert_eq!((boards[0].deaths(), boards[0].live()), (vec![4], vec![1, 2, 3]));
}

#[test]
#[ignore = "slow"]
fn twenty_percent_frame_loss_causes_no_deaths() {
    for seed in 0..5 {
        let mut world = World::new(seed);
        world.hub.loss = 20;
        let boards = world.cluster(6, Config::lan());
        world.run_until(secs(60), || boards.iter().all(|board| board.live().len() == 6));
        world.run_for(secs(120));
        for board in &boards {
            assert_eq!(board.live(), [1, 2, 3, 4, 5, 6], "seed {seed}");
            assert_eq!(board.swim.stats().died, 0, "seed {seed}");
        }
    }
}

#[test]
fn metadata_and_its_changes_are_seen_by_all() {
    let mut world = World::new(2);
    let boards = world.cluster(4, Config::lan());
    let first = world.board_with_metadata(5, Config::lan(), b"v1");
    first.swim.add_seed(endpoint(2)).unwrap();
    let shows = |metadata: &[u8]| {
        boards
            .iter()
            .all(|board| board.swim.member(id(5)).is_some_and(|member| member.metadata == metadata))
    };
    world.run_until(secs(10), || shows(b"v1"));
    first.swim.set_metadata(b"v2 longer").unwrap();
    assert_eq!(first.swim.local().metadata, b"v2 longer");
    world.run_until(secs(5), || shows(b"v2 longer"));
    world.run_for(secs(1));
    assert!(boards.iter().all(|board| board.has_event(Event::MemberUpdated(id(5)))));
    let too_long = first.swim.set_metadata(&[0; 17]).unwrap_err();
    assert_eq!((too_long.len, too_long.max_len), (17, 16));
}

#[test]
fn boards_have_names_and_tags() {
    let mut world = World::new(2);
    let boards = world.cluster(4, Config::lan());
    let name = TagsBuf::<16>::new("pump-1").unwrap();
    let pump = world.board_with_metadata(5, Config::lan(), name.as_bytes());
    pump.swim.add_seed(endpoint(2)).unwrap();
    pump.swim.set_tag("on", "1").unwrap();
    world.run_until(secs(10), || {
        let shown = |board: &Board| {
            let pump = board.swim.member(id(5));
            let Some(pump) = pump else { return false };
            // Its ID is not the hash of its name.
            assert_eq!(pump.name(), None);
            pump.display_name().to_string() == "pump-1@5" && pump.tag("on") == Some("1")
        };
        boards.iter().all(shown)
    });
    let too_long = TagsError::TooLong { len: 18, max_len: 16 };
    assert_eq!(pump.swim.set_tag("on", "slowly"), Err(too_long));

    pump.swim.remove_tag("on").unwrap();
    world.run_until(secs(10), || boards[0].swim.member(id(5)).unwrap().tag("on").is_none());
}

#[test]
fn a_member_that_leaves_is_listed_as_left_and_can_rejoin() {
    let mut world = World::new(3);
    let boards = world.cluster(5, Config::lan());
    world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 5));
    let (swim, left_at) = (boards[4].swim, Rc::new(Cell::new(None)));
    let noted = Rc::clone(&left_at);
    world.spawn(5, async move {
        swim.leave().await.unwrap();
        noted.set(Some(now()));
    });
    let others = &boards[..4];
    world.run_until(secs(10), || {
        left_at.get().is_some() && others.iter().all(|b| b.status(5) == Some(Status::Left))
    });
    assert_eq!(swim.lifecycle(), Lifecycle::Left);
    assert!(others.iter().all(|board| board.has_event(Event::MemberLeft(id(5)))));
    assert!(others.iter().all(|board| !board.deaths().contains(&5)));

    // The handle remains usable, and returns errors for operations that are no longer possible.
    let refused = SeedError::Node(swim_protocol::error::AddSeedError::NotAlive);
    assert_eq!(swim.add_seed(endpoint(1)), Err(refused));
    assert_eq!(swim.live_count(), 5);
    swim.rejoin();
    world.run_until(secs(10), || others.iter().all(|board| board.live().len() == 5));
}

#[test]
fn a_board_that_is_given_another_address_is_found_there() {
    let mut world = World::new(8);
    let boards = world.cluster(4, Config::lan());
    let (stack, attachment) = world.attached_stack(5, Resources::<8, 0>::new());
    let identity = Identity::new(id(5), endpoint(5));
    let (swim, runner) = attachment.create(identity, Config::lan(), 1).unwrap();
    world.spawn(5, async move { runner.run().await });
    swim.add_seed(endpoint(1)).unwrap();
    world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 5));
    stack.set_config_v4(World::address(77));
    swim.set_address(endpoint(77)).unwrap();
    assert_eq!(swim.set_address(Ipv4Endpoint::UNREACHABLE), Err(InvalidAddress));
    world.run_for(secs(60));
    for board in &boards {
        assert_eq!(board.swim.member(id(5)).unwrap().address, Some(endpoint(77)));
        assert_eq!((board.live().len(), board.swim.stats().died), (5, 0));
    }
}

#[test]
fn a_board_whose_epoch_is_too_low_learns_the_one_to_save() {
    let mut world = World::new(8);
    let boards = world.cluster(3, Config::lan());
    let boot = |world: &mut World, epoch: u32| {
        let (_, attachment) = world.attached_stack(5, Resources::<8, 0>::new());
        let identity = Identity::new(id(5), endpoint(5)).with_epoch(epoch);
        let (swim, runner) = attachment.create(identity, Config::lan(), epoch.into()).unwrap();
        world.spawn(5, async move { runner.run().await });
        swim.add_seed(endpoint(1)).unwrap();
        let reached = Rc::new(Cell::new(epoch));
        let saved = Rc::clone(&reached);
        world.spawn(5, async move { saved.set(swim.wait_epoch_above(epoch).await) });
        world.run_for(secs(3));
        assert_eq!(boards[0].swim.member(id(5)).unwrap().incarnation, swim.local().incarnation);
        world.power_off(5);
        reached.get()
    };
    assert_eq!(boot(&mut world, 70), 70);
    assert_eq!(boot(&mut world, 1), 71);
    assert_eq!(boot(&mut world, 72), 72);
}

#[test]
fn two_tasks_may_leave_at_once() {
    let mut world = World::new(4);
    let boards = world.cluster(3, Config::lan());
    world.run_for(secs(5));
    let left = Rc::new(Cell::new(0));
    for _ in 0..2 {
        let (swim, left) = (boards[0].swim, Rc::clone(&left));
        world.spawn(1, async move {
            swim.leave().await.unwrap();
            left.set(left.get() + 1);
        });
    }
    world.run_until(secs(10), || left.get() == 2);
}

#[test]
fn unusable_addresses_are_rejected() {
    let mut world = World::new(5);
    let board = world.board(1, Config::lan());
    let unusable = [
        Ipv4Endpoint::new(ip(2), 0),
        Ipv4Endpoint::new([0, 0, 0, 0].into(), 7_946),
        Ipv4Endpoint::new([224, 0, 0, 251].into(), 7_946),
        Ipv4Endpoint::new([255, 255, 255, 255].into(), 0),
        Ipv4Endpoint::UNREACHABLE,
    ];
    for seed in unusable {
        assert_eq!(board.swim.add_seed(seed), Err(SeedError::UnusableAddress), "{seed}");
    }
    assert_eq!(board.swim.add_seed(endpoint(1)), Ok(()), "its own address");
}

#[test]
fn invalid_settings_are_rejected() {
    let mut world = World::new(6);
    let mut refuse = |identity: Identity<'_, Ipv4Endpoint>, config: Config| {
        let (_, attachment) = world.attached_stack(1, Resources::<8, 4, 512>::new());
        attachment.create(identity, config, 1).unwrap_err()
    };
    let small = Config::lan().with_max_datagram_len(512);
    let identity = Identity::new(id(1), endpoint(1));
    let too_small = InitError::BufferTooSmall { max_len: 1_232, capacity: 512 };
    assert_eq!(refuse(identity, Config::lan()), too_small);
    let nowhere = Identity::new(id(1), Ipv4Endpoint::new(ip(1), 0));
    assert_eq!(refuse(nowhere, small), InitError::UnusableAddress);
    let wordy = identity.with_metadata(b"12345");
    assert!(matches!(
        refuse(wordy, small),
        InitError::Node(swim_protocol::error::InitError::Metadata(_))
    ));
    let idle = small.with_gossip_nodes(0);
    assert_eq!(idle.validate().unwrap_err().field, "gossip_nodes");
}

#[test]
#[ignore = "slow"]
fn one_seed_gives_one_history() {
    let trace = |seed| {
        let mut world = World::new(seed);
        (world.hub.loss, world.hub.truncated_frames) = (10, 5);
        let boards = world.cluster(6, Config::lan());
        world.run_for(secs(30));
        world.kill(&boards[5]);
        world.run_for(secs(90));
        world.hub.trace
    };
    assert_eq!(trace(7), trace(7));
    assert_ne!(trace(7), trace(8));
}
