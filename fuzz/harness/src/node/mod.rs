//! The target `node`: a single node gets a list of operations, such as packets, timeouts, commands
//! and changes in how its peers behave.
//!
//! After each input, the node is compared with a model of `PROTOCOL.md` (`model`), and must keep
//! its invariants (`invariants`, `replies` and `phi`). The checks that scan the whole table run
//! after each operation.
//!
//! The target `misuse` adds floods, preloaded members and a driver that breaks its contract. Most
//! of these stop the model, so in one target they would crowd out the inputs that it can check.

mod driver;
// Shared as a file, because this target builds much faster without the simulator.
#[path = "../../../../swim-core/sim/src/checks/event_sequence.rs"]
mod event_sequence;
mod failure;
mod honest_peer;
mod invariants;
mod layer;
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

/// The input of the target `misuse`.
#[derive(Debug)]
pub struct MisuseCase(pub Case);

/// What a case that passes has exercised.
#[derive(Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The node's counters.
    pub stats: Stats,
    /// The rules that the model has applied.
    pub rules: BTreeSet<&'static str>,
    /// Why the model has stopped before the end of the case.
    pub stop: Option<&'static str>,
    /// The number of inputs that the node has handled.
    pub steps: usize,
    /// How many of them were compared with the model.
    pub compared_steps: usize,
    /// Whether the node has the limits of a microcontroller.
    pub is_device: bool,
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

/// Like [`fuzz`], but for the target `misuse`.
#[inline]
pub fn fuzz_misuse(bytes: &[u8]) -> Outcome {
    let case = MisuseCase::arbitrary(&mut Unstructured::new(bytes)).expect("all bytes are a case");
    case.0.check().unwrap_or_else(|failure| panic!("{failure}"))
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
        let table = self.setup.table;
        let rows = Growable::new(table.limits().rows, table.limits().metadata_len);
        if !table.is_device() {
            return driver::run(self, rows, true, log).0;
        }
        let (outcome, outputs) =
            driver::run(self, WithLimits::new(rows, EmbeddedLimits), true, log);
        if table == Table::Embedded8 {
            let (fixed, fixed_outputs) = driver::run(self, Fixed::<8, 16>::new(), false, None);
            assert_eq!(
                (fixed.stats, fixed_outputs),
                (outcome.stats, outputs),
                "fixed and growable storage behave differently"
            );
        }
        outcome
    }

    /// Unlike a derived list, which ends at random, the operations use up the fuzzer's input.
    fn decode(bytes: &mut Unstructured<'_>, has_misuse: bool) -> arbitrary::Result<Self> {
        let mut case = Self { setup: bytes.arbitrary()?, operations: Vec::new() };
        while !bytes.is_empty() && case.operations.len() < MAX_OPERATIONS {
            let is_misuse = has_misuse && bytes.ratio(1_u8, 4)?;
            let operation = if is_misuse {
                Operation::Misuse(bytes.arbitrary()?)
            } else {
                bytes.arbitrary()?
            };
            case.operations.push(operation);
        }
        Ok(case)
    }
}

impl Arbitrary<'_> for Case {
    fn arbitrary(bytes: &mut Unstructured<'_>) -> arbitrary::Result<Self> {
        Self::decode(bytes, false)
    }
}

impl Arbitrary<'_> for MisuseCase {
    fn arbitrary(bytes: &mut Unstructured<'_>) -> arbitrary::Result<Self> {
        Case::decode(bytes, true).map(Self)
    }
}

/// Writes one operation per line, which is what `cargo fuzz fmt` shows.
impl fmt::Debug for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?}", self.setup)?;
        self.operations.iter().try_for_each(|operation| writeln!(f, "{operation:?}"))
    }
}
