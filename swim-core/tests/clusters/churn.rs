//! Schedules that are rich in restarts, copies, address changes and partitions, with every source
//! of epochs. A seed determines the whole case:
//!
//! ```sh
//! SWIM_SEED=0..30000 cargo test --test clusters churn::
//! ```

use std::sync::Mutex;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use swim_protocol::Config;
use swim_sim::{ClusterAction, EpochSource, Failure, Scenario, storage, test_rng_seeds};

use crate::faults::for_each_seed;
use crate::support::plan::{Plan, any_action, one_key, plan_with};

const NAME: &str = "member_lists_stay_right_and_converge_under_churn";

const EPOCH_SOURCES: [EpochSource; 3] =
    [EpochSource::Clock, EpochSource::BootCounter, EpochSource::Increasing];

/// All seeds run, so that a long search shows how many cases fail.
#[test]
fn member_lists_stay_right_and_converge_under_churn() -> Result<(), Failure> {
    let failed = Mutex::new(Vec::new());
    for_each_seed(test_rng_seeds(0..60), |seed| {
        let (scenario, plan) = generate(seed);
        if let Err(failure) = run(scenario, &plan) {
            let (plan, failure) = shrink(scenario, plan, failure);
            println!("seed {seed}, {:?}: {failure}\n{plan:?}\n", scenario.epochs);
            failed.lock().unwrap().push(seed);
        }
        Ok(())
    })?;
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
    Ok(())
}

/// Returns the case for a seed. Any six consecutive seeds combine each source of epochs with and
/// without a key.
fn generate(seed: u64) -> (Scenario, Plan) {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let runner = &mut TestRunner::new_with_rng(ProptestConfig::default(), rng);
    let strategy = (
        plan_with(3..8, prop::collection::vec(churn_action(), 0..24)),
        prop::sample::select(vec![Config::lan(), Config::lan_fast(), Config::local()]),
        prop::sample::select(vec![storage::server(64, 16), storage::embedded(32, 8)]),
    );
    let (plan, preset, storage) = strategy.new_tree(runner).unwrap().current();
    let plan = Plan { seed, ..plan };
    let scenario = Scenario {
        name: NAME,
        // A short tombstone timeout lets schedules outlast it cheaply.
        config: preset.with_tombstone_timeout(Config::local().tombstone_timeout),
        keys: seed.is_multiple_of(2).then_some(one_key as fn(usize) -> _),
        epochs: EPOCH_SOURCES[(seed % 3) as usize],
        ..plan.scenario(storage)
    };
    (scenario, plan)
}

fn churn_action() -> impl Strategy<Value = ClusterAction> {
    use ClusterAction::*;
    let node = any::<u8>();
    prop_oneof![
        12 => any_action(),
        6 => (0..3_000u16).prop_map(Wait),
        2 => (node, node).prop_map(|(node, seed)| Restart(node, seed)),
        2 => (node, node).prop_map(|(node, seed)| RestartAtAnotherAddress(node, seed)),
        2 => (node, node).prop_map(|(node, seed)| AddDuplicateId(node, seed)),
        2 => (node, node, node).prop_map(|(node, of, seed)| ReuseAddress(node, of, seed)),
        1 => node.prop_map(ChangeAddress),
        1 => node.prop_map(|members| Partition(members.into())),
    ]
}

fn run(scenario: Scenario, plan: &Plan) -> Result<(), Failure> {
    let mut cluster = plan.cluster(scenario);
    plan.actions.iter().try_for_each(|action| cluster.apply_action(*action))?;
    cluster.heal_and_converge()
}

/// Removes the actions that a failure does not need.
fn shrink(scenario: Scenario, mut plan: Plan, mut failure: Failure) -> (Plan, Failure) {
    for index in (0..plan.actions.len()).rev() {
        let mut shorter = plan.clone();
        shorter.actions.remove(index);
        if let Err(other) = run(scenario, &shorter) {
            plan = shorter;
            failure = other;
        }
    }
    (plan, failure)
}
