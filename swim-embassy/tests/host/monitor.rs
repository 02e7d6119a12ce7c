//! φ-accrual monitors on boards.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use embassy_futures::poll_once;
use swim_embassy::swim_protocol::{Config, Identity, Monitor, Phi, Status};
use swim_embassy::{LayerHandle, Resources};

use crate::world::{Handle, MEMBERS, METADATA, World, endpoint, id, now, secs};

const INTERVAL: Duration = Duration::from_millis(100);
const OBSERVER: u8 = 1;

type MonitorHandle = LayerHandle<'static, Monitor, MEMBERS, METADATA>;

#[test]
fn a_halted_board_is_detected_but_a_halted_observer_suspects_nothing() {
    let (mut world, swim, monitors) = observed_cluster();
    let [of_second, of_third] = monitors.map(|monitor| crossings(&mut world, monitor));
    for _ in 0..5 {
        world.run_for(secs(5));
        world.halt(OBSERVER, secs(1));
    }
    world.run_for(secs(5));
    assert_eq!(*of_second.borrow(), []);

    let start = now();
    world.halt(2, Duration::from_millis(500));
    world.run_for(secs(1));
    let [rose_at, fell_at] = of_second.borrow()[..] else { panic!("{of_second:?}") };
    assert!(rose_at - start <= Duration::from_millis(350), "{:?}", rose_at - start);
    assert!((500..600).contains(&(fell_at - start).as_millis()), "{:?}", fell_at - start);
    assert_eq!(*of_third.borrow(), []);
    assert_eq!(swim.member(id(2)).unwrap().status, Status::Alive);
}

#[test]
fn an_observer_that_loses_its_link_notices_as_quickly() {
    let (mut world, _, [monitor, _]) = observed_cluster();
    let times = crossings(&mut world, monitor);
    world.hub.set_link(OBSERVER, false);
    world.run_for(Duration::from_millis(350));
    assert_eq!(times.borrow().len(), 1);
}

#[test]
fn the_extreme_thresholds_are_reached_and_a_monitor_can_be_replaced() {
    let (mut world, _, [monitor, _]) = observed_cluster();
    assert!(poll_once(monitor.below(Phi::ZERO)).is_ready());
    assert!(poll_once(monitor.above(Phi::MAX)).is_pending());

    monitor.call(|monitor, _| *monitor = monitor_of(99));
    world.run_for(Duration::from_millis(1));
    assert!(poll_once(monitor.below(Phi::ZERO)).is_pending());
    assert!(poll_once(monitor.above(Phi::MAX)).is_ready());
}

/// Returns a settled cluster in which the observer monitors the boards 2 and 3.
fn observed_cluster() -> (World, Handle, [MonitorHandle; 2]) {
    let mut world = World::new(1);
    let (_, attachment) = world.attached_stack(OBSERVER, Resources::<MEMBERS, METADATA>::new());
    let identity = Identity::new(id(OBSERVER), endpoint(OBSERVER));
    let (swim, runner) = attachment.create(identity, Config::lan(), 1).unwrap();
    let monitors = [2, 3].map(|number| {
        world.board(number, Config::lan()).swim.add_seed(endpoint(OBSERVER)).unwrap();
        LayerHandle::new(swim, Box::leak(Box::new(RefCell::new(monitor_of(number)))))
    });
    world.spawn(OBSERVER, async move { runner.run_with((monitors[0], monitors[1])).await });
    world.run_for(secs(10));
    (world, swim, monitors)
}

fn monitor_of(number: u8) -> Monitor {
    Monitor::new(id(number), INTERVAL, swim_embassy::now()).unwrap()
}

/// Returns the times at which φ rises above 8 and falls below 1, alternately.
fn crossings(world: &mut World, monitor: MonitorHandle) -> Rc<RefCell<Vec<Duration>>> {
    let times = Rc::new(RefCell::new(Vec::new()));
    let log = Rc::clone(&times);
    world.spawn(OBSERVER, async move {
        loop {
            monitor.above(Phi::new(8)).await;
            log.borrow_mut().push(now());
            monitor.below(Phi::new(1)).await;
            log.borrow_mut().push(now());
        }
    });
    times
}
