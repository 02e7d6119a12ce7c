//! Tests of devices whose member table is smaller than the cluster. The simulator's
//! oracle checks its invariants after every step.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use swim_protocol::Node;
use swim_protocol::internals::Rng;
use swim_sim::{
    CheckLevel, Cluster, Failure, Link, Name, Operation, Scenario, storage, test_rng_seeds,
};

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
/// The number of nodes whose table can hold all members.
const FULL: usize = 30;
const DEVICE_ROWS: usize = 8;

/// Runs a cluster with devices in which `crashes` members crash at regular intervals and return
/// after a minute. Every fifth crashed member is a device.
fn check_devices_under_churn(
    name: &'static str,
    (full, devices, minutes): (usize, usize, u32),
    crashes: u32,
) -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let mut cluster = with_devices(name, seed, (full, devices, 32), 10)?;
        // Initially, each device holds the first members that its seed lists.
        cluster.run_for(60 * SECOND)?;
        let mut rng = Rng::new(seed);
        let mut crashed = BTreeSet::new();
        let mut down = VecDeque::new();
        let seconds = minutes * 60;
        for second in 0..seconds {
            if second * crashes / seconds != (second + 1) * crashes / seconds {
                let is_device = crashed.len() % 5 == 4;
                let victim = if is_device { full + rng.below(devices) } else { rng.below(full) };
                if crashed.insert(victim) {
                    cluster.crash_host(victim);
                    down.push_back((second + 60, victim));
                }
            }
            if down.front().is_some_and(|(due, _)| *due <= second) {
                let victim = down.pop_front().map_or(0, |(_, victim)| victim);
                cluster.restart(victim);
                cluster.join(victim, rng.below(full));
            }
            cluster.run_for(SECOND)?;
        }
        for (_, victim) in down {
            cluster.restart(victim);
            cluster.join(victim, (victim + 1) % full);
        }
        let correct = cluster.run_until(300 * SECOND, Cluster::all_tables_agree)?;
        cluster.expect("all tables become correct", correct.is_some())?;
        cluster.expect("there is no false death", cluster.run_summary().false_deaths == 0)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn all_tables_stay_correct_under_churn() -> Outcome {
    let name = "all_tables_stay_correct_under_churn";
    check_devices_under_churn(name, (190, 10, 10), 20)
}

#[test]
#[ignore = "half a minute for each seed"]
fn nightly_twenty_devices_among_a_thousand_members_stay_correct_for_half_an_hour() -> Outcome {
    let name = "nightly_twenty_devices_among_a_thousand_members_stay_correct_for_half_an_hour";
    check_devices_under_churn(name, (980, 20, 30), 60)
}

/// Creates a converged cluster of thirty nodes with full views, plus `devices` devices.
fn settled(
    name: &'static str,
    seed: u64,
    (devices, loss_permille): (usize, u16),
) -> Result<Cluster, Failure> {
    with_devices(name, seed, (FULL, devices, DEVICE_ROWS), loss_permille)
}

/// Creates a converged cluster of `full` nodes with full views, plus devices with `rows` rows each.
fn with_devices(
    name: &'static str,
    seed: u64,
    (full, devices, rows): (usize, usize, usize),
    loss_permille: u16,
) -> Result<Cluster, Failure> {
    let capacity = move |node: usize| if node < full { 2 * full + 4 } else { rows };
    let scenario = Scenario::new(name, seed, storage::server(0, 0));
    let link = Link::lan().with_loss(loss_permille);
    let mut cluster = Cluster::new(Scenario { link, checks: CheckLevel::Light, ..scenario });
    for node in 0..full {
        let id = cluster.random_id();
        cluster.add_node_with_storage(id, storage::server(capacity(node), 16));
    }
    cluster.fill_tables();
    for device in full..full + devices {
        let id = cluster.random_id();
        cluster.add_node_with_storage(id, storage::server(capacity(device), 16));
        cluster.join(device, device * 37 % full);
    }
    let met = cluster.run_until(120 * SECOND, Cluster::all_tables_agree)?;
    cluster.expect("all nodes with a full view know all members", met.is_some())?;
    cluster.run_for(10 * SECOND)?;
    Ok(cluster)
}

