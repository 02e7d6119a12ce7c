//! Runs the target `node` without a fuzzer, on random cases and on those that once failed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::{env, fs};

use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use swim_fuzz_harness::node::Case;
use swim_test_support::random_cases;

const SAVED_CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../proptest-regressions/node");

#[test]
fn a_node_keeps_its_invariants_for_any_input() {
    // A case shrinks itself, and is saved as its operations instead of a seed.
    let config = Config { failure_persistence: None, ..random_cases(600, "") };
    let rules = RefCell::new(BTreeMap::<_, usize>::new());
    let result = TestRunner::new(config).run(&any::<u64>().no_shrink(), |seed| {
        let outcome = Case::random(seed).check().map_err(|failure| {
            let path = format!("{SAVED_CASES}/{seed:016x}.ron");
            let text = ron::ser::to_string_pretty(&failure.case, pretty()).expect("a case");
            fs::write(&path, text + "\n").expect("the directory is writable");
            TestCaseError::fail(format!("{failure}\nThe case is saved as {path}"))
        })?;
        for rule in outcome.rules.into_iter().chain(outcome.stop) {
            *rules.borrow_mut().entry(rule).or_default() += 1;
        }
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
    println!("cases for each rule, and for each reason to stop the model: {:#?}", rules.borrow());
}

/// Runs the case in `SWIM_NODE_CASE`, or else all saved cases.
#[test]
fn saved_cases_pass() {
    if let Ok(text) = env::var("SWIM_NODE_CASE") {
        return check("SWIM_NODE_CASE", &text);
    }
    for entry in fs::read_dir(SAVED_CASES).expect("a directory") {
        let path = entry.expect("an entry").path();
        check(&path.to_string_lossy(), &fs::read_to_string(&path).expect("a text file"));
    }
}

fn check(source: &str, text: &str) {
    let case: Case = ron::from_str(text).unwrap_or_else(|error| panic!("{source}: {error}"));
    if let Err(failure) = case.check() {
        panic!("{source}\n{failure}");
    }
}

/// Puts each operation on a line of its own.
fn pretty() -> ron::ser::PrettyConfig {
    ron::ser::PrettyConfig::new().depth_limit(2)
}
