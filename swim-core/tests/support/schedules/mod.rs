//! The driver of the adapters' generated tests: it searches, shrinks, saves and replays schedules.

mod recorder;

use std::env;
use std::ops::Range;

use ron::ser::PrettyConfig;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::recorder::{Violation, fail, has_failed, trace};
use crate::{replay_saved_cases, search_seeds, test_rng_seeds};

const REPLAY_VARIABLE: &str = "SWIM_SCHEDULE";
/// How many lines of its trace a failure shows, unless `SWIM_LINES` is set.
const DEFAULT_LINES: usize = 40;

/// A deterministic test case that can be generated, simplified and saved.
pub trait Case: Serialize + DeserializeOwned {
    /// The arguments of `cargo test` that select the test that calls [`search`].
    const TEST: &str;
    /// The directory of the saved cases, in `proptest-regressions`.
    const DIRECTORY: &str;

    /// Generates a case.
    fn from_seed(seed: u64) -> Self;

    /// Returns the cases that are one change simpler. They must never lead back to this one.
    fn simplifications(&self) -> Vec<Self>;

    /// Runs the case on this thread. It fails through [`fail`], [`require!`](crate::require) or a
    /// panic in any task.
    fn run(&self);
}

/// Runs the case in `SWIM_SCHEDULE`, or else the seeds in `SWIM_SEED`, or else `default_seeds`.
pub fn search<C: Case>(default_seeds: Range<u64>) {
    if let Ok(text) = env::var(REPLAY_VARIABLE) {
        return replay::<C>(&text).unwrap_or_else(|report| panic!("{report}"));
    }
    search_seeds(
        test_rng_seeds(default_seeds),
        C::DIRECTORY,
        |seed| check(&C::from_seed(seed)),
        |seed, violation| {
            let (case, violation) = shrink(C::from_seed(seed), violation);
            (to_ron(&case, Some(PrettyConfig::new().depth_limit(2))), explain(&case, violation))
        },
    );
}

/// Runs the saved cases.
pub fn replay_saved<C: Case>() {
    replay_saved_cases(C::DIRECTORY, &replay::<C>);
}

fn replay<C: Case>(text: &str) -> Result<(), String> {
    let case: C = ron::from_str(text).map_err(|error| format!("invalid schedule: {error}"))?;
    check(&case).map_err(|violation| explain(&case, violation).to_string())
}

fn check(case: &impl Case) -> Result<(), Violation> {
    recorder::check(&|| case.run())
}

/// Returns a case that breaks the same rule, and has no simplification that does.
fn shrink<C: Case>(mut case: C, mut violation: Violation) -> (C, Violation) {
    let mut next = 0;
    let mut has_shrunk = false;
    loop {
        match case.simplifications().get_mut(next) {
            Some(simpler) => match check(simpler) {
                Err(other) if other.rule == violation.rule => {
                    std::mem::swap(&mut case, simpler);
                    violation = other;
                    has_shrunk = true;
                }
                _ => next += 1,
            },
            None if has_shrunk => {
                next = 0;
                has_shrunk = false;
            }
            None => return (case, violation),
        }
    }
}

/// Adds the events that led to the violation, and the command that replays it.
fn explain<C: Case>(case: &C, mut violation: Violation) -> Violation {
    let lines = recorder::collect_trace(&|| case.run());
    let shown = env::var("SWIM_LINES").ok().and_then(|count| count.parse().ok());
    let events = lines[lines.len().saturating_sub(shown.unwrap_or(DEFAULT_LINES))..].join("\n");
    let command = format!("{REPLAY_VARIABLE}='{}' cargo test {}", to_ron(case, None), C::TEST);
    violation.detail += &format!("\n{events}\nreplay with: {command}\n");
    violation
}

fn to_ron(case: &impl Case, layout: Option<PrettyConfig>) -> String {
    let mut text = String::new();
    case.serialize(&mut ron::Serializer::new(&mut text, layout).unwrap()).unwrap();
    text
}
