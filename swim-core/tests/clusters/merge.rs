//! Measures how long separate clusters take to merge after new nodes join through a seed in each.

use std::time::Duration;

use swim_sim::{CheckLevel, Cluster, Failure, Scenario, storage, test_rng_seeds};

type Outcome = Result<(), Failure>;

/// The maximum time from the joins until all member tables have converged.
const LIMIT: Duration = Duration::from_secs(5);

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
