//! Encryption and key rotation.

use swim_embassy::swim_protocol::encryption::{EncryptionMode, Key, KeyRing, NonceParams};
use swim_embassy::swim_protocol::{Config, Event, Warning};

use crate::world::{Board, World, endpoint, id, secs};

fn key(byte: u8) -> Key {
    Key::new([byte; 32])
}

/// The first key is the primary key.
fn set_keys(board: &Board, keys: &[u8]) {
    let mut ring = KeyRing::new(key(keys[0]));
    keys[1..].iter().for_each(|byte| ring.add(key(*byte)).unwrap());
    let nonces = NonceParams { salt: board.number.into(), seconds: 0 };
    board.swim.set_keys(ring, EncryptionMode::Require, nonces).unwrap();
}

#[test]
fn boards_with_one_key_find_each_other_and_change_it() {
    let mut world = World::new(1);
    let boards: Vec<Board> = (1..=4).map(|number| world.board(number, Config::lan())).collect();
    boards.iter().for_each(|board| set_keys(board, &[1]));
    boards[1..].iter().for_each(|board| board.swim.add_seed(endpoint(1)).unwrap());
    world.run_until(secs(20), || boards.iter().all(|board| board.live() == [1, 2, 3, 4]));
    for keys in [&[1, 2][..], &[2, 1], &[2]] {
        for board in &boards {
            set_keys(board, keys);
            assert!(board.swim.key_ids().eq(keys.iter().map(|byte| key(*byte).id())));
            world.run_for(secs(3));
        }
    }
    for board in &boards {
        let stats = board.swim.stats();
        assert_eq!((board.live(), stats.suspected), (vec![1, 2, 3, 4], 0));
        assert_eq!((stats.rejected_unknown_key, stats.rejected_forged), (0, 0));
    }
}

#[test]
fn a_board_with_another_key_stays_outside_and_is_told_why() {
    let mut world = World::new(2);
    let boards: Vec<Board> = (1..=3).map(|number| world.board(number, Config::lan())).collect();
    let keys = [1, 1, 3];
    boards.iter().zip(keys).for_each(|(board, key)| set_keys(board, &[key]));
    boards[1..].iter().for_each(|board| board.swim.add_seed(endpoint(1)).unwrap());
    world.run_for(secs(30));
    assert_eq!((boards[0].live(), boards[2].live()), (vec![1, 2], vec![3]));
    assert!(boards[0].swim.member(id(3)).is_none());
    let unknown = Event::Warning(Warning::UnknownKey { key_id: key(1).id(), from: endpoint(1) });
    assert!(boards[2].events().iter().any(|(_, event)| *event == Ok(unknown)));
}
