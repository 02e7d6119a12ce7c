//! Tests of leaves, which are nodes whose member table is smaller than the cluster. The simulator's
//! oracle checks its invariants after every step.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swim_protocol::internals::Rng;
use swim_protocol::{Node, NodeId};
use swim_sim::{CheckLevel, Cluster, Failure, Link, Scenario, storage, test_rng_seeds};

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
/// The number of nodes whose table can hold all members.
const FULL: usize = 30;
const LEAF_ROWS: usize = 8;

/// Statistics about the contents of the leaves' tables over time.
#[derive(Default)]
struct LeafStats {
    /// The largest table size observed.
    max_rows: usize,
    /// The live members currently in each leaf's table.
    listed: BTreeMap<usize, BTreeSet<NodeId>>,
    /// How often each member was added to the table of each leaf.
    admissions: BTreeMap<(usize, NodeId), u32>,
}

impl LeafStats {
    fn sample(&mut self, cluster: &Cluster, leaf: usize) {
        let Some(node) = cluster.node(leaf) else { return };
        self.max_rows = self.max_rows.max(node.members().count());
        let live =
            node.members().filter(|member| member.status.is_live() && member.id != node.id());
        let live: BTreeSet<_> = live.map(|member| member.id).collect();
        let before = self.listed.insert(leaf, live.clone()).unwrap_or_default();
        for new in live.difference(&before) {
            *self.admissions.entry((leaf, *new)).or_default() += 1;
        }
    }

    /// Returns the number of members that have ever been in the table of `leaf`.
    fn known_count(&self, leaf: usize) -> usize {
        self.admissions.keys().filter(|(by, _)| *by == leaf).count()
    }

    /// Returns the index of dispersion (variance divided by mean) of how often each member was
    /// added. It is 1 for a uniformly random selection.
    fn dispersion(&self, members: &[NodeId]) -> f64 {
        let admissions = |id: &NodeId| {
            let of = self.admissions.iter().filter(|((_, member), _)| member == id);
            f64::from(of.map(|(_, count)| count).sum::<u32>())
        };
        let counts: Vec<_> = members.iter().map(admissions).collect();
        let mean = |numbers: &[f64]| numbers.iter().sum::<f64>() / numbers.len() as f64;
        let mean_count = mean(&counts);
        let squares: Vec<_> = counts.iter().map(|count| (count - mean_count).powi(2)).collect();
        mean(&squares) / mean_count
    }
}

/// Runs a cluster with leaves in which `crashes` members crash at regular intervals and return
/// after a minute. Every fifth crashed member is a leaf. Over time, each leaf must list at least
/// `min_known` members.
fn check_leaves_under_churn(
    name: &'static str,
    (full, leaves, minutes): (usize, usize, u32),
    crashes: u32,
    min_known: usize,
) -> Outcome {
    for seed in test_rng_seeds(1..4) {
        let mut cluster = with_leaves(name, seed, (full, leaves, 32), 10)?;
        // Initially, each leaf holds the first members that its seed lists.
        cluster.run_for(60 * SECOND)?;
        let mut rng = Rng::new(seed);
        let mut crashed = BTreeSet::new();
        let mut down = VecDeque::new();
        let mut seen = LeafStats::default();
        let seconds = minutes * 60;
        for second in 0..seconds {
            if second * crashes / seconds != (second + 1) * crashes / seconds {
                let is_leaf = crashed.len() % 5 == 4;
                let victim = if is_leaf { full + rng.below(leaves) } else { rng.below(full) };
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
            (full..full + leaves).for_each(|leaf| seen.sample(&cluster, leaf));
        }
        for (_, victim) in down {
            cluster.restart(victim);
            cluster.join(victim, (victim + 1) % full);
        }
        let correct = cluster.run_until(300 * SECOND, Cluster::all_tables_agree)?;
        cluster.expect("all tables become correct", correct.is_some())?;
        cluster.expect("there is no false death", cluster.run_summary().false_deaths == 0)?;
        assert_eq!(seen.max_rows, 32, "seed {seed}");
        for leaf in (full..full + leaves).filter(|leaf| !crashed.contains(leaf)) {
            assert!(seen.known_count(leaf) >= min_known, "seed {seed}: {}", seen.known_count(leaf));
        }
        let stable = (0..full).filter(|node| !crashed.contains(node));
        let stable: Vec<_> = stable.map(|node| cluster.id(node)).collect();
        let dispersion = seen.dispersion(&stable);
        assert!(dispersion < 2.0, "seed {seed}: {dispersion}");
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn leaves_replace_members_and_full_tables_stay_correct() -> Outcome {
    let name = "leaves_replace_members_and_full_tables_stay_correct";
    check_leaves_under_churn(name, (190, 10, 10), 20, 90)
}

#[test]
#[ignore = "half a minute for each seed"]
fn twenty_leaves_among_a_thousand_members_stay_correct_for_half_an_hour() -> Outcome {
    let name = "twenty_leaves_among_a_thousand_members_stay_correct_for_half_an_hour";
    check_leaves_under_churn(name, (980, 20, 30), 60, 200)
}

/// Creates a converged cluster of thirty nodes with full views, plus `leaves` leaves.
fn settled(
    name: &'static str,
    seed: u64,
    (leaves, loss_permille): (usize, u16),
) -> Result<Cluster, Failure> {
    with_leaves(name, seed, (FULL, leaves, LEAF_ROWS), loss_permille)
}

/// Creates a converged cluster of `full` nodes with full views, plus leaves with `rows` rows each.
fn with_leaves(
    name: &'static str,
    seed: u64,
    (full, leaves, rows): (usize, usize, usize),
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
    for leaf in full..full + leaves {
        let id = cluster.random_id();
        cluster.add_node_with_storage(id, storage::server(capacity(leaf), 16));
        cluster.join(leaf, leaf * 37 % full);
    }
    let met = cluster.run_until(120 * SECOND, Cluster::all_tables_agree)?;
    cluster.expect("all nodes with a full view know all members", met.is_some())?;
    cluster.run_for(10 * SECOND)?;
    Ok(cluster)
}

#[test]
fn new_nodes_join_through_a_leaf() -> Outcome {
    let name = "new_nodes_join_through_a_leaf";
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

/// Most leaves do not know the suspect, and some accusers are leaves.
#[test]
fn a_crash_in_a_cluster_with_leaves_is_detected_by_all() -> Outcome {
    let name = "a_crash_in_a_cluster_with_leaves_is_detected_by_all";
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

/// The leaf restarts at the same incarnation before any member notices that it was gone. In half of
/// the cases the record of its former process wins. Only digests would reveal the difference, and a
/// leaf does not send them.
#[test]
fn a_leaf_that_restarts_quickly_is_recognized() -> Outcome {
    let name = "a_leaf_that_restarts_quickly_is_recognized";
    for seed in test_rng_seeds(1..21) {
        let mut cluster = settled(name, seed, (4, 0))?;
        cluster.crash_host(FULL);
        cluster.run_for(SECOND)?;
        cluster.restart(FULL);
        cluster.join(FULL, 0);
        let known = cluster.run_until(60 * SECOND, Cluster::all_tables_agree)?;
        println!("seed {seed}: known after {known:?}");
        cluster.expect("its new life is known to all", known.is_some())?;
        cluster.expect("it is a leaf again", cluster.node(FULL).is_some_and(Node::is_leaf))?;
    }
    Ok(())
}
