//! Runs the fuzz drivers without a fuzzer: on the corpus, so that every test run covers what the
//! fuzzer has found, and on random programs.

use std::collections::BTreeSet;
use std::fs;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use swim_protocol::Stats;
use swim_sim::drive::{self, TARGETS};

use crate::random_cases::random_cases;

/// Counters that no input of the fuzz targets `node` and `cluster` can raise.
const UNREACHABLE_COUNTERS: [&str; 1] = [
    // All addresses of these targets are reachable. Only boards on IPv4 have others.
    "ignored_unreachable",
];

/// A changed driver gives the same bytes another meaning, and a new rule has no input yet. Both
/// show as a counter that stays zero.
#[test]
fn the_fuzz_corpus_passes_and_raises_every_counter_of_a_node() {
    let mut stats = replay("node", drive::node_stats);
    stats.extend(replay("cluster", drive::cluster_stats).into_iter().flatten());
    let raised = stats.into_iter().flatten().filter(|&(_, value)| value > 0);
    let raised: BTreeSet<_> = raised.map(|(name, _)| name).collect();
    let names = Stats::<u64>::default().into_iter().map(|(name, _)| name);
    let zero: Vec<_> = names.filter(|name| !raised.contains(name)).collect();
    assert_eq!(zero, UNREACHABLE_COUNTERS, "regenerate the corpus: see CONTRIBUTING.md");
}

#[test]
fn the_fuzz_corpus_passes_for_all_other_targets() {
    for target in TARGETS.iter().filter(|target| !["node", "cluster"].contains(&target.name)) {
        replay(target.name, target.run);
    }
}

#[test]
fn every_fuzz_target_has_a_driver() {
    let manifest = fs::read_to_string(fuzz().join("Cargo.toml")).expect("fuzz/Cargo.toml");
    let listed = manifest.lines().filter_map(|line| line.strip_prefix("path = \"fuzz_targets/"));
    let listed: BTreeSet<_> = listed.filter_map(|rest| rest.strip_suffix(".rs\"")).collect();
    assert_eq!(listed, TARGETS.iter().map(|target| target.name).collect());
}

const FAILURES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../../../proptest-regressions/programs.txt");

proptest! {
    #![proptest_config(random_cases(200, FAILURES))]

    #[test]
    fn a_node_keeps_its_invariants_for_any_input(
        program in prop::collection::vec(any::<u8>(), 0..1_000),
    ) {
        drive::node(&program);
    }

    #[test]
    fn random_programs_break_no_rule(
        target in prop::sample::select(TARGETS),
        program in prop::collection::vec(any::<u8>(), 0..400),
    ) {
        (target.run)(&program);
    }
}

/// Runs each file in the corpus of a target.
fn replay<T>(target: &str, run: fn(&[u8]) -> T) -> Vec<T> {
    let directory = fuzz().join("corpus").join(target);
    let entries = fs::read_dir(&directory).unwrap_or_else(|error| panic!("{directory:?}: {error}"));
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    assert!(!paths.is_empty(), "{target} has no corpus");
    paths.sort_unstable();
    let mut results = Vec::new();
    for path in paths {
        let bytes = fs::read(&path).expect("a file");
        let result = catch_unwind(|| run(&bytes));
        results.push(result.unwrap_or_else(|_| panic!("{} breaks a rule", path.display())));
    }
    results
}

fn fuzz() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../../fuzz")
}
