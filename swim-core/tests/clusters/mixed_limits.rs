//! Clusters in which some members have the limits of a server, and others those of a device.

use std::time::Duration;

use swim_protocol::{NodeId, Status};
use swim_sim::{
    CheckLevel, Cluster, Failure, Name, Operation, Scenario, SimStorage, storage, test_rng_seeds,
};

type Outcome<T = ()> = Result<T, Failure>;

const SECOND: Duration = Duration::from_secs(1);
const SERVERS: usize = 5;
const DEVICES: usize = 7;
const EMBEDDED: SimStorage = storage::embedded(16, 32);

/// After ten minutes all tombstones have expired, so only seeds and lost peers remain.
#[test]
fn a_partition_heals() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        for (minority, secs) in [(&[5, 6, 7][..], 30), (&[5, 6, 7], 600), (&[0, 5, 6], 600)] {
            let mut cluster = mixed_cluster("mixed_limits::a_partition_heals", seed)?;
            let majority: Vec<_> = (0..cluster.len()).filter(|it| !minority.contains(it)).collect();
            cluster.network.partition(&[minority, &majority]);
            cluster.run_for(SECOND * secs)?;
            cluster.network.heal_partitions();
            let healed = cluster.run_until(SECOND * 240, Cluster::all_tables_complete)?;
            cluster.expect("the partition heals", healed.is_some())?;
        }
    }
    Ok(())
}

#[test]
fn a_device_soon_learns_the_new_addresses_of_many_members() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        let name = "a_device_soon_learns_the_new_addresses_of_many_members";
        let mut cluster = Cluster::new(Scenario::new(name, seed, storage::server(64, 32)));
        cluster.add_nodes(15);
        cluster.add_node_with_storage(NodeId::new(1_000), EMBEDDED);
        cluster.join_all(0);
        cluster.run_for(SECOND * 10)?;
        for node in 1..15 {
            cluster.apply(&Operation::RestartAtNewAddress { member: Name(node), seed: Name(0) })?;
        }
        cluster.expect_within(SECOND * 5, "all have moved", Cluster::all_see_the_truth)?;
    }
    Ok(())
}

/// The survivor has no relay left through which it could probe the old process.
#[test]
fn the_last_survivor_admits_a_member_that_restarts_at_another_address() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        let mut cluster = Cluster::new(Scenario::new("the_last_survivor_admits", seed, EMBEDDED));
        cluster.add_nodes(2);
        cluster.add_node_with_storage(NodeId::new(1_000), storage::server(64, 32));
        cluster.join_all(0);
        cluster.run_for(SECOND * 10)?;
        // The survivor sleeps through the gossip about this crash.
        cluster.sleep(0, SECOND * 20);
        cluster.crash_host(1);
        cluster.apply(&Operation::RestartAtNewAddress { member: Name(2), seed: Name(0) })?;
        cluster.heal_and_converge()?;
    }
    Ok(())
}

/// Lets node 0, the only server, sleep through `change`. There are too many devices for its own
/// probes to find the change in time.
fn sleep_among_devices(
    name: &'static str,
    seed: u64,
    change: fn(&mut Cluster),
) -> Outcome<Cluster> {
    let scenario = Scenario::new(name, seed, storage::embedded(128, 32));
    let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
    cluster.add_node_with_storage(NodeId::new(1_000), storage::server(128, 32));
    cluster.add_nodes(80);
    cluster.join_all(0);
    cluster.run_until_formed()?;
    cluster.sleep(0, SECOND * 25);
    cluster.run_for(SECOND * 2)?;
    change(&mut cluster);
    cluster.run_for(SECOND * 23)?;
    Ok(cluster)
}

#[test]
fn a_server_among_devices_learns_what_it_has_slept_through() -> Outcome {
    const GONE: usize = 8;
    let name = "a_server_among_devices_learns_what_it_has_slept_through";
    let changes: [fn(&mut Cluster); 3] = [
        |cluster| cluster.crash_host(GONE),
        |cluster| cluster.leave(GONE),
        // The number of members stays the same.
        |cluster| {
            cluster.crash_host(GONE);
            let new = cluster.add_node(NodeId::new(1_001));
            cluster.join(new, 1);
        },
    ];
    for seed in test_rng_seeds(0..2) {
        for change in changes {
            let mut cluster = sleep_among_devices(name, seed, change)?;
            cluster.expect_within(SECOND * 10, "the server notices", |cluster| {
                cluster.status_seen_by(0, GONE) != Some(Status::Alive)
                    && cluster.status_seen_by(0, cluster.len() - 1) == Some(Status::Alive)
            })?;
            cluster.expect_within(SECOND * 15, "all agree", Cluster::all_tables_agree)?;
        }
    }
    Ok(())
}

/// Creates five servers and seven embedded devices that have joined through the first server.
fn mixed_cluster(name: &'static str, seed: u64) -> Outcome<Cluster> {
    let mut cluster = Cluster::new(Scenario::new(name, seed, storage::server(64, 32)));
    cluster.add_nodes(SERVERS);
    for number in 0..DEVICES as u64 {
        cluster.add_node_with_storage(NodeId::new(1_000 + number), EMBEDDED);
    }
    cluster.join_all(0);
    let met = cluster.run_until(SECOND * 60, Cluster::all_tables_agree)?;
    cluster.expect("all meet", met.is_some())?;
    Ok(cluster)
}
