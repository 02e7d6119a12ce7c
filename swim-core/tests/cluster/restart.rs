//! Restarts: a new process replaces its predecessor in all member tables.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use swim_protocol::{Config, Event, NodeId, Status};
use swim_sim::{
    CheckLevel, Cluster, EpochSource, Failure, Link, Scenario, SimStorage, storage, test_rng_seeds,
};

type Outcome<T = ()> = Result<T, Failure>;

const SECOND: Duration = Duration::from_secs(1);
/// How often the member tables are checked.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);
/// The number of restarts in one cluster.
const RESTARTS: usize = 100;
/// The maximum number of processes that are down at once.
const MAX_DOWN: usize = 3;
/// The number of seeds per process. One is not enough, because a seed may move before it responds.
const SEEDS: usize = 2;

const MINUTE: Duration = Duration::from_secs(60);
const STORAGES: [SimStorage; 2] = [storage::server(64, 8), storage::embedded(16, 8)];

// Processes that are killed and restarted within a second, on the same port or a different one. No
// member may declare the new process dead based on probes of the former one.

/// The port on which a process restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Port {
    Same,
    Another,
}

struct Restarts {
    cluster: Cluster,
    port: Port,
    rng: Rng,
    /// The generation that was last seen alive, keyed by viewer and member.
    seen: HashMap<(usize, NodeId), u16>,
    /// The number of false deaths.
    false_deaths: usize,
}

impl Restarts {
    fn settled(seed: u64, nodes: usize, loss_permille: u16, port: Port) -> Outcome<Self> {
        let name = "nightly_no_running_process_is_declared_dead_after_a_quick_restart";
        let link = Link::lan().with_loss(loss_permille);
        let scenario = Scenario::new(name, seed, storage::server(64, 0));
        let (config, checks) = (Config::lan(), CheckLevel::Light);
        let mut cluster = Cluster::new(Scenario { link, config, checks, ..scenario });
        cluster.add_nodes(nodes);
        cluster.fill_tables();
        cluster.run_for(SECOND * 5)?;
        Ok(Self { cluster, port, rng: Rng::with_seed(seed), seen: HashMap::new(), false_deaths: 0 })
    }

    /// Kills `count` consecutive nodes at once and restarts each within a second.
    fn restart(&mut self, first: usize, count: usize) -> Outcome {
        let nodes = self.cluster.len();
        let killed = (first..first + count).map(|node| node % nodes);
        killed.clone().for_each(|node| self.cluster.kill_process(node));
        for node in killed {
            let down = self.rng.usize(..1_000 / count);
            self.run(Duration::from_millis(down as u64))?;
            match self.port {
                Port::Same => self.cluster.restart(node),
                Port::Another => self.cluster.restart_on_another_port(node),
            }
            for _ in 0..SEEDS {
                let seed = (node + 1 + self.rng.usize(..nodes - 1)) % nodes;
                self.cluster.join(node, seed);
            }
        }
        // The next nodes are often killed before the cluster has learned of this restart.
        let delay = self.rng.usize(..2_000);
        self.run(Duration::from_millis(delay as u64))
    }

    /// Runs the cluster for `time` while checking all member tables.
    fn run(&mut self, time: Duration) -> Outcome {
        let end = self.cluster.now().saturating_add(time);
        while self.cluster.now() < end {
            self.cluster
                .run_for(SAMPLE_INTERVAL.min(end.saturating_duration_since(self.cluster.now())))?;
            self.count_false_deaths();
        }
        Ok(())
    }

    /// Counts the deaths reported by nodes that had listed the member's current process as alive.
    fn count_false_deaths(&mut self) {
        for heard in self.cluster.take_events() {
            let Event::MemberDead { id, .. } = heard.event else { continue };
            let seen = self.seen.get(&(heard.node, id));
            let mut running = self.cluster.live_nodes().filter_map(|node| self.cluster.node(node));
            let process = running.find(|node| node.id() == id).map(|node| node.local().generation);
            self.false_deaths += usize::from(process.is_some() && seen == process.as_ref());
        }
        self.seen.clear();
        for viewer in self.cluster.live_nodes() {
            let members = self.cluster.node(viewer).into_iter().flat_map(|node| node.members());
            let live = members.filter(|member| member.status.is_live());
            self.seen.extend(live.map(|member| ((viewer, member.id), member.generation)));
        }
    }
}

