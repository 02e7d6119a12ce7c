//! How fast member tables converge after nodes join, or connect separate clusters.

use std::time::Duration;

use swim_experiments::{ExperimentResult, SWIM_SIM};
use swim_protocol::encryption::{EncryptionMode, Key, KeyRing};
use swim_protocol::{Config, Node};
use swim_sim::{CheckLevel, Cluster, Failure, Scenario, storage, test_rng_seeds};

type Outcome = Result<(), Failure>;

/// The maximum time from the joins until all member tables have converged.
const LIMIT: Duration = Duration::from_secs(5);

// Short convergence tests: simultaneous joins, a late join, lost rows, a restart of all nodes, and
// a partition that outlasts the tombstone timeout.

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn run_experiment(line: &str) -> Vec<ExperimentResult> {
    SWIM_SIM.run_command_line(line).expect("an experiment")
}

/// Returns the longest time until all member tables were correct.
fn max_convergence_time(column: &ExperimentResult) -> f64 {
    let max_convergence_time = column.metric_value("all_views_correct_max_s");
    println!("{}: {max_convergence_time:?} s", column.command);
    max_convergence_time.unwrap_or(f64::INFINITY)
}

#[test]
fn a_hundred_nodes_join_through_one_seed() {
    let columns = run_experiment("views joins --loss 0,50,300 --limit 30s --nodes 101 --seeds 3");
    for (column, limit) in columns.iter().zip([6.0, 8.0, 25.0]) {
        assert!(max_convergence_time(column) <= limit);
        assert_eq!(column.metric_value("false_deaths"), Some(0.0));
    }
}

fn with_key(scenario: Scenario) -> Scenario {
    Scenario {
        keys: Some(|_| (KeyRing::new(Key::new([1; 32])), EncryptionMode::Require)),
        checks: CheckLevel::Light,
        ..scenario
    }
}

/// With a key, a member serves its table only to the nodes that it already lists.
fn join_at_once_with_a_key(name: &'static str, count: usize, limit: Duration) -> Outcome {
    let scenario = Scenario::new(name, 1, storage::server(count + 1, 0));
    let mut cluster = Cluster::new(with_key(scenario));
    cluster.add_nodes(count);
    cluster.join_all(0);
    let time = cluster.run_until(limit, |cluster| {
        let mut nodes = (0..count).filter_map(|node| cluster.node(node));
        nodes.all(|node| node.is_synchronized() && node.live_count() == count)
    })?;
    println!("{count} nodes are synchronized after {time:?}");
    cluster.expect("all have the whole table", time.is_some())
}

#[test]
fn a_hundred_nodes_with_a_key_join_at_once() -> Outcome {
    join_at_once_with_a_key("a_hundred_nodes_with_a_key", 100, seconds(6))
}

#[test]
#[ignore = "slow"]
fn a_thousand_nodes_with_a_key_join_at_once() -> Outcome {
    join_at_once_with_a_key("a_thousand_nodes_with_a_key", 1_000, seconds(20))
}

/// The source of its packets is not its advertised address, as with two interfaces, or behind a NAT
/// that forwards one port and sends from another.
#[test]
fn with_a_key_the_table_reaches_a_node_that_sends_from_another_address() -> Outcome {
    for seed in test_rng_seeds(0..4) {
        let scenario = Scenario::new("with_a_key_the_table_reaches", seed, storage::server(256, 0));
        let mut cluster = Cluster::new(with_key(scenario));
        cluster.add_nodes(200);
        cluster.fill_tables();
        cluster.add_nodes(1);
        cluster.make_multi_homed(200);
        if seed.is_multiple_of(2) {
            cluster.make_multi_homed(0);
        }
        cluster.join(200, 0);
        let time = cluster.run_until(seconds(2), |cluster| {
            cluster.node(200).is_some_and(|node| node.is_synchronized() && node.live_count() == 201)
        })?;
        println!("synchronized after {time:?}");
        cluster.expect("it has the whole table", time.is_some())?;
    }
    Ok(())
}

