//! Processes that are killed and restarted within a second, on the same port or a different one. No
//! member may declare the new process dead based on probes of the former one.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use swim_protocol::{Config, Event, NodeId};
use swim_sim::{CheckLevel, Cluster, Failure, Link, Scenario, storage, test_rng_seeds};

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

/// The port on which a process restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Port {
    Same,
    Another,
}

struct Restarts {
    cluster: Cluster,
    port: Port,
    rng_state: u64,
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
        Ok(Self { cluster, port, rng_state: seed, seen: HashMap::new(), false_deaths: 0 })
    }

    /// Kills `count` consecutive nodes at once and restarts each within a second.
    fn restart(&mut self, first: usize, count: usize) -> Outcome {
        let nodes = self.cluster.len();
        let killed = (first..first + count).map(|node| node % nodes);
        killed.clone().for_each(|node| self.cluster.kill_process(node));
        for node in killed {
            let down = self.random_below(1_000 / count);
            self.run(Duration::from_millis(down as u64))?;
            match self.port {
                Port::Same => self.cluster.restart(node),
                Port::Another => self.cluster.restart_on_another_port(node),
            }
            for _ in 0..SEEDS {
                let seed = (node + 1 + self.random_below(nodes - 1)) % nodes;
                self.cluster.join(node, seed);
            }
        }
        // The next nodes are often killed before the cluster has learned of this restart.
        let delay = self.random_below(2_000);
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

    /// Returns a random number less than `below`.
    fn random_below(&mut self, below: usize) -> usize {
        self.rng_state =
            self.rng_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_041);
        (self.rng_state >> 33) as usize % below
    }
}

fn restart_many(seed: u64, nodes: usize, loss_permille: u16, port: Port) -> Outcome<usize> {
    let mut restarts = Restarts::settled(seed, nodes, loss_permille, port)?;
    let mut done = 0;
    while done < RESTARTS {
        let count = 1 + restarts.random_below(MAX_DOWN.min(nodes / 2));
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
