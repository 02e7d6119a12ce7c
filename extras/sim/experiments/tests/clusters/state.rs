//! Per-node state: every member must hold exactly the entries of each live member, regardless of
//! cluster faults.

mod embedded;
mod memory_exhaustion;
mod stress;

use core::time::Duration;
use std::collections::BTreeMap;

use swim_extras_sim::{Layers, Replication};
use swim_protocol::internals::Rng;
use swim_sim::{BandwidthLimit, CheckLevel, Cluster, Link, Scenario, storage, test_rng_seeds};
use swim_state::{EntryUpdate, State};

type Sim = Cluster;
type Entries = BTreeMap<String, Vec<u8>>;

/// A timeout that is long enough for every test in this module.
const LIMIT: Duration = Duration::from_secs(300);

/// Creates an empty cluster with the state layer, on 1 Gbit/s links with latencies of 0.25 to
/// 0.75 ms.
fn cluster(loss_permille: u16, seed: u64) -> Sim {
    let scenario = Scenario::new("state", seed, storage::server(2_000, 0));
    let (min_latency, max_latency) = (Duration::from_micros(250), Duration::from_micros(750));
    let link = Link { min_latency, max_latency, ..Link::lan().with_loss(loss_permille) };
    let checks = CheckLevel::Light;
    let mut cluster = Layers::default().with_state().cluster(Scenario { link, checks, ..scenario });
    cluster.network.limit_bandwidth(BandwidthLimit::gigabit());
    cluster
}

/// The entries that each node has set.
#[derive(Default)]
struct Model(BTreeMap<usize, Entries>);

impl Model {
    fn set(&mut self, cluster: &mut Sim, node: usize, entries: &[(String, Option<Vec<u8>>)]) {
        let changes =
            entries.iter().map(|(key, value)| EntryUpdate { key, value: value.as_deref() });
        cluster.update_state(node, &changes.collect::<Vec<_>>()).unwrap();
        let expected = self.0.entry(node).or_default();
        for (key, value) in entries.iter().cloned() {
            match value {
                Some(value) => drop(expected.insert(key, value)),
                None => drop(expected.remove(&key)),
            }
        }
    }

    /// Sets `short` small entries and `long` entries of 10 kB.
    fn fill(&mut self, cluster: &mut Sim, node: usize, (short, long): (usize, usize)) {
        let mut rng = Rng::new(node as u64 + 1);
        let mut value = |len: usize| Some((0..len).map(|_| rng.next_u64() as u8).collect());
        let short = (0..short).map(|key| (format!("service-{key:03}"), value(50)));
        self.set(cluster, node, &short.collect::<Vec<_>>());
        for key in 0..long {
            self.set(cluster, node, &[(format!("plan-{key:03}"), value(10_000))]);
        }
    }

    /// Returns `true` if `viewer` holds exactly the entries of all live nodes.
    fn matches_at(&self, cluster: &Sim, viewer: usize) -> bool {
        let Some(state) = cluster.replicated_state(viewer) else { return true };
        let live = self.0.iter().filter(|(node, _)| cluster.is_running_member(**node));
        let mut live = live.map(|(node, entries)| (cluster.id(*node), entries));
        live.all(|(id, entries)| {
            let theirs = state.entries(id, "").map(|(key, value)| (&**key, &**value));
            theirs.eq(entries.iter().map(|(key, value)| (&**key, &**value)))
        })
    }

    fn matches_everywhere(&self, cluster: &Sim) -> bool {
        (0..cluster.len()).all(|viewer| self.matches_at(cluster, viewer))
    }

    /// Runs the cluster until every node holds every entry, and returns the elapsed time.
    fn run_until_replicated(&self, cluster: &mut Sim) -> Duration {
        run_until(cluster, |cluster| self.matches_everywhere(cluster))
    }
}

