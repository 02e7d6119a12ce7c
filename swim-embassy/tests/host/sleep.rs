//! Announced sleep: a board tells the cluster how long it will be silent.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use embassy_futures::join::join_array;
use swim_embassy::swim_protocol::AnnouncementOutcome::{self, Acknowledged};
use swim_embassy::swim_protocol::error::SleepError;
use swim_embassy::swim_protocol::{Config, Event, Lifecycle, Status};

use crate::world::{Board, World, id, now, secs};

const NAP: Duration = Duration::from_secs(30);
const SLEEPER: usize = 2;

#[test]
#[ignore = "slow"]
fn a_member_in_an_announced_sleep_is_never_suspected() {
    for seed in 0..5 {
        let (mut world, boards) = settled(seed);
        let wakes_at = announce(&mut world, &boards);
        assert!(
            boards
                .iter()
                .filter(|b| b.number != 3)
                .all(|board| { board.swim.member(id(3)).is_some_and(|member| member.asleep) })
        );
        world.halt(boards[SLEEPER].number, wakes_at - now());
        world.run_for(NAP + secs(30));
        for board in &boards {
            assert!(!board.has_event(Event::MemberSuspected(id(3))), "seed {seed}");
            assert_eq!(board.live().len(), boards.len(), "seed {seed}");
            assert!(!board.swim.member(id(3)).unwrap().asleep, "seed {seed}");
        }
        assert_eq!(boards[SLEEPER].swim.stats().stalls, 0);
    }
}

#[test]
#[ignore = "slow"]
fn a_member_that_dies_asleep_is_detected_after_its_wake_time() {
    for seed in 0..5 {
        let (mut world, mut boards) = settled(seed);
        let wakes_at = announce(&mut world, &boards);
        let sleeper = boards.swap_remove(SLEEPER);
        world.kill(&sleeper);
        world.run_for(wakes_at - now());
        assert!(boards.iter().all(|board| board.status(3) == Some(Status::Alive)));
        // The preset's sleep margin, plus the usual time to detect a death.
        world.run_for(secs(2) + secs(8));
        assert!(boards.iter().all(|board| board.status(3) == Some(Status::Dead)), "seed {seed}");
        assert!(boards.iter().all(|board| board.live().len() == boards.len()));
    }
}

#[test]
fn a_sleep_can_be_rejected_or_ended_early() {
    let (mut world, boards) = settled(9);
    let swim = boards[0].swim;
    let refused = Rc::new(Cell::new(false));
    let noted = Rc::clone(&refused);
    world.spawn(1, async move {
        let too_late = embassy_time::Instant::now() + embassy_time::Duration::from_secs(172_800);
        let error = swim.sleep_until(too_late).await.unwrap_err();
        noted.set(matches!(error, SleepError::TooLong { .. }));
    });
    world.run_until(secs(1), || refused.get());

    announce(&mut world, &boards);
    boards[SLEEPER].swim.wake();
    world.run_until(secs(5), || {
        boards.iter().all(|board| board.swim.member(id(3)).is_some_and(|member| !member.asleep))
    });
    boards[SLEEPER].swim.rejoin();
    assert_eq!(boards[SLEEPER].swim.lifecycle(), Lifecycle::Alive);
}

/// The cluster expects the board back after the later sleep, so the first caller must not halt it.
#[test]
fn a_sleep_that_another_call_replaces_is_canceled() {
    assert_eq!(overlapping_sleeps([90, 5]), [Err(SleepError::Canceled), Ok(Acknowledged)]);
}

#[test]
fn a_rejected_sleep_cancels_no_other() {
    assert_eq!(overlapping_sleeps([90, 0]), [Ok(Acknowledged), Err(SleepError::ZeroDuration)]);
}

/// A member that did not receive the announcement would declare the sleeper dead.
#[test]
#[ignore = "slow"]
fn an_announcement_waits_for_the_link() {
    for seed in 0..5 {
        let (mut world, boards) = settled(seed);
        world.hub.set_link(3, false);
        world.run_for(Duration::from_millis(50));
        let announced_at = now();
        let (told, wakes_at) = start_announcement(&mut world, &boards);
        world.run_for(Duration::from_millis(300));
        assert!(!told.get(), "seed {seed}: no member can have received it");
        world.hub.set_link(3, true);
        world.run_until(secs(2), || told.get());
        assert!(now() - announced_at < secs(2), "seed {seed}: it tried long enough");
        world.halt(boards[SLEEPER].number, wakes_at - now());
        world.run_for(NAP + secs(30));
        for board in &boards {
            assert!(!board.has_event(Event::MemberSuspected(id(3))), "seed {seed}");
            assert_eq!(board.live().len(), boards.len(), "seed {seed}");
        }
    }
}

/// The announcement waits for the link no longer than `leave_timeout`.
#[test]
fn a_link_that_stays_down_is_not_waited_for_too_long() {
    let (mut world, boards) = settled(0);
    world.hub.set_link(3, false);
    let (told, _) = start_announcement(&mut world, &boards);
    world.run_for(Duration::from_millis(4_900));
    assert!(!told.get());
    world.run_for(Duration::from_millis(300));
    assert!(told.get());
}

/// Requests the second sleep while the first is being announced, and returns both results.
fn overlapping_sleeps(seconds: [u64; 2]) -> [Result<AnnouncementOutcome, SleepError>; 2] {
    let (mut world, boards) = settled(0);
    let swim = boards[SLEEPER].swim;
    let results = Rc::new(Cell::new(None));
    let noted = Rc::clone(&results);
    world.spawn(boards[SLEEPER].number, async move {
        let now = embassy_time::Instant::now();
        let sleeps =
            seconds.map(|it| swim.sleep_until(now + embassy_time::Duration::from_secs(it)));
        noted.set(Some(join_array(sleeps).await));
    });
    world.run_until(secs(6), || results.get().is_some());
    results.get().unwrap()
}

fn settled(seed: u64) -> (World, Vec<Board>) {
    let mut world = World::new(seed);
    let boards = world.cluster(6, Config::lan());
    world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 6));
    world.run_for(secs(5) + Duration::from_millis(seed * 111));
    (world, boards)
}

/// Announces the sleep and runs until the board may sleep. Returns the wake-up time.
fn announce(world: &mut World, boards: &[Board]) -> Duration {
    let (told, wakes_at) = start_announcement(world, boards);
    world.run_until(secs(6), || told.get());
    wakes_at
}

/// Starts announcing the sleep. Returns a flag that is set once the board may sleep, and the
/// wake-up time.
fn start_announcement(world: &mut World, boards: &[Board]) -> (Rc<Cell<bool>>, Duration) {
    let (swim, told) = (boards[SLEEPER].swim, Rc::new(Cell::new(false)));
    let noted = Rc::clone(&told);
    let wakes_at = now() + NAP;
    world.spawn(boards[SLEEPER].number, async move {
        let at = embassy_time::Instant::from_micros(wakes_at.as_micros() as u64);
        swim.sleep_until(at).await.unwrap();
        noted.set(true);
    });
    (told, wakes_at)
}
