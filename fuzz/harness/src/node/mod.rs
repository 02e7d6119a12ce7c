//! The target `node`: a single node gets a list of operations, such as packets, timeouts, commands
//! and changes in how its peers behave.
//!
//! After each input, the node is compared with a model of `PROTOCOL.md` (`model`), and must keep
//! its invariants (`invariants`, `replies` and `phi`). The checks that scan the whole table run
//! after each operation.

mod driver;
mod events;
mod failure;
mod honest_peer;
mod invariants;
mod model;
mod operations;
mod packets;
mod peers;
mod phi;
mod random;
mod recent_packets;
mod replies;
mod setup;

use core::fmt;
use std::collections::BTreeSet;

use arbitrary::{Arbitrary, Unstructured};
use serde::{Deserialize, Serialize};
use swim_protocol::Stats;
use swim_protocol::storage::{EmbeddedLimits, Fixed, Growable, WithLimits};

pub use failure::Failure;
use failure::Log;
use operations::Operation;
use setup::{Setup, Table};

/// Maximum number of operations in a case. The rest of the fuzzer's input is ignored.
const MAX_OPERATIONS: usize = 256;

/// The input of the target: how the node starts, and what happens to it.
#[derive(Clone, Serialize, Deserialize)]
pub struct Case {
    setup: Setup,
    operations: Vec<Operation>,
}

/// What a case that passes has exercised.
#[derive(Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The node's counters.
    pub stats: Stats,
    /// The rules that the model has applied.
    pub rules: BTreeSet<&'static str>,
    /// Why the model has stopped before the end of the case.
    pub stop: Option<&'static str>,
}

/// Runs the case that the fuzzer's input encodes.
///
/// # Panics
///
/// Panics with the [`Failure`] if the node breaks a rule.
#[inline]
pub fn fuzz(bytes: &[u8]) -> Outcome {
    let case = Case::arbitrary(&mut Unstructured::new(bytes)).expect("all bytes are a case");
    case.check().unwrap_or_else(|failure| panic!("{failure}"))
}

impl Case {
    /// Runs the case.
    ///
    /// # Errors
    ///
    /// If the node breaks a rule, returns a shorter case in which it does so too.
    #[inline]
    pub fn check(&self) -> Result<Outcome, Box<Failure>> {
        failure::catch_panic(|| self.run(None)).map_err(|_| Box::new(Failure::shrink(self.clone())))
    }

    // This function and its callers are inlined, so that its three types of node are compiled only
    // in the binaries that run them.
    #[inline]
    fn run(&self, log: Option<&Log>) -> Outcome {
        let embedded = |rows, len| WithLimits::new(Growable::new(rows, len), EmbeddedLimits);
        match self.setup.table {
            Table::Server16 => driver::run(self, Growable::new(16, 128), log).0,
            Table::Server200 => driver::run(self, Growable::new(200, 8), log).0,
            Table::Embedded1 => driver::run(self, embedded(1, 0), log).0,
            Table::Embedded8 => {
                let growable = driver::run(self, embedded(8, 16), log);
                let fixed = driver::run(self, Fixed::<8, 16>::new(), None);
                assert_eq!(fixed, growable, "fixed and growable storage behave differently");
                growable.0
            }
        }
    }
}

/// Unlike a derived list, which ends at random, the operations use up the fuzzer's input.
impl Arbitrary<'_> for Case {
    fn arbitrary(bytes: &mut Unstructured<'_>) -> arbitrary::Result<Self> {
        let mut case = Self { setup: bytes.arbitrary()?, operations: Vec::new() };
        while !bytes.is_empty() && case.operations.len() < MAX_OPERATIONS {
            case.operations.push(bytes.arbitrary()?);
        }
        Ok(case)
    }
}

/// Writes one operation per line, which is what `cargo fuzz fmt` shows.
impl fmt::Debug for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?}", self.setup)?;
        self.operations.iter().try_for_each(|operation| writeln!(f, "{operation:?}"))
    }
}
