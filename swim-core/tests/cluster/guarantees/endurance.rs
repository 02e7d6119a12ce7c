//! Long sequences of operations, which repeat each one more often than any fixed capacity allows.
//! A slot that is never released makes a later operation fail.

use proptest::prelude::*;
use swim_sim::Failure;
use swim_test_support::random_cases;

use crate::support::endurance::{Model, OPERATIONS, Operation, steps};

const FAILURES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../proptest-regressions/endurance.txt");

proptest! {
    #![proptest_config(random_cases(30, FAILURES))]

    #[test]
    fn operations_succeed_however_often_they_are_repeated(
        seed: u64,
        steps in steps(OPERATIONS.to_vec()),
    ) {
        run(seed, &steps)?;
    }
}

fn run(seed: u64, steps: &[(Operation, usize, u8)]) -> Result<(), Failure> {
    let mut model = Model::new(seed, |_| {})?;
    for &(operation, node, value) in steps {
        model.step(node, |model| model.apply(operation, node, value))?;
    }
    Ok(())
}