/// Like [`Cluster::run_until`], but checks only every 5 ms, because comparing all entries is slow.
fn run_until(cluster: &mut Sim, is_done: impl Fn(&Sim) -> bool) -> Duration {
    let start = cluster.now();
    while !is_done(cluster) {
        assert!(
            cluster.now().saturating_duration_since(start) < LIMIT,
            "{:?}",
            cluster.run_summary()
        );
        cluster.run_for(Duration::from_millis(5)).unwrap();
    }
    cluster.now().saturating_duration_since(start)
}

fn has_one_of_each(state: &State, cluster: &Sim, nodes: usize) -> bool {
    (0..nodes).all(|node| state.entries(cluster.id(node), "").next().is_some())
}

/// Creates a cluster whose members know each other and hold all of each other's entries.
fn filled(nodes: usize, loss_permille: u16, lens: (usize, usize)) -> (Sim, Model) {
    let (mut cluster, mut model) =
        (cluster(loss_permille, test_rng_seeds(1..2).start), Model::default());
    cluster.add_nodes(nodes);
    cluster.fill_tables();
    cluster.run_for(Duration::from_secs(5)).unwrap();
    (0..nodes).for_each(|node| model.fill(&mut cluster, node, lens));
    let spread = model.run_until_replicated(&mut cluster);
    println!("{nodes} members have all entries after {spread:?}");
    (cluster, model)
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Restarts a node, one time in ten with the generation of its previous process.
fn restart(cluster: &mut Sim, node: usize, rng: &mut Rng) {
    if rng.below(10) == 0 {
        cluster.repeat_generation(node);
    }
    cluster.restart(node);
    cluster.join(node, 0);
}

#[test]
#[ignore = "slow"]
fn a_new_member_gets_one_entry_per_member_first_and_the_rest_soon_after() {
    const NODES: usize = 50;
    let (mut cluster, model) = filled(NODES, 10, (20, 10));
    cluster.run_for(Duration::from_secs(60)).unwrap();
    let bytes: usize = model.0.values().flatten().map(|(key, value)| key.len() + value.len()).sum();
    let mut first_times = Vec::new();
    for turn in 0..5 {
        let id = cluster.random_id();
        let node = cluster.add_node(id);
        cluster.join(node, turn * 13);
        let has_one = |cluster: &Sim| {
            has_one_of_each(cluster.replicated_state(node).unwrap(), cluster, NODES)
        };
        let first = run_until(&mut cluster, has_one);
        let all = first + run_until(&mut cluster, |cluster| model.matches_at(cluster, node));
        let received = cluster.node_traffic(node).bytes_in as f64 / bytes as f64;
        println!("one of each after {first:?}, all after {all:?}, {received:.2} times the bytes");
        assert!(all <= millis(2_000) && received <= 1.1);
        first_times.push(first);
        assert!(
            run_until(&mut cluster, |it| it.replicated_state(node).unwrap().is_synchronized())
                < millis(2_000)
        );
    }
    // Check the median, because a lost packet is only retransmitted after a few hundred
    // milliseconds.
    first_times.sort();
    assert!(first_times[2] <= millis(300), "{first_times:?}");
}

#[test]
#[ignore = "slow"]
fn a_change_reaches_all_within_50_ms_and_an_equal_value_sends_nothing() {
    let (mut cluster, mut model) = filled(100, 0, (20, 0));
    cluster.run_for(Duration::from_secs(5)).unwrap();
    for turn in 0..20u8 {
        let change = [("service-000".to_owned(), Some(vec![turn; 20]))];
        model.set(&mut cluster, usize::from(turn), &change);
        assert!(model.run_until_replicated(&mut cluster) <= millis(50));
        cluster.run_for(millis(500)).unwrap();
    }
    let sent = |cluster: &Sim| cluster.replicated_state(3).unwrap().stats().bytes_sent;
    let before = sent(&cluster);
    model.set(&mut cluster, 3, &[("service-000".to_owned(), Some(vec![3; 20]))]);
    cluster.run_for(millis(500)).unwrap();
    assert_eq!(sent(&cluster), before);
}

#[test]
#[ignore = "slow"]
fn members_that_start_together_have_all_entries_despite_thirty_percent_loss() {
    for loss_permille in [10, 300] {
        let (mut cluster, mut model) = (cluster(loss_permille, 3), Model::default());
        cluster.add_nodes(50);
        cluster.join_all(0);
        (0..50).for_each(|node| model.fill(&mut cluster, node, (20, 2)));
        let spread = model.run_until_replicated(&mut cluster);
        println!("{loss_permille} permille lost: {spread:?}");
        assert!(spread < Duration::from_secs(if loss_permille == 300 { 30 } else { 5 }));
    }
}

#[test]
fn both_sides_of_a_healed_partition_get_each_others_changes() {
    let (mut cluster, mut model) = filled(40, 10, (20, 1));
    cluster.network.partition(&[&(0..20).collect::<Vec<_>>()]);
    for turn in 0..60 {
        let node = turn * 7 % 40;
        let keys = ["service-001", "service-002", "new"].map(str::to_owned);
        let values = [None, Some(vec![turn as u8; 30]), Some(vec![turn as u8])];
        model.set(&mut cluster, node, &keys.into_iter().zip(values).collect::<Vec<_>>());
        cluster.run_for(Duration::from_secs(10)).unwrap();
    }
    cluster.network.heal_partitions();
    assert!(model.run_until_replicated(&mut cluster) < Duration::from_secs(60));
}

#[test]
fn a_restarted_member_has_no_entries_from_its_former_process() {
    let (mut cluster, mut model) = filled(20, 10, (20, 0));
    let mut rng = Rng::new(5);
    for turn in 0..200usize {
        let node = 1 + rng.below(19);
        cluster.kill_process(node);
        cluster.run_for(millis(rng.below(300) as u64)).unwrap();
        restart(&mut cluster, node, &mut rng);
        model.0.remove(&node);
        // Every fourth process has no entries.
        if turn % 4 != 0 {
            let key = format!("service-{:03}", rng.below(30));
            model.set(&mut cluster, node, &[(key, Some(vec![turn as u8; 10]))]);
        }
        cluster.run_for(millis(rng.below(1_000) as u64)).unwrap();
    }
    for node in 1..20 {
        model.0.entry(node).or_default();
    }
    assert!(model.run_until_replicated(&mut cluster) < Duration::from_secs(30));
}

/// Entries are set and removed while members crash, restart and are partitioned, and while packets
/// are lost.
#[test]
fn random_histories_converge_to_equal_states() {
    const NODES: usize = 12;
    for seed in test_rng_seeds(0..3) {
        let (mut cluster, mut model) = (cluster(10, seed), Model::default());
        let mut rng = Rng::new(seed);
        cluster.add_nodes(NODES);
        cluster.join_all(0);
        for _ in 0..150 {
            let node = rng.below(NODES);
            match rng.below(12) {
                0 if node > 0 && cluster.is_running_member(node) => cluster.kill_process(node),
                1 => cluster.network.heal_partitions(),
                2 => {
                    let others: Vec<_> = (0..NODES).filter(|_| rng.below(2) == 0).collect();
                    cluster.network.partition(&[&others]);
                }
                _ if cluster.is_running_member(node) => {
                    let key = format!("key-{}", rng.below(8));
                    let len = if rng.below(8) == 0 { 20_000 } else { 30 };
                    let value = (rng.below(4) > 0).then(|| vec![rng.next_u64() as u8; len]);
                    model.set(&mut cluster, node, &[(key, value)]);
                }
                _ => {
                    restart(&mut cluster, node, &mut rng);
                    model.0.insert(node, Entries::new());
                }
            }
            cluster.run_for(millis(rng.below(3_000) as u64)).unwrap();
        }
        cluster.network.heal_partitions();
        let spread = model.run_until_replicated(&mut cluster);
        assert!(spread < Duration::from_secs(90), "seed {seed}: {spread:?}");
    }
}
