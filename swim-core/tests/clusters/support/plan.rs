//! Random plans: a cluster, and a schedule of faults of every kind.

use std::ops::Range;

use proptest::prelude::*;
use swim_protocol::Config;
use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing};
use swim_sim::{Cluster, ClusterAction, Failure, Scenario, SimStorage, storage};

use super::schedule;

/// Returns a strategy that generates every kind of action.
pub fn any_action() -> impl Strategy<Value = ClusterAction> {
    let node = any::<u8>();
    prop_oneof![
        20 => schedule::action(),
        4 => (500..45_000u16).prop_map(ClusterAction::Wait),
        1 => Just(ClusterAction::OutlastTombstones),
        1 => (node, node).prop_map(|(one, other)| ClusterAction::CrashAllBut(one, other)),
        1 => node.prop_map(ClusterAction::LeaveAndExit),
        1 => node.prop_map(ClusterAction::Mute),
        1 => node.prop_map(ClusterAction::Kill),
        1 => (node, 0..400u16).prop_map(|(node, millis)| ClusterAction::DelayReads(node, millis)),
        1 => (node, -20_000..60_000i32)
            .prop_map(|(node, millis)| ClusterAction::JumpClock(node, millis)),
        1 => (node, node).prop_map(|(node, seconds)| ClusterAction::Sleep(node, seconds)),
        1 => node.prop_map(ClusterAction::Wake),
        1 => (node, node).prop_map(|(node, other)| ClusterAction::Forget(node, other)),
        1 => node.prop_map(ClusterAction::SetLoss),
        1 => (node, node).prop_map(|(node, seed)| ClusterAction::Join(node, seed)),
        1 => (node, node).prop_map(|(node, seed)| ClusterAction::RestartOnAnotherPort(node, seed)),
        1 => node.prop_map(ClusterAction::SaveSnapshot),
        1 => node.prop_map(ClusterAction::RestartFromSnapshot),
        1 => (node, node, node)
            .prop_map(|(node, of, seed)| ClusterAction::ReuseAddress(node, of, seed)),
        1 => (node, node).prop_map(|(node, seed)| ClusterAction::AddDuplicateId(node, seed)),
    ]
}

/// A fault schedule for a cluster of `count` nodes.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub count: usize,
    /// Whether the faults start only after all nodes have joined.
    pub starts_formed: bool,
    /// The node whose RTT to all others is just below `probe_timeout`.
    pub distant: Option<usize>,
    pub multi_homed: Option<usize>,
    pub actions: Vec<ClusterAction>,
}

pub fn plan() -> impl Strategy<Value = Plan> {
    plan_with(3..8, prop::collection::vec(any_action(), 0..24))
}

/// Returns a strategy for clusters that are too large for
/// [their tables](Plan::run_with_partial_views).
pub fn large_plan() -> impl Strategy<Value = Plan> {
    let actions = prop_oneof![
        prop::collection::vec(any_action(), 0..16),
        prop::collection::vec(outage(), 1..3).prop_map(|it| it.concat()),
    ];
    plan_with(13..30, actions)
}

pub fn plan_with(
    count: Range<usize>,
    actions: impl Strategy<Value = Vec<ClusterAction>>,
) -> impl Strategy<Value = Plan> {
    let node = prop::option::weighted(0.4, 0..2usize);
    (any::<u64>(), count, prop::bool::weighted(0.8), node.clone(), node, actions).prop_map(
        |(seed, count, starts_formed, distant, multi_homed, actions)| Plan {
            seed,
            count,
            starts_formed,
            distant,
            multi_homed,
            actions,
        },
    )
}

/// Returns a strategy for one outage: a fault, something that happens meanwhile, and the recovery.
/// Independent actions rarely line up like this.
pub fn outage() -> impl Strategy<Value = [ClusterAction; 5]> {
    let node = 0..4u8;
    let fault = prop_oneof![
        3 => any::<u64>().prop_map(ClusterAction::Partition),
        3 => (1..8u64).prop_map(ClusterAction::Partition),
        2 => node.clone().prop_map(ClusterAction::Mute),
        1 => (node.clone(), any::<u8>()).prop_map(|(node, secs)| ClusterAction::Sleep(node, secs)),
        1 => (node.clone(), node.clone()).prop_map(|(a, b)| ClusterAction::CrashAllBut(a, b)),
        1 => node.prop_map(ClusterAction::ChangeAddress),
    ];
    let meanwhile = prop_oneof![
        2 => Just(ClusterAction::Wait(0)),
        2 => any::<u8>().prop_map(ClusterAction::LeaveAndExit),
        1 => any::<u8>().prop_map(ClusterAction::Crash),
    ];
    let wait = prop_oneof![500..5_000u16, 5_000..65_000u16].prop_map(ClusterAction::Wait);
    (fault, meanwhile, wait.clone(), wait).prop_map(|(fault, meanwhile, duration, recovery)| {
        [fault, meanwhile, duration, ClusterAction::Heal, recovery]
    })
}

impl Plan {
    pub fn scenario(&self, storage: SimStorage) -> Scenario {
        let scenario = Scenario::new("invariants", self.seed, storage);
        Scenario { config: Config::local(), max_drift_ppm: 200, checks_lists: true, ..scenario }
    }

    pub fn cluster(&self, scenario: Scenario) -> Cluster {
        self.cluster_with(scenario, |_| {})
    }

    /// Runs the schedule on tables of 12 rows, and waits for convergence. `install` is called with
    /// the empty cluster.
    pub fn run_with_partial_views(
        &self,
        is_encrypted: bool,
        install: fn(&mut Cluster),
    ) -> Result<Cluster, Failure> {
        let keys = is_encrypted.then_some(one_key as fn(usize) -> _);
        let scenario = Scenario { keys, ..self.scenario(storage::embedded(12, 8)) };
        let mut cluster = self.cluster_with(scenario, install);
        self.actions.iter().try_for_each(|action| cluster.apply_action(*action))?;
        cluster.heal_and_converge()?;
        Ok(cluster)
    }

    fn cluster_with(&self, scenario: Scenario, install: fn(&mut Cluster)) -> Cluster {
        let mut cluster = Cluster::new(scenario);
        install(&mut cluster);
        cluster.add_nodes(self.count);
        if let Some(node) = self.distant {
            cluster.network.set_distant_node(node, scenario.config.probe_timeout * 9 / 10);
        }
        if let Some(node) = self.multi_homed {
            cluster.make_multi_homed(node);
        }
        cluster.join_all(0);
        if self.starts_formed {
            cluster.run_until_formed().unwrap_or_else(|failure| panic!("{failure}"));
        }
        cluster
    }
}

pub fn one_key(_node: usize) -> (KeyRing, EncryptionMode) {
    (KeyRing::new(Key::new([1; KEY_LEN])), EncryptionMode::Require)
}

/// Converts a simulator failure into a proptest failure.
pub fn to_test_result<T>(outcome: Result<T, Failure>) -> Result<T, TestCaseError> {
    outcome.map_err(|failure| TestCaseError::fail(failure.to_string()))
}
