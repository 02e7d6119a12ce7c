//! Fuzzes the trace reader and trace replay.

use std::io::Read;

use swim_protocol::driver::AddressPredicate;
use swim_protocol::encryption::{KEY_LEN, Key};
use swim_protocol::storage::Growable;
use swim_trace::{AddressKind, Reader, Replay, ReplayOptions, encode_header};

/// Decodes `bytes` as the entries of a trace and replays them up to the first error. The replay
/// must not panic or use more memory than a small member table needs.
///
/// # Panics
///
/// Panics if an invariant is violated.
pub fn fuzz_trace_replay(bytes: &[u8]) {
    let header = encode_header(AddressKind::Other);
    let mut reader = Reader::new(header.as_slice().chain(bytes)).expect("a valid header");
    let mut replay = Replay::<u16, Growable>::new(ReplayOptions {
        storage: |members, metadata| Growable::new(members.min(64), metadata.min(64)),
        keys: vec![Key::new([1; KEY_LEN])],
        address_filter: |name| (name == "even").then(|| AddressPredicate::from_fn(is_even_address)),
    });
    while let Ok(Some(entry)) = reader.next::<u16>() {
        if replay.step(&entry).is_err() {
            break;
        }
    }
}

fn is_even_address(address: &u16) -> bool {
    address.is_multiple_of(2)
}
