//! Leaving the cluster gracefully.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use swim_embassy::swim_protocol::AnnouncementOutcome::{Acknowledged, Unacknowledged};
use swim_embassy::swim_protocol::{Config, Identity, Status};
use swim_embassy::unstable::SwimExt;
use swim_embassy::{LeaveError, Resources, SyncError};
use swim_protocol::unstable::NodeExt;

use crate::world::{Board, Handle, World, endpoint, id, now, secs};

const LEAVER: usize = 2;

/// Firmware may power the board off as soon as `leave` completes.
#[test]
#[ignore = "slow"]
fn nothing_is_pending_when_leave_completes() {
    leave_with_each(0..10);
}

#[test]
#[ignore = "slow"]
fn nothing_is_pending_when_leave_completes_with_more_seeds() {
    leave_with_each(10..40);
}

fn leave_with_each(seeds: Range<u64>) {
    for seed in seeds {
        let mut world = World::new(seed);
        let boards = world.cluster(8, Config::lan());
        // Some members are known only from gossip, so their MAC addresses are unknown.
        world.run_until(secs(20), || boards[LEAVER].live().len() == 8);
        let left = Rc::new(Cell::new(None));
        leave(&mut world, &boards[LEAVER], &left, |_| ());
        let mut written = 0;
        loop {
            world.run_for(Duration::from_micros(50));
            if left.get().is_some() {
                break;
            }
            written = boards[LEAVER].swim.stats().packets_sent;
        }
        let counters = boards[LEAVER].swim.socket_stats();
        let given_up = counters.sends_timed_out + counters.sends_unresolved;
        let sent = world.hub.datagrams.iter().filter(|sent| sent.from == 3).count();
        assert!(sent as u32 + given_up >= written, "seed {seed}: {sent}, {given_up}, {written}");
    }
}

#[test]
fn a_leave_announcement_waits_for_the_link() {
    for seed in 0..5 {
        let mut world = World::new(seed);
        let boards = world.cluster(4, Config::lan());
        world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 4));
        world.run_for(secs(5) + Duration::from_millis(seed * 111));
        world.hub.set_link(3, false);
        world.run_for(Duration::from_millis(50));
        let left_at = Rc::new(Cell::new(None));
        leave(&mut world, &boards[LEAVER], &left_at, |_| now());
        world.run_for(Duration::from_millis(500));
        assert_eq!(left_at.get(), None, "seed {seed}: no member can have received it");
        world.hub.set_link(3, true);
        world.run_until(secs(2), || left_at.get().is_some());
        world.kill(&boards[LEAVER]);
        world.run_for(secs(5));
        for board in boards.iter().filter(|board| board.number != 3) {
            assert_eq!(board.status(3), Some(Status::Left), "seed {seed}");
        }
    }
}

#[test]
fn a_leave_and_a_sleep_say_whether_they_were_acknowledged() {
    for (is_link_up, sleep, leave) in [
        (true, Acknowledged, Ok(Acknowledged)),
        (false, Unacknowledged, Err(LeaveError::Unacknowledged)),
    ] {
        let mut world = World::new(1);
        let swim = world.cluster(3, Config::lan())[LEAVER].swim;
        world.run_for(secs(5));
        world.hub.set_link(3, is_link_up);
        let outcomes = Rc::new(Cell::new(None));
        let noted = Rc::clone(&outcomes);
        world.spawn(3, async move {
            let at = embassy_time::Instant::now() + embassy_time::Duration::from_secs(60);
            let sleep = swim.sleep_until(at).await.unwrap();
            noted.set(Some((sleep, swim.leave().await, swim.leave().await)));
        });
        world.run_for(secs(11));
        assert_eq!(outcomes.get(), Some((sleep, leave, leave)));
    }
}

#[test]
fn the_wait_for_the_member_list_fails_between_a_leave_and_a_rejoin() {
    let mut world = World::new(1);
    let swim = world.cluster(3, Config::lan())[LEAVER].swim;
    world.run_for(secs(5));
    let results = Rc::new(Cell::new(None));
    let noted = Rc::clone(&results);
    world.spawn(3, async move {
        swim.leave().await.unwrap();
        let after_leave = swim.wait_synchronized().await;
        swim.rejoin();
        noted.set(Some([after_leave, swim.wait_synchronized().await]));
    });
    world.run_for(secs(10));
    assert_eq!(results.get(), Some([Err(SyncError::Left), Ok(())]));
}

#[test]
fn every_leave_of_a_duplicate_reports_the_lost_id() {
    let mut world = World::new(1);
    world.cluster(3, Config::lan());
    world.run_for(secs(5));
    let (_, attachment) = world.attached_stack(4, Resources::<8, 0>::new());
    let identity = Identity::new(id(3), endpoint(4));
    let (swim, runner) = attachment.create(identity, Config::lan(), 7).unwrap();
    world.spawn(4, async move { runner.run().await });
    swim.add_seed(endpoint(1)).unwrap();
    world.run_until(secs(10), || swim.with_node(NodeExt::id_holder).is_some());
    let results = Rc::new(Cell::new(None));
    let noted = Rc::clone(&results);
    world.spawn(4, async move { noted.set(Some([swim.leave().await, swim.leave().await])) });
    world.run_for(secs(10));
    assert_eq!(results.get(), Some([Err(LeaveError::IdLost); 2]));
}

/// The waiting tasks must not keep waking each other.
#[test]
fn more_tasks_can_wait_than_there_are_waiter_slots() {
    let mut world = World::new(4);
    let boards = world.cluster(3, Config::lan());
    world.run_for(secs(5));
    let polls = Rc::new(Cell::new(0));
    let left: Vec<_> = (0..2 * crate::MAX_WAITERS).map(|_| Rc::new(Cell::new(None))).collect();
    for note in &left {
        let (swim, polls, note) = (boards[LEAVER].swim, Rc::clone(&polls), Rc::clone(note));
        world.spawn(3, async move {
            let mut leave = pin!(swim.leave());
            poll_fn(|cx| {
                polls.set(polls.get() + 1);
                leave.as_mut().poll(cx)
            })
            .await
            .unwrap();
            note.set(Some(()));
        });
    }
    world.run_for(secs(10));
    assert!(left.iter().all(|note| note.get().is_some()));
    // Each task is polled after the others' commands, after events, and every 100 ms.
    assert!(polls.get() < 100 * left.len(), "{} polls", polls.get());
}

/// Makes a board leave, and records the state at the moment the leave completes.
fn leave<T: 'static>(
    world: &mut World,
    board: &Board,
    note: &Rc<Cell<Option<T>>>,
    what: fn(Handle) -> T,
) {
    let (swim, note) = (board.swim, Rc::clone(note));
    world.spawn(board.number, async move {
        swim.leave().await.unwrap();
        note.set(Some(what(swim)));
    });
}
