//! Runs the fuzz drivers without a fuzzer, on random programs and on the corpus, so that every test
//! run covers the inputs that the fuzzer has found.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use swim_fuzz_harness::{TARGETS, replay_corpus};
use swim_protocol::Stats;
use swim_test_support::random_cases;

/// Counters that no input to the `node` and `cluster` fuzz targets can increment.
const UNREACHABLE_COUNTERS: [&str; 1] = [
    // All addresses in these targets are reachable. Only IPv4-only embedded devices see unreachable
    // ones.
    "ignored_unreachable",
];

/// Detects a stale corpus. After a driver change the same bytes mean something else, and a new
/// protocol rule has no input yet. In both cases a counter stays at zero.
#[test]
fn the_fuzz_corpus_passes_and_increments_every_node_counter() {
    let mut stats =
        replay_corpus(&fuzz_directory(), "node", swim_fuzz_harness::fuzz_node_with_stats);
    stats.extend(
        replay_corpus(&fuzz_directory(), "cluster", swim_fuzz_harness::fuzz_cluster_with_stats)
            .into_iter()
            .flatten(),
    );
    let raised = stats.into_iter().flatten().filter(|&(_, value)| value > 0);
    let raised: BTreeSet<_> = raised.map(|(name, _)| name).collect();
    let names = Stats::<u64>::default().into_iter().map(|(name, _)| name);
    let zero: Vec<_> = names.filter(|name| !raised.contains(name)).collect();
    assert_eq!(zero, UNREACHABLE_COUNTERS, "regenerate the corpus: see CONTRIBUTING.md");
}

#[test]
fn the_fuzz_corpus_passes_for_all_other_targets() {
    for target in TARGETS.iter().filter(|target| !["node", "cluster"].contains(&target.name)) {
        replay_corpus(&fuzz_directory(), target.name, target.run);
    }
}

#[test]
fn every_fuzz_target_has_a_driver() {
    let manifest =
        fs::read_to_string(fuzz_directory().join("Cargo.toml")).expect("fuzz/Cargo.toml");
    let listed = manifest.lines().filter_map(|line| line.strip_prefix("path = \"fuzz_targets/"));
    let listed: BTreeSet<_> = listed.filter_map(|rest| rest.strip_suffix(".rs\"")).collect();
    assert_eq!(listed, TARGETS.iter().map(|target| target.name).collect());
}

const FAILURES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../proptest-regressions/programs.txt");

proptest! {
    #![proptest_config(random_cases(200, FAILURES))]

    #[test]
    fn a_node_keeps_its_invariants_for_any_input(
        program in prop::collection::vec(any::<u8>(), 0..1_000),
    ) {
        swim_fuzz_harness::fuzz_node(&program);
    }

    #[test]
    fn random_programs_violate_no_invariant(
        target in prop::sample::select(TARGETS),
        program in prop::collection::vec(any::<u8>(), 0..400),
    ) {
        (target.run)(&program);
    }
}

fn fuzz_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}
