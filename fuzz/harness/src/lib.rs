//! The implementations of the fuzz targets. The `cargo fuzz` binaries call them, and tests use them
//! to replay the corpus.
//!
//! Each of the [`TARGETS`] interprets its input as a sequence of operations. Nearly every input is
//! valid, and inserting or removing a byte has little effect on how the rest is interpreted. The
//! invariants are checked after each step, and a violation panics so that the fuzzer detects it.

#[cfg(feature = "simulator")]
mod cluster;
mod corpus;
mod encryption;
mod input_reader;
mod key_fixtures;
pub mod node;
mod parsers;
mod replay_attacks;
mod replay_probe;
mod snapshot;

#[cfg(feature = "simulator")]
pub use cluster::{fuzz_cluster, fuzz_cluster_with_stats};
pub use corpus::replay_corpus;
pub use encryption::fuzz_encryption;
pub use input_reader::FuzzInput;
pub use parsers::fuzz_parsers;
pub use replay_attacks::{MessageCarrier, fuzz_replay_attacks, fuzz_replay_attacks_on};
pub use snapshot::fuzz_snapshot_restore;

/// A fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct FuzzTarget {
    /// The name of the fuzz target, which is also the name of its corpus directory.
    pub name: &'static str,
    /// Runs the target on one input.
    ///
    /// # Panics
    ///
    /// Panics if an invariant is violated, which indicates a bug in the library.
    pub run: fn(&[u8]),
}

/// All fuzz targets.
pub const TARGETS: &[FuzzTarget] = &[
    FuzzTarget { name: "decode", run: fuzz_parsers },
    FuzzTarget { name: "node", run: fuzz_node },
    FuzzTarget { name: "misuse", run: fuzz_misuse },
    #[cfg(feature = "simulator")]
    FuzzTarget { name: "cluster", run: fuzz_cluster },
    FuzzTarget { name: "encrypted", run: fuzz_encryption },
    FuzzTarget { name: "replay_attacks", run: fuzz_replay_attacks },
    FuzzTarget { name: "snapshot", run: fuzz_snapshot_restore },
];

#[inline]
fn fuzz_node(bytes: &[u8]) {
    node::fuzz(bytes);
}

#[inline]
fn fuzz_misuse(bytes: &[u8]) {
    node::fuzz_misuse(bytes);
}
