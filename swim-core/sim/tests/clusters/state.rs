//! The state of members: every member has exactly the entries of each living one, whatever happens
//! to the cluster.

mod board;
mod hard_conditions;
mod hoarders;
mod lies;

use core::time::Duration;
use std::collections::BTreeMap;

use swim_protocol::internals::Rng;
use swim_sim::{Checks, Cluster, Line, Link, Scenario, seeds, storage};
use swim_state::{Entry, Limits, State};

type Sim = Cluster;
type Entries = BTreeMap<String, Vec<u8>>;

/// Long enough for anything here.
const LIMIT: Duration = Duration::from_secs(300);

/// Members with a state, 0.25 to 0.75 ms apart, on lines of 1 Gbit/s.
fn cluster(loss_permille: u16, seed: u64) -> Sim {
    let scenario = Scenario::new("state", seed, storage::server(2_000, 0));
    let (latency_min, latency_max) = (Duration::from_micros(250), Duration::from_micros(750));
    let link = Link { latency_min, latency_max, ..Link::lan().losing(loss_permille) };
    let (checks, state) = (Checks::Light, Some(Limits::default()));
    let mut cluster = Cluster::new(Scenario { link, checks, state, ..scenario });
    cluster.network.limit_lines(Line::gigabit());
    cluster
}

/// The entries that each node has set.
#[derive(Default)]
struct Model(BTreeMap<usize, Entries>);

impl Model {
    fn set(&mut self, cluster: &mut Sim, node: usize, entries: &[(String, Option<Vec<u8>>)]) {
        let changes = entries.iter().map(|(key, value)| Entry { key, value: value.as_deref() });
        cluster.update_state(node, &changes.collect::<Vec<_>>()).unwrap();
        let own = self.0.entry(node).or_default();
        for (key, value) in entries.iter().cloned() {
            match value {
                Some(value) => drop(own.insert(key, value)),
                None => drop(own.remove(&key)),
            }
        }
    }

    /// So many short entries, and so many of 10 kB.
    fn fill(&mut self, cluster: &mut Sim, node: usize, (short, long): (usize, usize)) {
        let mut rng = Rng::new(node as u64 + 1);
        let mut value = |len: usize| Some((0..len).map(|_| rng.next_u64() as u8).collect());
        let short = (0..short).map(|key| (format!("service-{key:03}"), value(50)));
        self.set(cluster, node, &short.collect::<Vec<_>>());
        for key in 0..long {
            self.set(cluster, node, &[(format!("plan-{key:03}"), value(10_000))]);
        }
    }

    /// Whether a node has exactly the entries of all living nodes.
    fn is_at(&self, cluster: &Sim, viewer: usize) -> bool {
        let Some(state) = cluster.state(viewer) else { return true };
        let living = self.0.iter().filter(|(node, _)| cluster.is_member(**node));
        let mut living = living.map(|(node, entries)| (cluster.id(*node), entries));
        living.all(|(id, entries)| {
            let theirs = state.entries(id, "").map(|(key, value)| (&**key, &**value));
            theirs.eq(entries.iter().map(|(key, value)| (&**key, &**value)))
        })
    }

    fn is_everywhere(&self, cluster: &Sim) -> bool {
        (0..cluster.len()).all(|viewer| self.is_at(cluster, viewer))
    }

    /// The time until all have everything.
    fn spread(&self, cluster: &mut Sim) -> Duration {
        run_until(cluster, |cluster| self.is_everywhere(cluster))
    }
}

/// As [`Cluster::run_until`], but looks only every 5 ms: a comparison of all entries takes long.
fn run_until(cluster: &mut Sim, is_over: impl Fn(&Sim) -> bool) -> Duration {
    let start = cluster.now();
    while !is_over(cluster) {
        assert!(cluster.now().since(start) < LIMIT, "{:?}", cluster.report());
        cluster.run_for(Duration::from_millis(5)).unwrap();
    }
    cluster.now().since(start)
}

fn has_one_of_each(state: &State, cluster: &Sim, nodes: usize) -> bool {
    (0..nodes).all(|node| state.entries(cluster.id(node), "").next().is_some())
}

