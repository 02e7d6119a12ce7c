//! Exhaustively injects one or two faults at every point of short three-member scenarios.
//!
//! Random schedules find the likely bugs. These tests inject a fault before every single event, so
//! they also find bugs that depend on one exact moment. A failure reports where its faults were
//! injected.

use std::time::Duration;

use swim_protocol::Lifecycle;
use swim_sim::Operation::{self, *};
use swim_sim::{CheckLevel, Cluster, Failure, Name, Scenario, storage};

const SECOND: Duration = Duration::from_secs(1);
/// The time after which every suspicion has expired.
const SUSPICION_TIME: Duration = Duration::from_secs(6);
/// Allows for the case in which two of three members crash together and the last one waits for more
/// accusers.
const MAX_CONVERGENCE_TIME: Duration = Duration::from_secs(150);

const A: Name = Name(0);
const C: Name = Name(2);
const SETTLE: Operation = Wait { millis: 1_500 };

/// The operations before the one-second window in which faults are injected: a join, a leave, a
/// restart, a crash, and a second process with a member's ID.
const SCENARIOS: [&[Operation]; 5] = [
    &[],
    &[SETTLE, Leave { member: C }],
    &[SETTLE, Restart { member: C, seed: A }],
    &[SETTLE, Kill { member: C }],
    &[SETTLE, AddDuplicate { original: C, seed: A }],
];

/// One packet is lost, delayed or duplicated.
const PACKET_DELAYS: [&[u16]; 3] = [&[], &[300], &[0, 300]];

#[derive(Clone, Debug)]
enum Fault {
    Packet { delays: &'static [u16] },
    Node(Operation),
}

/// A fault, and the number of events that precede it.
type ScheduledFault = (usize, Fault);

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
        for (index, first) in faults.iter().enumerate() {
            let near = faults[index..].iter().filter(|(event, _)| event - first.0 < max_distance);
            let pairs = near.map(|second| vec![first.clone(), second.clone()]);
            for placement in std::iter::once(vec![first.clone()]).chain(pairs) {
                if let Err(failure) = run(scenario, &placement) {
                    panic!("{scenario:?}, then {placement:?}: {failure}");
                }
            }
        }
    }
}

/// Returns all possible packet faults and node faults for each event, in event order.
fn faults(scenario: &[Operation]) -> Result<Vec<ScheduledFault>, Failure> {
    let mut cluster = start_scenario(scenario)?;
    let end = cluster.now().saturating_add(SECOND);
    let mut faults = Vec::new();
    for event in 0.. {
        let before = cluster.run_summary().counts;
        let Some(node) = cluster.step(end)? else { break };
        let after = cluster.run_summary().counts;
        if after.delivered > before.delivered {
            faults.extend(PACKET_DELAYS.map(|delays| (event, Fault::Packet { delays })));
        }
        if after.inputs > before.inputs {
            let (member, seed) = (Name(node), Name((node + 1) % 3));
            let of_node = [Kill { member }, Restart { member, seed }, Leave { member }];
            faults.extend(of_node.map(|fault| (event + 1, Fault::Node(fault))));
        }
    }
    faults.sort_by_key(|(event, _)| *event);
    Ok(faults)
}

/// Creates three members that join each other, then applies the scenario.
fn start_scenario(scenario: &[Operation]) -> Result<Cluster, Failure> {
    let members = Scenario::new("exhaustive_faults", 1, storage::server(8, 8));
    let mut cluster = Cluster::new(Scenario {
        checks: CheckLevel::Light,
        death_after_leave_is_false: true,
        ..members
    });
    cluster.add_nodes(3);
    let joins = [1, 2].map(|node| Join { member: Name(node), seed: A });
    joins.iter().chain(scenario).try_for_each(|operation| apply(&mut cluster, operation))?;
    Ok(cluster)
}

/// Applies an operation. A joining node gets all others as seeds, because any of them may fail.
fn apply(cluster: &mut Cluster, operation: &Operation) -> Result<(), Failure> {
    cluster.apply(operation)?;
    let joined = match operation {
        Join { member, .. } | Restart { member, .. } => member.0,
        AddDuplicate { .. } => cluster.len() - 1,
        _ => return Ok(()),
    };
    for seed in (0..cluster.len()).filter(|&seed| seed != joined) {
        cluster.join(joined, seed);
    }
    Ok(())
}

fn run(scenario: &[Operation], faults: &[ScheduledFault]) -> Result<(), Failure> {
    let mut cluster = start_scenario(scenario)?;
    let mut events = 0;
    for &(position, ref fault) in faults {
        for _ in events..position {
            cluster.step(cluster.now().saturating_add(SECOND))?;
            stop_departed_nodes(&mut cluster);
        }
        events = position;
        match fault {
            Fault::Packet { delays } => cluster.delay_next_packet(delays),
            Fault::Node(operation) => apply(&mut cluster, operation)?,
        }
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
