//! Paths that silently drop large packets (MTU black holes), and slow uplinks. All member tables
//! must become complete, and no member may be suspected.

use std::time::Duration;

use swim_sim::{CheckLevel, Cluster, Failure, Scenario, storage, test_rng_seeds};

type Outcome = Result<(), Failure>;

const MEMBERS: usize = 100;
/// The time within which all tables must be complete.
const LIMIT: Duration = Duration::from_secs(5);
/// Longer than any interval between two anti-entropy rounds.
const OBSERVATION_TIME: Duration = Duration::from_secs(30);

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn empty(name: &'static str, seed: u64) -> Cluster {
    let scenario = Scenario::new(name, seed, storage::server(256, 64));
    Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario })
}

/// Creates a converged cluster of a hundred members, plus one node at index [`MEMBERS`] that has
/// not joined.
fn with_unjoined_node(name: &'static str, seed: u64) -> Result<Cluster, Failure> {
    let mut cluster = empty(name, seed);
    cluster.add_nodes(MEMBERS);
    cluster.fill_tables();
    cluster.run_for(seconds(5))?;
    cluster.add_nodes(1);
    Ok(cluster)
}

/// Checks that all tables become complete and stay complete.
fn becomes_and_stays_complete(cluster: &mut Cluster) -> Outcome {
    becomes_complete(cluster)?;
    cluster.run_for(OBSERVATION_TIME)?;
    stays_complete(cluster)
}

fn becomes_complete(cluster: &mut Cluster) -> Outcome {
    let taken = cluster.run_until(LIMIT, Cluster::all_tables_complete)?;
    println!("complete after {taken:?}");
    cluster.expect("all tables are complete in time", taken.is_some())
}

fn stays_complete(cluster: &mut Cluster) -> Outcome {
    cluster.expect("all tables are still complete", cluster.all_tables_complete())?;
    cluster.expect("no member was suspected", cluster.sum_stat(|stats| stats.suspected) == 0)
}

#[test]
fn a_member_joins_over_paths_that_drop_large_packets() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        for mtu in [1_280, 1_000, 600] {
            let name = "a_member_joins_over_paths_that_drop_large_packets";
            let mut cluster = with_unjoined_node(name, seed)?;
            cluster.network.add_tunnel(&[MEMBERS], mtu);
            cluster.join(MEMBERS, 0);
            becomes_and_stays_complete(&mut cluster)?;
        }
    }
    Ok(())
}

#[test]
fn a_member_joins_through_a_slow_uplink() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let mut cluster = with_unjoined_node("a_member_joins_through_a_slow_uplink", seed)?;
        cluster.network.limit_uplink(MEMBERS, 512_000, seconds(3));
        cluster.join(MEMBERS, 0);
        becomes_and_stays_complete(&mut cluster)?;
    }
    Ok(())
}

/// All nodes start at once, so most packets are full of gossip.
#[test]
fn two_sites_become_one_cluster_over_a_tunnel() -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let mut cluster = empty("two_sites_become_one_cluster_over_a_tunnel", seed);
        cluster.add_nodes(MEMBERS);
        cluster.network.add_tunnel(&Vec::from_iter(0..MEMBERS / 2), 600);
        cluster.join_all(0);
        becomes_and_stays_complete(&mut cluster)?;
    }
    Ok(())
}

/// A third of the members change their metadata every second, so there is always more gossip than
/// fits in a small packet.
#[test]
#[ignore = "a minute"]
fn nightly_a_member_behind_a_tunnel_survives_ten_minutes_of_metadata_changes() -> Outcome {
    let name = "nightly_a_member_behind_a_tunnel_survives_ten_minutes_of_metadata_changes";
    for seed in test_rng_seeds(1..2) {
        let mut cluster = with_unjoined_node(name, seed)?;
        cluster.network.add_tunnel(&[MEMBERS], 600);
        cluster.join(MEMBERS, 0);
        becomes_complete(&mut cluster)?;
        for second in 0..600_usize {
            for member in (second % 3..MEMBERS).step_by(3) {
                cluster.set_metadata(member, format!("{second:060}").as_bytes());
            }
            cluster.run_for(seconds(1))?;
        }
        stays_complete(&mut cluster)?;
        let taken = cluster.run_until(LIMIT, Cluster::all_tables_agree)?;
        cluster.expect("all tables are equal in time", taken.is_some())?;
    }
    Ok(())
}