/// The nodes that join first must not depend on gossip to learn of the last ones.
#[test]
fn sixteen_nodes_that_start_at_once_converge_in_half_a_second() {
    let columns = run_experiment("views joins --within 100ms --limit 30s --nodes 16 --seeds 21");
    let median = columns[0].metric_value("all_views_correct_p50_s");
    assert!(median.is_some_and(|median| median <= 0.5), "{median:?}");
}

#[test]
fn two_nodes_join_with_small_datagrams() -> Outcome {
    let name = "two_nodes_join_with_small_datagrams";
    for seed in test_rng_seeds(1..4) {
        for (nodes, max_datagram_len) in [(2, 1_400), (2, 127), (33, 127)] {
            let config = Config::lan().with_max_datagram_len(max_datagram_len);
            let scenario = Scenario::new(name, seed, storage::server(64, 0));
            let mut cluster = Cluster::new(Scenario { config, ..scenario });
            cluster.add_nodes(nodes);
            cluster.join_all(0);
            let met = cluster.run_until(seconds(30), Cluster::all_tables_complete)?;
            cluster.expect("all know all", met.is_some())?;
        }
    }
    Ok(())
}

#[test]
fn a_joining_node_knows_the_cluster_before_the_cluster_knows_it() -> Outcome {
    let name = "a_joining_node_knows_the_cluster_before_the_cluster_knows_it";
    for seed in test_rng_seeds(1..4) {
        let mut cluster = Cluster::new(Scenario::new(name, seed, storage::server(128, 0)));
        cluster.add_nodes(100);
        cluster.fill_tables();
        cluster.run_for(seconds(60))?;
        cluster.add_nodes(1);
        cluster.join(100, 17);
        let knows_all = |cluster: &Cluster| cluster.node(100).map_or(0, Node::live_count) == 101;
        let own = cluster.run_until(seconds(2), knows_all)?;
        cluster.expect("it knows the cluster within two seconds", own.is_some())?;
        // More than a hundred rows of 20 bytes have arrived.
        let bytes = cluster.node_traffic(100).bytes_in;
        cluster.expect("it has a copy of the table", (2_000..100_000).contains(&bytes))?;
        let all = cluster.run_until(seconds(20), Cluster::all_tables_complete)?;
        cluster.expect("the cluster knows it", all.is_some())?;
    }
    Ok(())
}

#[test]
fn lost_table_rows_are_restored() {
    let line = "views lost-rows --rows 5 --forgetful 3 --limit 10s --nodes 64 --seeds 3";
    let max_convergence_time = max_convergence_time(&run_experiment(line)[0]);
    assert!(max_convergence_time > 0.0, "nothing was wrong");
    assert!(max_convergence_time <= 10.0);
}

#[test]
fn after_a_restart_of_all_nodes_only_the_current_processes_are_known() {
    for (options, limit) in [("", 5.0), ("--gone 3", 30.0), ("--gone 3 --port-unreachable", 30.0)] {
        let line = format!("views restarts {options} --limit 30s --nodes 60 --seeds 3");
        assert!(max_convergence_time(&run_experiment(&line)[0]) <= limit);
    }
}

#[test]
fn nodes_that_crashed_together_find_each_other_through_their_snapshots() {
    let columns = run_experiment("views outage --gone 4 --limit 1m --nodes 40 --seeds 3");
    assert!(max_convergence_time(&columns[0]) <= 60.0);
}

#[test]
fn halves_merge_after_their_tombstones_expired() -> Outcome {
    let name = "halves_merge_after_their_tombstones_expired";
    for seed in test_rng_seeds(1..3) {
        for minority in [20, 4] {
            let config = Config::lan().with_tombstone_timeout(seconds(30));
            let scenario = Scenario::new(name, seed, storage::server(64, 0));
            let checks = CheckLevel::Light;
            let mut cluster = Cluster::new(Scenario { config, checks, ..scenario });
            cluster.add_nodes(40);
            (0..3).for_each(|seed| cluster.join_all(seed * 13));
            cluster.run_for(seconds(60))?;
            cluster.network.partition(&[&Vec::from_iter(0..minority)]);
            cluster.run_for(seconds(120))?;
            let rows = |node| cluster.node(node).map_or(0, |node| node.members().count());
            let is_forgotten = rows(0) == minority && rows(39) == 40 - minority;
            cluster.expect("no half remembers the other one", is_forgotten)?;
            cluster.network.heal_partitions();
            let met = cluster.run_until(seconds(120), Cluster::all_tables_agree)?;
            println!("seed {seed}, {minority} in the minority: equal after {met:?}");
            cluster.expect("they are one cluster again", met.is_some())?;
        }
    }
    Ok(())
}

