//! Encryption and key rotation.

use swim_embassy::EncryptionModeError;
use swim_embassy::swim_protocol::encryption::{EncryptionMode, Key, KeyRing, NonceParams};
use swim_embassy::swim_protocol::{Config, Event, Warning};

use crate::world::{Board, World, endpoint, id, secs};

fn key(byte: u8) -> Key {
    Key::new([byte; 32])
}

fn set_key(board: &Board, key: Key) {
    let nonces = NonceParams { salt: board.number.into(), seconds: 0 };
    board.swim.set_keys(KeyRing::new(key), EncryptionMode::Require, nonces).unwrap();
}

#[test]
fn boards_with_one_key_find_each_other_and_change_it() {
    let mut world = World::new(1);
    let boards: Vec<Board> = (1..=4).map(|number| world.board(number, Config::lan())).collect();
    boards.iter().for_each(|board| set_key(board, key(1)));
    boards[1..].iter().for_each(|board| board.swim.add_seed(endpoint(1)).unwrap());
    world.run_until(secs(20), || boards.iter().all(|board| board.live() == [1, 2, 3, 4]));
    for board in &boards {
        board.swim.change_keys(|keys| keys.add(key(2))).unwrap().unwrap();
        world.run_for(secs(3));
    }
    for board in &boards {
        board.swim.change_keys(|keys| keys.use_key(key(2).id())).unwrap().unwrap();
        world.run_for(secs(3));
    }
    for board in &boards {
        board.swim.change_keys(|keys| keys.remove(key(1).id())).unwrap().unwrap();
        assert!(board.swim.key_ids().eq([key(2).id()]));
        world.run_for(secs(3));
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
    let keys = [key(1), key(1), key(3)];
    boards.iter().zip(keys).for_each(|(board, key)| set_key(board, key));
    boards[1..].iter().for_each(|board| board.swim.add_seed(endpoint(1)).unwrap());
    world.run_for(secs(30));
    assert_eq!((boards[0].live(), boards[2].live()), (vec![1, 2], vec![3]));
    assert!(boards[0].swim.member(id(3)).is_none());
    let unknown = Event::Warning(Warning::UnknownKey { key_id: key(1).id(), from: endpoint(1) });
    assert!(boards[2].events().iter().any(|(_, event)| *event == Ok(unknown)));
    assert_eq!(boards[2].swim.set_encryption_mode(EncryptionMode::Send), Ok(()));
}

#[test]
fn encryption_cannot_be_required_without_keys() {
    let swim = World::new(3).board(1, Config::lan()).swim;
    assert_eq!(swim.set_encryption_mode(EncryptionMode::Require), Err(EncryptionModeError::NoKeys));
}