fn restart_many(seed: u64, nodes: usize, loss_permille: u16, port: Port) -> Outcome<usize> {
    let mut restarts = Restarts::settled(seed, nodes, loss_permille, port)?;
    let mut done = 0;
    while done < RESTARTS {
        let count = 1 + restarts.rng.usize(..MAX_DOWN.min(nodes / 2));
        restarts.restart(done, count)?;
        done += count;
    }
    // Both seeds of a process may have moved.
    restarts.cluster.join_all(0);
    let met = restarts.cluster.run_until(SECOND * 10, Cluster::all_tables_agree)?;
    restarts.cluster.expect("all views are equal after ten seconds", met.is_some())?;
    Ok(restarts.false_deaths + restarts.cluster.run_summary().false_deaths as usize)
}

/// Restarts processes in clusters of several sizes, with and without loss. Each seed performs a
/// thousand restarts on the same port and a thousand on a different one.
fn expect_no_false_deaths(seeds: Range<u64>) -> Outcome {
    let clusters = [3, 5, 8, 16, 40].into_iter().flat_map(|nodes| [(nodes, 0), (nodes, 50)]);
    for (seed, (nodes, loss_permille)) in
        seeds.flat_map(|seed| clusters.clone().map(move |cluster| (seed, cluster)))
    {
        for port in [Port::Same, Port::Another] {
            let false_deaths = restart_many(seed, nodes, loss_permille, port)?;
            let run = format!("{port:?} port, {nodes} nodes, {loss_permille} ‰ lost, seed {seed}");
            assert_eq!(false_deaths, 0, "{run}");
        }
    }
    Ok(())
}

#[test]
#[ignore = "a minute"]
fn nightly_no_running_process_is_declared_dead_after_a_quick_restart() -> Outcome {
    expect_no_false_deaths(test_rng_seeds(1..2))
}

#[test]
#[ignore = "takes minutes"]
fn nightly_no_running_process_is_declared_dead_in_forty_thousand_quick_restarts() -> Outcome {
    expect_no_false_deaths(test_rng_seeds(2..22))
}

// The order of processes: wrong epochs heal, and old records stay old.

fn formed(scenario: Scenario, members: usize) -> Outcome<Cluster> {
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(members);
    cluster.join_all(0);
    cluster.run_until_formed()?;
    cluster.take_events();
    Ok(cluster)
}

#[test]
fn a_run_is_listed_at_once_whatever_the_epochs_of_earlier_runs() -> Outcome {
    use EpochSource::{Clock, Constant};
    let name = "a_run_is_listed_at_once_whatever_the_epochs_of_earlier_runs";
    let histories = [
        // A clock that is decades ahead, and then corrected.
        [Constant(3_500_000_000), Clock, Clock],
        // A clock that goes back, and then is not set at all.
        [Clock, Constant(1_000_000_000), Constant(0)],
        // A counter in erased flash memory.
        [Constant(u32::MAX), Constant(u32::MAX), Constant(1)],
    ];
    for (seed, history) in test_rng_seeds(0..6).zip(histories.into_iter().cycle()) {
        let mut cluster = formed(Scenario::new(name, seed, STORAGES[0]), 5)?;
        for epochs in history {
            cluster.set_epoch_source(epochs);
            if seed % 2 == 0 {
                cluster.restart(3);
            } else {
                cluster.restart_on_another_port(3);
            }
            cluster.join(3, 0);
            cluster.expect_within(SECOND, "all list the new run", Cluster::all_see_the_truth)?;
            cluster.run_for(10 * SECOND)?;
        }
        cluster.expect("it is never dead", cluster.run_summary().counts.deaths == 0)?;
    }
    Ok(())
}