#[test]
fn sync_traffic_scales_with_the_number_of_changes() {
    let columns = run_experiment("idle --changes 0,1 --duration 1m --nodes 50 --seeds 1");
    let [quiet, busy] = [0, 1]
        .map(|column| columns[column].metric_value("bytes_per_node_and_second").unwrap_or(0.0));
    assert!(quiet > 20.0 && busy > 2.0 * quiet, "{quiet} {busy}");
}

// Measures how long separate clusters take to merge after new nodes join through a seed in each.

struct SeparateClusters<'a> {
    /// The size of each cluster.
    sizes: &'a [usize],
    joining_nodes: usize,
    /// How long the clusters have run before the joins.
    age: Duration,
}

impl SeparateClusters<'_> {
    fn merge(&self, name: &'static str, seed: u64) -> Outcome {
        let scenario = Scenario::new(name, seed, storage::server(2_048, 0));
        let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
        let first_members: Vec<usize> =
            self.sizes.iter().map(|&size| add_cluster(&mut cluster, size)).collect();
        cluster.run_for(self.age)?;
        for joiner in cluster.len()..cluster.len() + self.joining_nodes {
            cluster.add_nodes(1);
            first_members.iter().for_each(|&seed| _ = cluster.join(joiner, seed));
        }
        let taken = cluster.run_until(LIMIT, Cluster::all_tables_complete)?;
        println!("seed {seed}, {:?} members, {:?} old: {taken:?}", self.sizes, self.age);
        cluster.expect("all views are complete in time", taken.is_some())
    }
}

/// Adds a separate cluster of `size` nodes that join through its first node, and returns that node.
fn add_cluster(cluster: &mut Cluster, size: usize) -> usize {
    let first = cluster.len();
    cluster.add_nodes(size);
    (first + 1..first + size).for_each(|node| _ = cluster.join(node, first));
    first
}

#[test]
fn a_joining_node_merges_two_clusters_of_any_age() -> Outcome {
    let name = "a_joining_node_merges_two_clusters_of_any_age";
    for size in [1, 2, 3, 5, 20] {
        for age in [0, 1, 3, 14, 60].map(Duration::from_secs) {
            for seed in test_rng_seeds(1..6) {
                SeparateClusters { sizes: &[size; 2], joining_nodes: 1, age }.merge(name, seed)?;
            }
        }
    }
    Ok(())
}

#[test]
fn a_small_and_a_large_cluster_merge() -> Outcome {
    let name = "a_small_and_a_large_cluster_merge";
    let age = Duration::from_secs(14);
    for seed in test_rng_seeds(1..4) {
        SeparateClusters { sizes: &[2, 200], joining_nodes: 1, age }.merge(name, seed)?;
        SeparateClusters { sizes: &[200, 2], joining_nodes: 1, age }.merge(name, seed)?;
    }
    Ok(())
}

#[test]
fn joining_nodes_merge_many_clusters() -> Outcome {
    let name = "joining_nodes_merge_many_clusters";
    let age = Duration::from_secs(14);
    for seed in test_rng_seeds(1..4) {
        SeparateClusters { sizes: &[1, 2, 10, 30, 5], joining_nodes: 1, age }.merge(name, seed)?;
        SeparateClusters { sizes: &[10, 10, 10], joining_nodes: 8, age }.merge(name, seed)?;
    }
    Ok(())
}

#[test]
#[ignore = "takes minutes"]
fn nightly_two_clusters_with_a_thousand_members_merge() -> Outcome {
    let name = "nightly_two_clusters_with_a_thousand_members_merge";
    for seed in test_rng_seeds(1..6) {
        for age in [0, 3, 14, 60].map(Duration::from_secs) {
            SeparateClusters { sizes: &[500, 500], joining_nodes: 1, age }.merge(name, seed)?;
            SeparateClusters { sizes: &[5, 500], joining_nodes: 3, age }.merge(name, seed)?;
        }
    }
    Ok(())
}
