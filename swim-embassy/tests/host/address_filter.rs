//! A board that allows only some addresses.

use swim_embassy::SeedError;
use swim_embassy::swim_protocol::Config;
use swim_embassy::swim_protocol::error::AddSeedError;

use crate::world::{World, endpoint, secs};

#[test]
fn a_filtered_address_is_neither_listed_nor_contacted() {
    let mut world = World::new(1);
    let boards = [1, 2, 3].map(|number| world.board(number, Config::lan()));
    let swim = boards[0].swim;
    swim.set_address_filter(|&address| address != endpoint(3));
    assert_eq!(swim.add_seed(endpoint(3)), Err(SeedError::Node(AddSeedError::Forbidden)));
    swim.add_seed(endpoint(2)).unwrap();
    // The first board hears of the third by discovery, by a join request and by gossip.
    boards.iter().for_each(|board| board.swim.start_discovery().unwrap());
    boards[2].swim.add_seed(endpoint(1)).unwrap();
    boards[2].swim.add_seed(endpoint(2)).unwrap();
    world.run_for(secs(20));

    assert_eq!(boards[0].live(), [1, 2]);
    assert_eq!(boards[1].live(), [1, 2, 3]);
    assert!(!world.hub.datagrams.iter().any(|sent| sent.from == 1 && sent.to == 3));
}
