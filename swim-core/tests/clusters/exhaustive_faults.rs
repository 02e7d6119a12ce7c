//! Exhaustively injects one or two faults at every point of short three-member scenarios.
//!
//! Random histories find the likely bugs. These tests inject a fault before every single event, so
//! they also find bugs that depend on one exact moment. A failure reports where its faults were
//! injected.

use std::time::Duration;

use swim_protocol::Lifecycle;
use swim_sim::ClusterAction::{self, *};
use swim_sim::{CheckLevel, Cluster, Failure, Scenario, storage};

const SECOND: Duration = Duration::from_secs(1);
/// The time after which every suspicion has expired.
const SUSPICION_TIME: Duration = Duration::from_secs(6);
/// Allows for the case in which two of three members crash together and the last one waits for more
/// witnesses.
const MAX_CONVERGENCE_TIME: Duration = Duration::from_secs(150);

/// The actions before the one-second window in which faults are injected: a join, a leave, a
/// restart, a crash, and a second process with a member's ID.
const SCENARIOS: [&[ClusterAction]; 5] = [
    &[],
    &[Wait(1_500), Leave(2)],
    &[Wait(1_500), Restart(2, 0)],
    &[Wait(1_500), Kill(2)],
    &[Wait(1_500), AddDuplicateId(2, 0)],
];

/// One packet is lost, delayed or duplicated.
const PACKET_FAULTS: [ClusterAction; 3] =
    [DelayPacket(&[]), DelayPacket(&[300]), DelayPacket(&[0, 300])];

/// A fault, and the number of events that precede it.
type ScheduledFault = (usize, ClusterAction);

#[test]
fn no_single_fault_violates_an_invariant() {
    try_all(0);
}

#[test]
#[ignore = "slow"]
fn no_pair_of_nearby_faults_violates_an_invariant() {
    try_all(2);
}

#[test]
#[ignore = "takes a quarter of an hour"]
fn nightly_no_pair_of_faults_violates_an_invariant() {
    try_all(usize::MAX);
}

/// Tries every fault alone, and paired with every fault that follows it within `max_distance`
/// events.
fn try_all(max_distance: usize) {
    for scenario in SCENARIOS {
        let faults = faults(scenario).expect("no rule is broken without a fault");
        for (index, &first) in faults.iter().enumerate() {
            let near = faults[index..].iter().filter(|(event, _)| event - first.0 < max_distance);
            let pairs = near.map(|&second| vec![first, second]);
            for placement in std::iter::once(vec![first]).chain(pairs) {
                if let Err(failure) = run(scenario, &placement) {
                    panic!("{scenario:?}, then {placement:?}: {failure}");
                }
            }
        }
    }
}

/// Returns all possible packet faults and node faults for each event, in event order.
fn faults(scenario: &[ClusterAction]) -> Result<Vec<ScheduledFault>, Failure> {
    let mut cluster = start_scenario(scenario)?;
    let end = cluster.now().saturating_add(SECOND);
    let mut faults = Vec::new();
    for event in 0.. {
        let before = cluster.run_summary().counts;
        let Some(node) = cluster.step(end)? else { break };
        let (after, node) = (cluster.run_summary().counts, node as u8);
        if after.delivered > before.delivered {
            faults.extend(PACKET_FAULTS.map(|fault| (event, fault)));
        }
        if after.inputs > before.inputs {
            let of_node = [Kill(node), Restart(node, (node + 1) % 3), Leave(node)];
            faults.extend(of_node.map(|fault| (event + 1, fault)));
        }
    }
    faults.sort_by_key(|(event, _)| *event);
    Ok(faults)
}

/// Creates three members that join each other, then applies the scenario.
fn start_scenario(scenario: &[ClusterAction]) -> Result<Cluster, Failure> {
    let members = Scenario::new("exhaustive_faults", 1, storage::server(8, 8));
    let mut cluster = Cluster::new(Scenario {
        checks: CheckLevel::Light,
        death_after_leave_is_false: true,
        ..members
    });
    let joined = [AddNode, AddNode, AddNode, Join(1, 0), Join(2, 0)];
    joined.iter().chain(scenario).try_for_each(|&action| apply(&mut cluster, action))?;
    Ok(cluster)
}

/// Applies an action. A joining node gets all other nodes as seeds, because any of them may fail.
fn apply(cluster: &mut Cluster, action: ClusterAction) -> Result<(), Failure> {
    cluster.apply_action(action)?;
    let joined = match action {
        Join(node, _) | Restart(node, _) => node.into(),
        AddDuplicateId(..) => cluster.len() - 1,
        _ => return Ok(()),
    };
    for seed in (0..cluster.len()).filter(|&seed| seed != joined) {
        cluster.join(joined, seed);
    }
    Ok(())
}

fn run(scenario: &[ClusterAction], faults: &[ScheduledFault]) -> Result<(), Failure> {
    let mut cluster = start_scenario(scenario)?;
    let mut events = 0;
    for &(position, fault) in faults {
        for _ in events..position {
            cluster.step(cluster.now().saturating_add(SECOND))?;
            stop_departed_nodes(&mut cluster);
        }
        events = position;
        apply(&mut cluster, fault)?;
    }
    let end = cluster.now().saturating_add(SUSPICION_TIME);
    while cluster.now() < end {
        cluster.run_for(SECOND / 20)?;
        stop_departed_nodes(&mut cluster);
    }
    let agreed = cluster.run_until(MAX_CONVERGENCE_TIME, Cluster::all_tables_agree)?;
    cluster.expect("all member tables become equal", agreed.is_some())
}

/// Stops the processes of nodes that have left.
fn stop_departed_nodes(cluster: &mut Cluster) {
    for node in 0..cluster.len() {
        if cluster.node(node).is_some_and(|node| node.lifecycle() == Lifecycle::Left) {
            cluster.kill_process(node);
        }
    }
}
