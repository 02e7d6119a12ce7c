//! Fast and slow event subscribers.

use swim_embassy::swim_protocol::Event;
use swim_embassy::{Lagged, MAX_EVENTS, MAX_SUBSCRIBERS, Options, TooManySubscribers};

use crate::world::{World, id, secs};

#[test]
fn a_slow_subscriber_lags_without_blocking_others() {
    let mut world = World::new(1);
    let boards = world.cluster(4, Options::default());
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
fn subscribers_are_limited_and_dropping_one_frees_its_slot() {
    let mut world = World::new(2);
    let board = world.board(1, Options::default());
    // The board's own event log takes one subscriber slot.
    let mut taken: Vec<_> = (1..MAX_SUBSCRIBERS).map(|_| board.swim.events().unwrap()).collect();
    assert_eq!(board.swim.events().unwrap_err(), TooManySubscribers);
    taken.pop();
    assert!(board.swim.events().is_ok());
}