/// Members that know each other and all their entries.
fn filled(nodes: usize, loss_permille: u16, lens: (usize, usize)) -> (Sim, Model) {
    let (mut cluster, mut model) = (cluster(loss_permille, 1), Model::default());
    cluster.add_many(nodes);
    cluster.fill_tables();
    cluster.run_for(Duration::from_secs(5)).unwrap();
    (0..nodes).for_each(|node| model.fill(&mut cluster, node, lens));
    let spread = model.spread(&mut cluster);
    println!("{nodes} members have all entries after {spread:?}");
    (cluster, model)
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[test]
#[ignore = "slow"]
fn a_newcomer_has_an_entry_of_each_member_at_once_and_the_rest_soon() {
    const NODES: usize = 50;
    let (mut cluster, model) = filled(NODES, 10, (20, 10));
    cluster.run_for(Duration::from_secs(60)).unwrap();
    let bytes: usize = model.0.values().flatten().map(|(key, value)| key.len() + value.len()).sum();
    let mut first_times = Vec::new();
    for turn in 0..5 {
        let id = cluster.random_id();
        let node = cluster.add(id);
        cluster.join(node, turn * 13);
        let has_one = |cluster: &Sim| has_one_of_each(cluster.state(node).unwrap(), cluster, NODES);
        let first = run_until(&mut cluster, has_one);
        let all = first + run_until(&mut cluster, |cluster| model.is_at(cluster, node));
        let received = cluster.load(node).bytes_in as f64 / bytes as f64;
        println!("one of each after {first:?}, all after {all:?}, {received:.2} times the bytes");
        assert!(all <= millis(2_000) && received <= 1.1);
        first_times.push(first);
        assert!(
            run_until(&mut cluster, |it| it.state(node).unwrap().is_complete()) < millis(2_000)
        );
    }
    // A lost packet is repeated after some hundred milliseconds.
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
        assert!(model.spread(&mut cluster) <= millis(50));
        cluster.run_for(millis(500)).unwrap();
    }
    let sent = |cluster: &Sim| cluster.state(3).unwrap().stats().bytes_sent;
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
        cluster.add_many(50);
        cluster.join_all(0);
        (0..50).for_each(|node| model.fill(&mut cluster, node, (20, 2)));
        let spread = model.spread(&mut cluster);
        println!("{loss_permille} permille lost: {spread:?}");
        assert!(spread < Duration::from_secs(if loss_permille == 300 { 30 } else { 5 }));
    }
}

#[test]
fn both_sides_of_a_partition_have_what_has_changed_on_the_other_one() {
    let (mut cluster, mut model) = filled(40, 10, (20, 1));
    cluster.network.partition(&[&(0..20).collect::<Vec<_>>()]);
    for turn in 0..60 {
        let node = turn * 7 % 40;
        let keys = ["service-001", "service-002", "new"].map(str::to_owned);
        let values = [None, Some(vec![turn as u8; 30]), Some(vec![turn as u8])];
        model.set(&mut cluster, node, &keys.into_iter().zip(values).collect::<Vec<_>>());
        cluster.run_for(Duration::from_secs(10)).unwrap();
    }
    cluster.network.heal();
    assert!(model.spread(&mut cluster) < Duration::from_secs(60));
}

#[test]
fn a_restarted_member_has_no_entry_of_its_former_run() {
    let (mut cluster, mut model) = filled(20, 10, (20, 0));
    let mut rng = Rng::new(5);
    for turn in 0..200usize {
        let node = 1 + rng.below(19);
        cluster.kill(node);
        cluster.run_for(millis(rng.below(300) as u64)).unwrap();
        cluster.restart(node);
        cluster.join(node, 0);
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
    assert!(model.spread(&mut cluster) < Duration::from_secs(30));
}

/// Entries are set and removed while members crash, restart and are cut off, and packets are lost.
#[test]
fn random_histories_end_in_equal_states() {
    const NODES: usize = 12;
    for seed in seeds(0..3) {
        let (mut cluster, mut model) = (cluster(10, seed), Model::default());
        let mut rng = Rng::new(seed);
        cluster.add_many(NODES);
        cluster.join_all(0);
        for _ in 0..150 {
            let node = rng.below(NODES);
            match rng.below(12) {
                0 if node > 0 && cluster.is_member(node) => cluster.kill(node),
                1 => cluster.network.heal(),
                2 => {
                    let others: Vec<_> = (0..NODES).filter(|_| rng.below(2) == 0).collect();
                    cluster.network.partition(&[&others]);
                }
                _ if cluster.is_member(node) => {
                    let key = format!("key-{}", rng.below(8));
                    let len = if rng.below(8) == 0 { 20_000 } else { 30 };
                    let value = (rng.below(4) > 0).then(|| vec![rng.next_u64() as u8; len]);
                    model.set(&mut cluster, node, &[(key, value)]);
                }
                _ => {
                    cluster.restart(node);
                    cluster.join(node, 0);
                    model.0.insert(node, Entries::new());
                }
            }
            cluster.run_for(millis(rng.below(3_000) as u64)).unwrap();
        }
        cluster.network.heal();
        let spread = model.spread(&mut cluster);
        assert!(spread < Duration::from_secs(90), "seed {seed}: {spread:?}");
    }
}
