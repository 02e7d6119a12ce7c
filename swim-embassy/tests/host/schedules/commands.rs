//! The commands that return at once, and their results. `queries.rs` checks their lasting effects.

use embassy_time::{Duration, Instant};
use swim_embassy::swim_protocol::encryption::{EncryptionMode, Key, KeyRing, NonceParams};
use swim_embassy::swim_protocol::error::AddSeedError;
use swim_embassy::swim_protocol::{Stats, TagsBuf};
use swim_embassy::unstable::SwimExt;
use swim_embassy::{MAX_SUBSCRIBERS, SeedError};

use super::board::{Board, METADATA, Model};
use super::link::{INVALID_ADDRESS, owner};
use super::schedule::{Command, MAX_BOARDS};

const MAX_SEEDS: usize = 4;
const TAG: &str = "t";

/// A filter cannot capture the board that it rejects, so there is one for each.
const FILTERS: [fn(&u16) -> bool; MAX_BOARDS as usize] =
    [is_not::<0>, is_not::<1>, is_not::<2>, is_not::<3>, is_not::<4>, is_not::<5>];

impl Board {
    pub fn call(&self, command: Command) {
        let Self { swim, port, .. } = self;
        let model = &mut *self.model.borrow_mut();
        match command {
            Command::AddSeed(board) => self.add_seed(model, port.network.address(board)),
            Command::RemoveSeed(board) => self.remove_seed(model, port.network.address(board)),
            Command::StartDiscovery => {
                let has_started = swim.start_discovery().is_ok();
                self.require(has_started == self.is_alive(), "only a member starts discovery");
                model.discovers |= has_started;
            }
            Command::StopDiscovery => {
                let was_synchronized = self.swim.is_synchronized();
                swim.stop_discovery();
                let is_unchanged = self.swim.is_synchronized() == was_synchronized;
                self.require(is_unchanged, "stopping discovery does not end the wait");
                model.discovers = false;
                model.broadcasts_at_stop = port.broadcasts.get();
            }
            Command::StartAloneAfter(millis) => {
                swim.start_alone_after(std::time::Duration::from_millis(millis));
                model.start_alone_after = Some(Duration::from_millis(millis));
            }
            Command::SetAddressFilter(board) => {
                swim.set_address_filter(board.map_or(|_| true, |it| FILTERS[usize::from(it)]));
                model.filtered_board = board;
                // Seeds and members that are already known are still contacted.
                let is_fresh =
                    model.seeds.is_empty() && !model.discovers && swim.stats() == Stats::default();
                port.never_allowed.set(if is_fresh { board } else { None });
            }
            Command::SetAddress => {
                let address = port.external_address() + 1_000;
                port.nat_address.set(Some(address));
                swim.set_address(address).unwrap();
                self.require(swim.local().address == Some(address), "the address is set");
            }
            Command::UseInvalidAddress => {
                let is_rejected = swim.add_seed(INVALID_ADDRESS) == Err(SeedError::UnusableAddress)
                    && swim.remove_seed(INVALID_ADDRESS).is_err()
                    && swim.set_address(INVALID_ADDRESS).is_err();
                self.require(is_rejected, "an invalid address is rejected");
            }
            Command::Rejoin => {
                self.has_rejoined.update(|earlier| earlier || !self.is_alive());
                swim.rejoin();
                self.require(swim.with_context(|cx| cx.is_active()), "a rejoin ends any leave");
                model.wants_to_leave = false;
                self.calls.borrow().iter().for_each(|call| call.overlaps_rejoin.set(true));
            }
            Command::SetMetadata { len, has_name } => {
                let named = TagsBuf::<32>::new(&"n".repeat(len)).unwrap();
                let metadata = if has_name { named.as_bytes() } else { &vec![0xff; len] };
                let expected = (metadata.len() <= METADATA).then_some(metadata);
                self.expect_metadata(model, swim.set_metadata(metadata).is_ok(), expected);
            }
            Command::SetTag { len } => {
                let value = "v".repeat(len);
                let old_tags = TagsBuf::<METADATA>::decode(&model.metadata);
                let tags = old_tags.and_then(|tags| tags.with(TAG, &value).ok());
                let expected = tags.as_ref().map(TagsBuf::as_bytes);
                self.expect_metadata(model, swim.set_tag(TAG, &value).is_ok(), expected);
            }
            Command::RemoveTag => {
                let mut tags = TagsBuf::<METADATA>::decode(&model.metadata);
                if let Some(tags) = &mut tags {
                    tags.remove(TAG);
                }
                let expected = tags.as_ref().map(TagsBuf::as_bytes);
                self.expect_metadata(model, swim.remove_tag(TAG).is_ok(), expected);
            }
            Command::DelaySleep(millis) => {
                let until = Instant::now() + Duration::from_millis(millis);
                self.sleep_delay.0.update(|earlier| earlier.max(until));
            }
            Command::Wake => {
                swim.wake();
                self.require(!swim.local().asleep, "waking ends any sleep");
                self.calls.borrow().iter().for_each(|call| call.overlaps_wake.set(true));
            }
            Command::SetKeys => self.set_keys(model, None, EncryptionMode::Require),
            Command::AddKey(byte) => self.set_keys(model, Some(byte), EncryptionMode::Require),
            Command::SetEncryptionMode => self.set_keys(model, None, EncryptionMode::Send),
            Command::Subscribe => {
                let added = Vec::from_iter((0..MAX_SUBSCRIBERS).flat_map(|_| swim.events()));
                self.require(added.len() == MAX_SUBSCRIBERS - 1, "subscriber slots are reused");
            }
            Command::DropFutures => self.calls.take().iter().for_each(|call| call.abort.signal(())),
        }
    }

