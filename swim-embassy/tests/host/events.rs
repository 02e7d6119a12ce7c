//! Fast and slow event subscribers.

use std::cell::RefCell;
use std::rc::Rc;

use embassy_futures::yield_now;
use swim_embassy::swim_protocol::{Config, Event, TagsBuf};
use swim_embassy::{Lagged, MAX_EVENTS, MAX_SUBSCRIBERS, TooManySubscribers};

use crate::world::{MEMBERS, World, id, secs};

#[test]
fn a_slow_subscriber_lags_without_blocking_others() {
    let mut world = World::new(1);
    let boards = world.cluster(4, Config::lan());
    world.run_until(secs(10), || boards.iter().all(|board| board.live().len() == 4));
    let mut slow = boards[0].swim.events().unwrap();
    let changes = MAX_EVENTS + 5;
    for number in 0..changes {
        boards[1].swim.set_metadata(&[number as u8]).unwrap();
        world.run_for(secs(3));
    }
    // The board notified its other subscriber each time, and kept probing.
    let updated = Event::MemberUpdated(id(2));
    let told = boards[0].events();
    assert_eq!(told.iter().filter(|(_, event)| *event == Ok(updated)).count(), changes);
    assert!(told.iter().all(|(_, event)| event.is_ok()));
    assert_eq!(boards[0].live(), [1, 2, 3, 4]);

    assert_eq!(slow.try_next(), Err(Lagged(5)));
    for _ in 0..MAX_EVENTS {
        assert_eq!(slow.try_next(), Ok(Some(updated)));
    }
    assert_eq!(slow.try_next(), Ok(None));
}

#[test]
fn a_subscriber_that_keeps_up_gets_every_event_when_all_members_change_at_once() {
    let mut world = World::new(3);
    let boards = world.cluster(MEMBERS as u8, Config::lan());
    let last = &boards[MEMBERS - 1];
    let _never_read = boards[0].swim.events().unwrap();
    // This subscriber needs several turns of the executor for each event.
    let mut events = last.swim.events().unwrap();
    let told = Rc::new(RefCell::new(Vec::new()));
    let log = Rc::clone(&told);
    world.spawn(last.number, async move {
        loop {
            let event = events.next().await;
            log.borrow_mut().push(event);
            for _ in 0..3 {
                yield_now().await;
            }
        }
    });
    world.run_until(secs(30), || boards.iter().all(|board| board.live().len() == MEMBERS));
    boards[..MEMBERS - 1].iter().for_each(|board| world.kill(board));
    world.run_for(secs(60));

    assert!(boards.iter().flat_map(|board| board.events()).all(|(_, event)| event.is_ok()));
    assert!(last.has_event(Event::Isolated));
    assert_eq!(last.deaths().len(), MEMBERS - 1);
    assert_eq!(*told.borrow(), Vec::from_iter(last.events().into_iter().map(|(_, event)| event)));
}

#[test]
fn a_tag_that_does_not_change_is_not_announced() {
    let tags = TagsBuf::<16>::new("a").unwrap().with("k", "v").unwrap();
    let swim = World::new(1).board_with_metadata(1, Config::lan(), tags.as_bytes()).swim;
    let before = swim.local().incarnation;
    swim.set_tag("k", "v").unwrap();
    swim.set_metadata(tags.as_bytes()).unwrap();
    assert_eq!(swim.local().incarnation, before);
}

#[test]
fn subscribers_are_limited_and_dropping_one_frees_its_slot() {
    let mut world = World::new(2);
    let board = world.board(1, Config::lan());
    // The board's own event log takes one subscriber slot.
    let mut taken: Vec<_> = (1..MAX_SUBSCRIBERS).map(|_| board.swim.events().unwrap()).collect();
    assert_eq!(board.swim.events().unwrap_err(), TooManySubscribers);
    taken.pop();
    assert!(board.swim.events().is_ok());
}