#[test]
fn a_member_refutes_after_its_incarnation_number_has_reached_the_maximum() -> Outcome {
    let name = "a_member_refutes_after_its_incarnation_number_has_reached_the_maximum";
    let mut cluster = formed(Scenario::new(name, 1, STORAGES[0]), 4)?;
    let epoch = cluster.node(1).unwrap().incarnation().epoch();
    cluster.with_node(1, |node, now| {
        while node.incarnation().number() < u16::MAX {
            node.announce_metadata_again(now);
        }
    });
    cluster.run_for(SECOND)?;
    cluster.freeze(1, 30 * SECOND);
    cluster.run_for(30 * SECOND)?;
    cluster.expect("it is dead", cluster.status_seen_by(0, 1) == Some(Status::Dead))?;
    cluster.expect_within(2 * SECOND, "it returns", Cluster::all_see_the_truth)?;
    assert_eq!(cluster.node(1).unwrap().incarnation().epoch(), epoch + 1);
    Ok(())
}

#[test]
fn the_leave_of_a_predecessor_removes_no_listed_member() -> Outcome {
    const MEMBERS: usize = 43;
    let name = "the_leave_of_a_predecessor_removes_no_listed_member";
    for seed in test_rng_seeds(0..3) {
        let scenario = Scenario {
            link: Link::lan().with_loss(10),
            checks: CheckLevel::Light,
            ..Scenario::new(name, seed, STORAGES[0])
        };
        let mut cluster = formed(scenario, MEMBERS)?;
        // The pairs of an observer and a member whose new process it has listed as healthy.
        let mut listed = HashSet::new();
        for step in 0..700_usize {
            // One member leaves every 40 ms, and restarts 400 ms later.
            if step % 4 == 0 && (3..MEMBERS).contains(&(3 + step / 4)) {
                cluster.leave(3 + step / 4);
            }
            if step % 4 == 0 && step >= 40 && (3..MEMBERS).contains(&(step / 4 - 7)) {
                let node = step / 4 - 7;
                cluster.restart(node);
                cluster.join(node, node % 3);
                listed.retain(|&(observer, _)| observer != node);
            }
            cluster.run_for(Duration::from_millis(10))?;
            let restarted = 3..(step / 4).saturating_sub(6).min(MEMBERS);
            for observer in cluster.live_nodes() {
                for member in restarted.clone() {
                    if lists_current_process(&cluster, observer, member) {
                        listed.insert((observer, member));
                    } else {
                        cluster.expect("it stays listed", !listed.contains(&(observer, member)))?;
                    }
                }
            }
        }
        cluster.expect_within(10 * SECOND, "all have returned", Cluster::all_see_the_truth)?;
    }
    Ok(())
}

fn lists_current_process(cluster: &Cluster, observer: usize, member: usize) -> bool {
    let current = cluster.node(member).unwrap().local();
    let listed = cluster.node(observer).unwrap().member(current.id);
    listed.is_some_and(|it| it.status == Status::Alive && it.generation == current.generation)
}

/// How a member is away for longer than the tombstone timeout.
#[derive(Clone, Copy, Debug)]
enum Absence {
    Frozen,
    PoweredOff,
    Asleep,
    Left,
}

