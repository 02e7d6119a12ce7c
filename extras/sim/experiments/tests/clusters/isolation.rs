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
fn a_new_member_synchronizes_from_a_lone_survivor() -> Outcome {
    let name = "a_new_member_synchronizes_from_a_lone_survivor";
    for isolation_timeout in [Duration::ZERO, Duration::MAX] {
        let config = Config::lan().with_isolation_timeout(isolation_timeout);
        let mut cluster = start(Scenario { config, ..scenario(name, 0) }, 5)?;
        (1..5).for_each(|node| cluster.crash_host(node));
        cluster.run_for(OUTAGE)?;
        cluster.add_nodes(1);
        cluster.join(5, 0);
        let time = cluster
            .run_until(RECOVERY_TIME, |cluster| cluster.replica(5).unwrap().is_synchronized())?;
        let has_entry = cluster.replicated_state(5).unwrap().get(cluster.id(0), "grpc").is_some();
        cluster.expect("it has the entry when it is synchronized", time.is_some() && has_entry)?;
    }
    Ok(())
}
