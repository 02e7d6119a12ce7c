//! Runs the layers' fuzz drivers without a fuzzer, on random programs and on the corpus.

use std::path::Path;

use proptest::prelude::*;
use swim_extras_sim::fuzz_targets::{self, TARGETS, replay_corpus};
use swim_test_support::random_cases;

const FUZZ_DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz");
const FAILURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../proptest-regressions/programs.txt");

#[test]
fn the_fuzz_corpus_passes_for_all_layers() {
    for target in TARGETS {
        replay_corpus(Path::new(FUZZ_DIRECTORY), target.name, target.run);
    }
}

proptest! {
    #![proptest_config(random_cases(200, FAILURES))]

    #[test]
    fn random_faults_break_no_guarantee_of_messages(
        mut program in prop::collection::vec(any::<u8>(), 100..400),
    ) {
        // An odd first byte would make the members hostile, which suspends the guarantees.
        program[0] &= !1;
        fuzz_targets::fuzz_messaging(&program);
    }

    #[test]
    fn random_programs_violate_no_invariant(
        target in prop::sample::select(TARGETS),
        program in prop::collection::vec(any::<u8>(), 0..400),
    ) {
        (target.run)(&program);
    }
}