#[test]
fn a_member_that_returns_after_a_long_absence_revives_no_other() -> Outcome {
    let name = "a_member_that_returns_after_a_long_absence_revives_no_other";
    for absence in [Absence::Frozen, Absence::PoweredOff, Absence::Asleep, Absence::Left] {
        for seed in test_rng_seeds(0..4) {
            let scenario = Scenario::new(name, seed, STORAGES[seed as usize % 2]);
            let mut cluster = formed(Scenario { checks: CheckLevel::Light, ..scenario }, 8)?;
            replace_three_members_during(absence, &mut cluster)?;
            let gone = [1, 2, 3].map(|node| cluster.id(node));
            cluster.take_events();
            cluster.run_for(MINUTE)?;

            let is_about_gone =
                |event: Event<_>| event.member().is_some_and(|it| gone.contains(&it));
            let mut events = cluster.events().iter();
            let is_reported = events.any(|it| it.node != 7 && is_about_gone(it.event));
            cluster.expect("no other member hears of them", !is_reported)?;
            let mut others = cluster.live_nodes().filter(|&node| node != 7);
            let has_row =
                others.any(|node| (1..4).any(|it| cluster.status_seen_by(node, it).is_some()));
            cluster.expect("no other table has a row for them", !has_row)?;
            cluster.expect("the member is up to date", cluster.all_tables_agree())?;
        }
    }
    Ok(())
}

/// Members 1 to 3 leave and three others join, while member 7 is away for twelve minutes.
fn replace_three_members_during(absence: Absence, cluster: &mut Cluster) -> Outcome {
    let end = cluster.now().saturating_add(12 * MINUTE);
    match absence {
        Absence::Frozen => cluster.freeze(7, 12 * MINUTE),
        Absence::PoweredOff => cluster.power_off(7, end),
        Absence::Asleep => assert!(cluster.sleep(7, 12 * MINUTE)),
        Absence::Left => cluster.leave(7),
    }
    cluster.run_for(MINUTE)?;
    (1..4).for_each(|node| cluster.leave(node));
    cluster.run_for(5 * SECOND)?;
    (1..4).for_each(|node| cluster.crash_host(node));
    cluster.add_nodes(3);
    (8..11).for_each(|node| assert!(cluster.join(node, 0)));
    cluster.run_for(end.saturating_duration_since(cluster.now()) - Duration::from_millis(1))?;
    if let Absence::Left = absence {
        cluster.rejoin(7);
    }
    Ok(())
}

// Nodes that restart from a snapshot.

#[test]
fn a_lone_survivor_of_a_crash_finds_the_others_again() -> Result<(), Failure> {
    let mut cluster = Cluster::new(Scenario::new("snapshot", 1, storage::server(64, 0)));
    cluster.add_nodes(20);
    cluster.fill_tables();
    cluster.save_snapshot(3);
    let before = cluster.saved_incarnation(3);
    cluster.restart_from_snapshot(3);
    let now = cluster.node(3).map(|node| node.incarnation());
    assert!(before.is_some() && now > before);
    let met = cluster.run_until(Duration::from_secs(30), Cluster::all_tables_agree)?;
    assert!(met.is_some());
    cluster.save_snapshot(3);
    assert_eq!(cluster.saved_members(3).len(), 19, "no saved peer is left to be reached");
    Ok(())
}

#[test]
fn a_node_that_found_no_member_keeps_its_snapshot() -> Result<(), Failure> {
    let mut cluster = Cluster::new(Scenario::new("snapshot", 1, storage::server(64, 0)));
    cluster.add_nodes(40);
    cluster.fill_tables();
    cluster.save_snapshot(0);
    (1..40).for_each(|node| cluster.crash_host(node));
    for _ in 0..3 {
        cluster.restart_from_snapshot(0);
        cluster.run_for(Duration::from_secs(100))?;
        cluster.save_snapshot(0);
        let mut kept = cluster.saved_members(0);
        kept.sort_unstable();
        kept.dedup();
        assert_eq!(kept.len(), 39);
    }
    let tried = cluster.node(0).map_or(0, |node| node.stats().reconnects);
    assert!(tried > 39, "all have had their turn: {tried}");
    Ok(())
}

#[test]
fn without_a_snapshot_the_node_restarts_empty() {
    let mut cluster = Cluster::new(Scenario::new("snapshot", 1, storage::server(64, 0)));
    cluster.add_nodes(2);
    cluster.restart_from_snapshot(0);
    assert_eq!(cluster.node(0).map(|node| node.incarnation().number()), Some(0));
    assert_eq!(cluster.saved_incarnation(0), None);
}