#[test]
fn new_nodes_join_through_a_device() -> Outcome {
    let name = "new_nodes_join_through_a_device";
    for seed in test_rng_seeds(1..6) {
        for loss_permille in [0, 200] {
            let mut cluster = settled(name, seed, (4, loss_permille))?;
            for unknown_node in 0..4 {
                let id = cluster.random_id();
                let joiner = cluster.add_node_with_storage(id, storage::server(64, 16));
                cluster.join(joiner, FULL + unknown_node % 2);
            }
            let met = cluster.run_until(60 * SECOND, Cluster::all_tables_agree)?;
            println!("seed {seed}, {loss_permille} permille lost: met after {met:?}");
            cluster.expect("all know the new nodes, and they know all", met.is_some())?;
        }
    }
    Ok(())
}

/// Within each group, all digests are equal, and the device does not gossip the members it adds.
#[test]
fn groups_that_share_only_a_device_merge() -> Outcome {
    let name = "groups_that_share_only_a_device_merge";
    let (device, other_group) = (FULL, FULL + 1..2 * FULL);
    for seed in test_rng_seeds(1..4) {
        let mut cluster = settled(name, seed, (1, 0))?;
        for node in other_group.clone() {
            let id = cluster.random_id();
            cluster.add_node_with_storage(id, storage::server(64, 16));
            cluster.join(node, other_group.start);
        }
        cluster.run_for(20 * SECOND)?;
        cluster.join(device, other_group.start);
        cluster.expect_within(120 * SECOND, "the groups merge", Cluster::all_tables_agree)?;
    }
    Ok(())
}

/// Most devices do not know the suspect, and some accusers are devices.
#[test]
fn a_crash_in_a_cluster_with_devices_is_detected_by_all() -> Outcome {
    let name = "a_crash_in_a_cluster_with_devices_is_detected_by_all";
    for seed in test_rng_seeds(1..6) {
        let mut cluster = settled(name, seed, (30, 10))?;
        for victim in [seed as usize, FULL + seed as usize] {
            cluster.crash_host(victim);
            let is_over = |cluster: &Cluster| {
                cluster
                    .statuses_seen_by_peers(victim)
                    .all(|(_, status)| status.is_none_or(|s| !s.is_live()))
            };
            let known = cluster.run_until(30 * SECOND, is_over)?;
            println!("seed {seed}: node {victim} was missed after {known:?}");
            cluster.expect("its death is known", known.is_some())?;
        }
        cluster.expect("there is no false death", cluster.run_summary().false_deaths == 0)?;
    }
    Ok(())
}

/// The device restarts at the same incarnation before any member notices that it was gone. In half
/// of the cases the record of its former process wins. Only digests would reveal the difference,
/// and a device does not send them.
#[test]
fn a_device_that_restarts_quickly_is_recognized() -> Outcome {
    let name = "a_device_that_restarts_quickly_is_recognized";
    for seed in test_rng_seeds(1..21) {
        let mut cluster = settled(name, seed, (4, 0))?;
        cluster.crash_host(FULL);
        cluster.run_for(SECOND)?;
        cluster.restart(FULL);
        cluster.join(FULL, 0);
        let known = cluster.run_until(60 * SECOND, Cluster::all_tables_agree)?;
        println!("seed {seed}: known after {known:?}");
        cluster.expect("its new life is known to all", known.is_some())?;
        cluster.expect(
            "its view is partial",
            cluster.node(FULL).is_some_and(Node::has_partial_view),
        )?;
    }
    Ok(())
}

#[test]
fn a_leave_in_a_fleet_is_not_reported_as_a_death() -> Outcome {
    let name = "a_leave_in_a_fleet_is_not_reported_as_a_death";
    for seed in test_rng_seeds(1..2) {
        let scenario = Scenario::new(name, seed, storage::embedded(32, 8));
        let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
        let gateway = cluster.random_id();
        cluster.add_node_with_storage(gateway, storage::server(128, 8));
        cluster.add_nodes(100);
        cluster.join_all(0);
        cluster.run_for(120 * SECOND)?;
        for device in 1..=10 {
            cluster.apply(&Operation::LeaveAndExit { member: Name(device) })?;
            cluster.run_for(10 * SECOND)?;
        }
        cluster.expect_within(70 * SECOND, "all notice the leaves", Cluster::all_tables_agree)?;
        cluster.expect("no member is reported dead", cluster.sum_stat(|stats| stats.died) == 0)?;
    }
    Ok(())
}
