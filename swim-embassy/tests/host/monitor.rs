//! φ-accrual monitors on boards.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use swim_embassy::swim_protocol::Status;
use swim_embassy::swim_protocol::health::Phi;
use swim_embassy::{MAX_MONITORS, MonitorError, Options};

use crate::world::{Board, World, id, now, secs};

const INTERVAL: Duration = Duration::from_millis(100);

#[test]
fn a_halted_board_is_detected_but_a_halted_observer_suspects_nothing() {
    let mut world = World::new(1);
    let boards = world.cluster(3, Options::default());
    world.run_for(secs(10));
    let of_second = crossings(&mut world, &boards[0], 2);
    let of_third = crossings(&mut world, &boards[0], 3);
    for _ in 0..5 {
        world.run_for(secs(5));
        world.halt(&boards[0], secs(1));
    }
    world.run_for(secs(5));
    assert_eq!(*of_second.borrow(), []);

    let start = now();
    world.halt(&boards[1], Duration::from_millis(500));
    world.run_for(secs(1));
    let [rose_at, fell_at] = of_second.borrow()[..] else { panic!("{of_second:?}") };
    assert!(rose_at - start <= Duration::from_millis(350), "{:?}", rose_at - start);
    assert!((500..600).contains(&(fell_at - start).as_millis()), "{:?}", fell_at - start);
    assert_eq!(*of_third.borrow(), []);
    assert_eq!(boards[0].status(2), Some(Status::Alive));
}

#[test]
fn monitors_are_limited_and_dropping_one_frees_its_slot() {
    let mut world = World::new(2);
    let swim = world.board(1, Options::default()).swim;
    assert_eq!(swim.monitor(id(1), INTERVAL).unwrap_err(), MonitorError::LocalId);
    assert!(matches!(swim.monitor(id(2), Duration::ZERO), Err(MonitorError::Interval(_))));
    let mut monitors: Vec<_> =
        (0..MAX_MONITORS).map(|_| swim.monitor(id(2), INTERVAL).unwrap()).collect();
    assert_eq!(swim.monitor(id(3), INTERVAL).unwrap_err(), MonitorError::TooMany);
    assert_eq!(swim.socket_stats().monitors_rejected, 1);
    monitors.pop();
    assert!(swim.monitor(id(3), INTERVAL).is_ok());
}

/// Monitors a board. Returns the times at which φ rises above 8 and falls below 1, alternately.
fn crossings(world: &mut World, observer: &Board, subject: u8) -> Rc<RefCell<Vec<Duration>>> {
    let mut monitor = observer.swim.monitor(id(subject), INTERVAL).unwrap();
    let times = Rc::new(RefCell::new(Vec::new()));
    let log = Rc::clone(&times);
    world.spawn(observer.number, async move {
        loop {
            monitor.above(Phi::new(8)).await;
            log.borrow_mut().push(now());
            monitor.below(Phi::new(1)).await;
            log.borrow_mut().push(now());
        }
    });
    times
}
