//! Announced sleep: a board tells the cluster how long it will be silent.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use embassy_futures::join::join_array;
use swim_embassy::swim_protocol::AnnouncementOutcome::{self, Acknowledged};
use swim_embassy::swim_protocol::error::SleepError;
use swim_embassy::swim_protocol::{Config, Event, Lifecycle, Status};

use crate::world::{Board, World, endpoint, id, now, secs};

const NAP: Duration = Duration::from_secs(30);
const SLEEPER: usize = 2;
/// How long a board may need for its link after it has woken.
const RECONNECT_TIME: Duration = Duration::from_secs(15);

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
        world.run_for(wakes_at + NAP / 10 + RECONNECT_TIME - now());
        assert!(boards.iter().all(|board| board.status(3) == Some(Status::Alive)));
        // The margins of the sleeper and the observer, plus the usual time to detect a death.
        world.run_for(2 * Config::lan().sleep_margin + secs(8));
        assert!(boards.iter().all(|board| board.status(3) == Some(Status::Dead)), "seed {seed}");
        assert!(boards.iter().all(|board| board.live().len() == boards.len()));
    }
}

#[test]
fn a_board_with_a_slow_timer_and_a_slow_link_causes_no_suspicion() {
    for (count, nap) in [(2, secs(10)), (3, secs(10)), (4, secs(300))] {
        return_late_and_then_never(count, nap);
    }
}

#[test]
#[ignore = "slow"]
fn a_board_that_is_late_after_the_longest_sleep_causes_no_suspicion() {
    return_late_and_then_never(2, Duration::from_hours(24));
}

/// The last of `count` boards is as late as the default settings allow, and then dies asleep.
fn return_late_and_then_never(count: u8, nap: Duration) {
    let mut world = World::new(count.into());
    let mut boards = world.cluster(count, Config::lan());
    world.run_for(secs(10));
    let fall_asleep = |world: &mut World, sleeper: &Board| {
        let (told, _) = start_sleep(world, sleeper, nap);
        world.run_until(secs(6), || told.get());
        world.hub.set_link(count, false);
    };
    let oversleep = nap + nap / 10;
    fall_asleep(&mut world, boards.last().unwrap());
    world.halt(count, oversleep);
    world.run_for(oversleep + RECONNECT_TIME);
    world.hub.set_link(count, true);
    world.run_for(secs(30));
    for board in &boards {
        let mut alarms = board.events();
        alarms.retain(|(_, event)| {
            matches!(event, Ok(Event::MemberSuspected(_) | Event::MemberDead { .. }))
        });
        assert_eq!(alarms, [], "board {} of {count}, after {nap:?}", board.number);
        assert!(board.swim.members().all(|it| it.status == Status::Alive && !it.asleep));
    }

    let sleeper = boards.pop().unwrap();
    fall_asleep(&mut world, &sleeper);
    world.kill(&sleeper);
    world.run_for(oversleep + RECONNECT_TIME + secs(15));
    assert!(boards.iter().all(|board| board.deaths() == [count]), "{count}, after {nap:?}");
}

#[test]
fn a_sleep_or_a_leave_right_after_a_boot_is_acknowledged() {
    for is_leave in [false, true] {
        let (mut world, boards) = settled(0);
        let swim = world.board(7, Config::lan()).swim;
        let outcome = Rc::new(Cell::new(None));
        let noted = Rc::clone(&outcome);
        world.spawn(7, async move {
            swim.add_seed(endpoint(1)).unwrap();
            let at = embassy_time::Instant::now() + embassy_time::Duration::from_secs(60);
            noted.set(match is_leave {
                true => Some(swim.leave().await.unwrap()),
                false => Some(swim.sleep_until(at).await.unwrap()),
            });
        });
        world.run_until(secs(2), || outcome.get().is_some());
        assert_eq!(outcome.get(), Some(Acknowledged));
        world.power_off(7);
        world.run_for(secs(20));
        assert!(boards.iter().all(|board| !board.has_event(Event::MemberSuspected(id(7)))));
        let listed = boards[0].swim.member(id(7)).unwrap();
        assert_eq!((listed.status == Status::Left, listed.asleep), (is_leave, !is_leave));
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
        let (told, wakes_at) = start_sleep(&mut world, &boards[SLEEPER], NAP);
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
    let (told, _) = start_sleep(&mut world, &boards[SLEEPER], NAP);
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
    let (told, wakes_at) = start_sleep(world, &boards[SLEEPER], NAP);
    world.run_until(secs(6), || told.get());
    wakes_at
}

/// Starts announcing the sleep. Returns a flag that is set once the board may sleep, and the
/// wake-up time.
fn start_sleep(world: &mut World, sleeper: &Board, nap: Duration) -> (Rc<Cell<bool>>, Duration) {
    let (swim, told) = (sleeper.swim, Rc::new(Cell::new(false)));
    let noted = Rc::clone(&told);
    let wakes_at = now() + nap;
    world.spawn(sleeper.number, async move {
        let at = embassy_time::Instant::from_micros(wakes_at.as_micros() as u64);
        swim.sleep_until(at).await.unwrap();
        noted.set(true);
    });
    (told, wakes_at)
}
