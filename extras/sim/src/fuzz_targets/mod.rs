//! The fuzz targets of the layers, in the style of [`swim_fuzz_harness`]. The binaries in
//! `extras/fuzz` call them, and tests use them to replay the corpus.

mod consistent_views;
mod messages;
mod replay_attacks;
mod state;

use swim_fuzz_harness::FuzzTarget;

pub use consistent_views::fuzz_consistent_views;
pub use messages::fuzz_messaging;
pub use replay_attacks::fuzz_replay_attacks;
pub use state::fuzz_state;
pub use swim_fuzz_harness::replay_corpus;

/// All fuzz targets of the layers.
pub const TARGETS: &[FuzzTarget] = &[
    FuzzTarget { name: "messages", run: fuzz_messaging },
    FuzzTarget { name: "replay_attacks", run: fuzz_replay_attacks },
    FuzzTarget { name: "state", run: fuzz_state },
    FuzzTarget { name: "views", run: fuzz_consistent_views },
];
