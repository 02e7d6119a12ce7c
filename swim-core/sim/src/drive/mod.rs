//! The fuzz drivers. The fuzz targets call them, and tests replay the corpus with them.
//!
//! Each of the [`TARGETS`] interprets its bytes as a program. Nearly all bytes have a meaning, and
//! an inserted or removed byte changes little of the rest. The invariants are checked after each
//! step. A violation panics, so that the fuzzer detects it.

// Like in tests.
#![allow(clippy::expect_used, clippy::panic)]

mod bytes;
mod decode;
mod encrypted;
mod envelope;
mod exchanges;
mod memory;
mod messages;
mod monitor;
mod packet;
mod peer;
mod phi;
mod recordings;
mod settings;
mod snapshot;
mod solo;
mod together;
mod trace;
mod values;
mod views;

pub use decode::decode;
pub use encrypted::encrypted;
pub use messages::messages;
pub use recordings::recordings;
pub use snapshot::snapshot;
pub use solo::{node, node_stats};
pub use together::{cluster, cluster_stats};
pub use trace::trace;
pub use values::values;
pub use views::views;

use bytes::Bytes;

/// A fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The name of the fuzz target, and of the directory of its corpus.
    pub name: &'static str,
    /// Runs the bytes as a program.
    ///
    /// # Panics
    ///
    /// An invariant is violated: a bug in the library.
    pub run: fn(&[u8]),
}

/// All targets.
pub const TARGETS: &[Target] = &[
    Target { name: "decode", run: decode },
    Target { name: "node", run: node },
    Target { name: "cluster", run: cluster },
    Target { name: "encrypted", run: encrypted },
    Target { name: "messages", run: messages },
    Target { name: "recordings", run: recordings },
    Target { name: "snapshot", run: snapshot },
    Target { name: "trace", run: trace },
    Target { name: "values", run: values },
    Target { name: "views", run: views },
];
