//! Replicated state on a node that is isolated from all other members.

use std::time::Duration;

use swim_extras_sim::{Layers, Replication};
use swim_protocol::Config;
use swim_sim::{Cluster, Failure, Link, Scenario, storage, test_rng_seeds};
use swim_state::EntryUpdate;

type Outcome = Result<(), Failure>;

/// Longer than a node in a cluster of eight takes to give up on all the others, and longer than the
/// tombstone timeout.
const OUTAGE: Duration = Duration::from_secs(1_200);
const RECOVERY_TIME: Duration = Duration::from_secs(60);

fn scenario(name: &'static str, seed: u64) -> Scenario {
    Scenario {
        config: Config::lan().with_isolation_timeout(Duration::MAX),
        ..Scenario::new(name, seed, storage::server(16, 0))
    }
}

/// Creates a converged cluster in which each member has one state entry.
fn start(scenario: Scenario, members: usize) -> Result<Cluster, Failure> {
    let mut cluster = Layers::default().with_state().cluster(scenario);
    cluster.add_nodes(members);
    cluster.join_all(1);
    for node in 0..members {
        cluster.update_state(node, &[EntryUpdate { key: "grpc", value: Some(b"5000") }]).unwrap();
    }
    cluster.run_for(Duration::from_secs(30))?;
    Ok(cluster)
}

#[test]
fn an_isolated_member_keeps_the_entries_of_all_others() -> Outcome {
    let name = "an_isolated_member_keeps_the_entries_of_all_others";
    for seed in test_rng_seeds(0..6) {
        let members = [4, 5, 8][seed as usize % 3];
        let link = Link::lan().with_loss([0, 100][seed as usize % 2]);
        let mut cluster = start(Scenario { link, ..scenario(name, seed) }, members)?;
        cluster.network.partition(&[&[0]]);
        cluster.crash_host(members - 1);
        cluster.run_for(OUTAGE)?;

        cluster.expect("it is isolated", cluster.node(0).unwrap().is_isolated())?;
        let state = cluster.replicated_state(0).unwrap();
        let has_entries = (0..members).all(|it| state.get(cluster.id(it), "grpc").is_some());
        cluster.expect("it keeps their entries", has_entries)?;
        cluster.heal_and_converge()?;
    }
    Ok(())
}

#[test]
fn the_isolation_timeout_does_not_make_a_node_the_only_replica() -> Outcome {
    let name = "the_isolation_timeout_does_not_make_a_node_the_only_replica";
    let mut cluster = start(Scenario { config: Config::lan(), ..scenario(name, 0) }, 6)?;
    cluster.sleep(5, Duration::from_secs(400));
    cluster.run_for(Duration::from_secs(5))?;
    (1..6).for_each(|node| cluster.crash_host(node));
    cluster.run_for(Duration::from_secs(300) + OUTAGE)?;
    assert_eq!(cluster.node(0).unwrap().live_count(), 1);
    assert!(!cluster.with_replica(0, |replica, node, _| replica.is_only_replica(node)));
    Ok(())
}

#[test]
fn a_write_of_a_lone_survivor_needs_an_ack_until_an_operator_bootstraps_it() -> Outcome {
    let name = "a_write_of_a_lone_survivor_needs_an_ack_until_an_operator_bootstraps_it";
    let mut cluster = start(scenario(name, 0), 3)?;
    (1..3).for_each(|node| cluster.crash_host(node));
    cluster.run_for(Duration::from_secs(300))?;
    assert!(!cluster.with_replica(0, |replica, node, _| replica.is_only_replica(node)));
    cluster.with_replica(0, |replica, _, _| replica.bootstrap());
    cluster.run_for(RECOVERY_TIME)?;
    assert!(cluster.with_replica(0, |replica, node, _| replica.is_only_replica(node)));
    Ok(())
}

#[test]
fn a_new_member_gets_the_values_that_only_lost_members_replicated() -> Outcome {
    let name = "a_new_member_gets_the_values_that_only_lost_members_replicated";
    for isolation_timeout in [Duration::ZERO, Duration::MAX] {
        let config = Config::lan().with_isolation_timeout(isolation_timeout);
        let mut cluster = start(Scenario { config, ..scenario(name, 0) }, 5)?;
        let keys = Vec::from_iter((0..20).map(|number| number.to_string()));
        let values = Vec::from_iter(keys.iter().map(|key| EntryUpdate { key, value: Some(b"on") }));
        cluster.update_kv(1, &values).unwrap();
        cluster.run_for(RECOVERY_TIME)?;
        (1..5).for_each(|node| cluster.crash_host(node));
        cluster.run_for(OUTAGE)?;
        cluster.add_nodes(1);
        cluster.join(5, 0);
        let time = cluster
            .run_until(RECOVERY_TIME, |cluster| cluster.replica(5).unwrap().is_synchronized())?;
        let count = cluster.replica(5).unwrap().kv().stats().values;
        cluster
            .expect("it has all values when it is synchronized", time.is_some() && count == 20)?;
    }
    Ok(())
}