    fn add_seed(&self, model: &mut Model, seed: u16) {
        let is_own = self.swim.local().address == Some(seed);
        let expected = if !self.is_alive() {
            Err(AddSeedError::NotAlive)
        } else if model.filtered_board == Some(owner(seed)) {
            Err(AddSeedError::Forbidden)
        } else if !is_own && model.seeds.len() == MAX_SEEDS && !model.seeds.contains(&seed) {
            Err(AddSeedError::TooManySeeds)
        } else {
            Ok(())
        };
        let result = self.swim.add_seed(seed);
        self.require(result == expected.map_err(SeedError::Node), "only a valid seed is added");
        if result.is_ok() && !is_own {
            model.seeds.insert(seed);
        }
    }

    fn remove_seed(&self, model: &mut Model, seed: u16) {
        let was_synchronized = self.swim.is_synchronized();
        let was_seed = model.seeds.remove(&seed);
        let is_removed = self.swim.remove_seed(seed).is_ok();
        // The model tracks neither the node's own address nor the temporary seed of discovery.
        let may_be_seed = was_seed || owner(seed) == self.port.board || model.discovers;
        self.require(if is_removed { may_be_seed } else { !was_seed }, "only a seed is removed");
        let is_unchanged = self.swim.is_synchronized() == was_synchronized;
        self.require(is_unchanged, "removing a seed does not end the wait");
    }

    /// `expected` is `None` if the change must have been rejected.
    fn expect_metadata(&self, model: &mut Model, is_accepted: bool, expected: Option<&[u8]>) {
        self.require(is_accepted == expected.is_some(), "only valid metadata is accepted");
        if let Some(metadata) = expected {
            model.metadata = metadata.to_vec();
        }
    }

    /// Sets keys and a mode with which the board can still communicate with all others.
    fn set_keys(&self, model: &mut Model, second_key: Option<u8>, mode: EncryptionMode) {
        let mut keys = KeyRing::new(Key::new([0xaa; 32]));
        if let Some(byte) = second_key {
            keys.add(Key::new([byte; 32])).unwrap();
        }
        model.key_ids = keys.ids().collect();
        let mode = if self.is_encrypted { mode } else { EncryptionMode::Accept };
        let nonces = NonceParams { salt: self.salt, seconds: 0 };
        self.swim.set_keys(keys, mode, nonces).unwrap();
        let actual = self.swim.with_node(|node| node.keys().map(|(_, mode)| mode));
        self.require(actual == Some(mode), "the encryption mode is set");
    }
}

fn is_not<const BOARD: u8>(address: &u16) -> bool {
    owner(*address) != BOARD
}
