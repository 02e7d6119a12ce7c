//! Random bytes as a trace.

use std::io::Read;

use swim_protocol::storage::Growable;
use swim_protocol::{AddressPredicate, KEY_LEN, Key};
use swim_trace::{AddressKind, Reader, Replay, ReplayOptions, beginning};

/// Reads random bytes as the entries of a trace, and replays them up to the first error. Must not
/// panic, and must not use more memory than a small table.
///
/// # Panics
///
/// An invariant is violated.
pub fn trace(bytes: &[u8]) {
    let beginning = beginning(AddressKind::Other);
    let mut reader = Reader::new(beginning.as_slice().chain(bytes)).expect("a valid header");
    let mut replay = Replay::<u16, Growable>::new(ReplayOptions {
        storage: |members, metadata| Growable::new(members.min(64), metadata.min(64)),
        keys: vec![Key::new([1; KEY_LEN])],
        allow: |name| (name == "even").then(|| AddressPredicate::function(is_even)),
    });
    while let Ok(Some(entry)) = reader.next::<u16>() {
        if replay.step(&entry).is_err() {
            break;
        }
    }
}

fn is_even(address: &u16) -> bool {
    address.is_multiple_of(2)
}
