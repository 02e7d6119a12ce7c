//! Processes that are killed and restarted within a second, on the same port and on another one: no
//! member may declare the new process dead because of results about the former one.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use swim_protocol::{Config, Event, NodeId};
use swim_sim::{Checks, Cluster, Failure, Link, Scenario, seeds, storage};

type Outcome<T = ()> = Result<T, Failure>;

const SECOND: Duration = Duration::from_secs(1);
/// How often the member tables are checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// The number of restarts in one cluster.
const RESTARTS: usize = 100;
/// Maximum number of processes that are down at once.
const DOWN_MAX: usize = 3;
/// The number of seeds of a process, because one may have moved before it answers.
const SEEDS: usize = 2;

/// The address of the restarted process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Port {
    Same,
    Another,
}

struct Restarts {
    cluster: Cluster,
    port: Port,
    draws: u64,
    /// The last process that was seen alive, by viewer and member.
    seen: HashMap<(usize, NodeId), u16>,
    /// The number of false deaths.
    false_deaths: usize,
}

impl Restarts {
    fn settled(seed: u64, nodes: usize, loss_permille: u16, port: Port) -> Outcome<Self> {
        let name = "no_running_process_is_declared_dead_after_a_quick_restart";
        let link = Link::lan().losing(loss_permille);
        let scenario = Scenario::new(name, seed, storage::server(64, 0));
        let (config, checks) = (Config::lan(), Checks::Light);
        let mut cluster = Cluster::new(Scenario { link, config, checks, ..scenario });
        cluster.add_many(nodes);
        cluster.fill_tables();
        cluster.run_for(SECOND * 5)?;
        Ok(Self { cluster, port, draws: seed, seen: HashMap::new(), false_deaths: 0 })
    }

    /// Kills some neighbours at once, and restarts each within a second.
    fn restart(&mut self, first: usize, count: usize) -> Outcome {
        let nodes = self.cluster.len();
        let killed = (first..first + count).map(|node| node % nodes);
        killed.clone().for_each(|node| self.cluster.kill(node));
        for node in killed {
            let down = self.draw(1_000 / count);
            self.run(Duration::from_millis(down as u64))?;
            match self.port {
                Port::Same => self.cluster.restart(node),
                Port::Another => self.cluster.restart_on_another_port(node),
            }
            for _ in 0..SEEDS {
                let seed = (node + 1 + self.draw(nodes - 1)) % nodes;
                self.cluster.join(node, seed);
            }
        }
        // Often the others do not know of the restart when the next ones are killed.
        let delay = self.draw(2_000);
        self.run(Duration::from_millis(delay as u64))
    }

    /// Lets time pass, and checks all member tables.
    fn run(&mut self, time: Duration) -> Outcome {
        let end = self.cluster.now().after(time);
        while self.cluster.now() < end {
            self.cluster.run_for(LOOK_INTERVAL.min(end.since(self.cluster.now())))?;
            self.look();
        }
        Ok(())
    }

    /// Counts members that died in a table that had listed their current process as alive.
    fn look(&mut self) {
        for heard in self.cluster.take_events() {
            let Event::MemberDead(id) = heard.event else { continue };
            let seen = self.seen.get(&(heard.node, id));
            let mut running = self.cluster.live_nodes().filter_map(|node| self.cluster.node(node));
            let process = running.find(|node| node.id() == id).map(|node| node.local().generation);
            self.false_deaths += usize::from(process.is_some() && seen == process.as_ref());
        }
        self.seen.clear();
        for viewer in self.cluster.live_nodes() {
            let members = self.cluster.node(viewer).into_iter().flat_map(|node| node.members());
            let living = members.filter(|member| member.status.is_live());
            self.seen.extend(living.map(|member| ((viewer, member.id), member.generation)));
        }
    }

    /// A random number below a bound.
    fn draw(&mut self, below: usize) -> usize {
        self.draws = self.draws.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_041);
        (self.draws >> 33) as usize % below
    }
}

fn restart_many(seed: u64, nodes: usize, loss_permille: u16, port: Port) -> Outcome<usize> {
    let mut restarts = Restarts::settled(seed, nodes, loss_permille, port)?;
    let mut done = 0;
    while done < RESTARTS {
        let count = 1 + restarts.draw(DOWN_MAX.min(nodes / 2));
        restarts.restart(done, count)?;
        done += count;
    }
    // Both seeds of a process may have moved.
    restarts.cluster.join_all(0);
    let met = restarts.cluster.run_until(SECOND * 10, Cluster::views_agree)?;
    restarts.cluster.expect("all views are equal after ten seconds", met.is_some())?;
    Ok(restarts.false_deaths + restarts.cluster.report().false_deaths as usize)
}

/// Restarts processes in clusters of several sizes, with and without loss: for each seed a thousand
/// times on each port.
fn no_false_deaths(seeds: Range<u64>) -> Outcome {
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
#[ignore = "a minute: cargo test -p swim-clusters -- --ignored"]
fn no_running_process_is_declared_dead_after_a_quick_restart() -> Outcome {
    no_false_deaths(seeds(1..2))
}

#[test]
#[ignore = "takes minutes: .ci/run hours"]
fn no_running_process_is_declared_dead_in_forty_thousand_quick_restarts() -> Outcome {
    no_false_deaths(seeds(2..22))
}
