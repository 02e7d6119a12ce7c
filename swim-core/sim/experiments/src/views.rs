//! `swim-sim views`: the time until all member tables are correct after an event.

use core::time::Duration;

use swim_protocol::Instant;
use swim_sim::{Failure, Link};

use crate::options::{Defaults, duration};
use crate::reading::Reading;
use crate::stage::Stage;
use crate::tables::run_until_correct;
use crate::{Experiment, Trial};

/// How often the member tables are checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// The number of seeds of a restarted member.
const SEEDS: usize = 3;
/// The incarnation of members before all processes restart.
const INCARNATION: u32 = 100;
/// How long a process is down while all restart.
const RESTART_TIME: Duration = Duration::from_secs(1);
/// How long all members are down after a common crash.
const OUTAGE: Duration = Duration::from_secs(5);
/// The time until the seeds have answered all nodes.
const SEED_TIME: Duration = Duration::from_secs(30);

/// Time until all member tables are correct after an event.
///
/// A correct table has exactly the running nodes as live members, with the incarnations of their
/// current processes. The simulator does not limit processors and links.
#[derive(clap::Args)]
pub struct Views {
    #[command(subcommand)]
    event: Event,

    /// Time limit for correct tables.
    #[arg(long, global = true, value_name = "TIME", default_value = "1h", value_parser = duration)]
    limit: Duration,
}

#[derive(clap::Subcommand)]
enum Event {
    /// All nodes join through one of them. The time starts with the first join.
    Joins {
        /// All joins start within this time.
        #[arg(long, value_name = "TIME", default_value = "1s", value_parser = duration)]
        within: Duration,
    },
    /// All processes restart, and lose what they knew. The time starts with the last restart.
    ///
    /// Each is down for a second. The other members still know it at a higher incarnation.
    Restarts {
        /// All processes end within this time.
        #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
        within: Duration,

        /// Number of processes that do not restart.
        #[arg(long, value_name = "N", default_value_t = 0)]
        gone: usize,

        /// Hosts answer with ICMP port unreachable meanwhile, so that all processes are declared
        /// dead.
        #[arg(long)]
        port_unreachable: bool,
    },
    /// All members crash together, and restart after 5 s from saved state, without seeds. The time
    /// starts with the last restart.
    Outage {
        /// All restarts are within this time.
        #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
        within: Duration,

        /// Number of members that do not restart.
        #[arg(long, value_name = "N", default_value_t = 0)]
        gone: usize,
    },
    /// A part of the cluster is cut off for a while. The time starts with the end of the cut.
    Partition {
        /// Number of members in the smaller part. [default: half]
        #[arg(long, value_name = "N")]
        minority: Option<usize>,

        /// Length of the cut.
        #[arg(long, value_name = "TIME", default_value = "2h", value_parser = duration)]
        cut: Duration,

        /// Number of members that all others know as seeds.
        #[arg(long, value_name = "N", default_value_t = 3)]
        known_seeds: usize,
    },
    /// A new node joins two separate clusters. The time starts with this join.
    Islands {
        /// Number of nodes in the first cluster. [default: half]
        #[arg(long, value_name = "N")]
        first: Option<usize>,

        /// Age of the clusters.
        #[arg(long, value_name = "TIME", default_value = "14s", value_parser = duration)]
        age: Duration,
    },
    /// Some members lose rows of their tables, without an event.
    LostRows {
        /// Number of rows that each of them loses.
        #[arg(long, value_name = "N", default_value_t = 20)]
        rows: usize,

        /// Number of members that lose rows.
        #[arg(long, value_name = "N", default_value_t = 1)]
        forgetful: usize,
    },
}

/// A cluster after an event.
struct Aftermath {
    stage: Stage,
    /// The tables are checked in regular intervals since then.
    began: Instant,
    /// The time counts from here.
    ended: Instant,
}

impl Aftermath {
    /// The event happens now.
    fn now(mut stage: Stage) -> Self {
        stage.open_window();
        let now = stage.now();
        Self { stage, began: now, ended: now }
    }
}

impl Experiment for Views {
    fn defaults(&self) -> Defaults {
        Defaults { loss_permille: 0, seeds: 5, ..Defaults::default() }
    }

    fn affected(&self) -> usize {
        match self.event {
            Event::Joins { .. } => 0,
            Event::Restarts { gone, .. } | Event::Outage { gone, .. } => gone,
            Event::Partition { minority, .. } => minority.unwrap_or(0),
            Event::Islands { first, .. } => first.map_or(0, |first| first + 1),
            Event::LostRows { forgetful, .. } => forgetful,
        }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let Aftermath { mut stage, began, ended } = match self.event {
            Event::Joins { within } => join_all(trial, within)?,
            Event::Restarts { within, gone, port_unreachable } => {
                restart_all(trial, within, gone, port_unreachable)?
            }
            Event::Outage { within, gone } => restart_from_snapshots(trial, within, gone)?,
            Event::Partition { minority, cut, known_seeds } => {
                cut_off(trial, minority.unwrap_or(trial.nodes / 2), cut, known_seeds)?
            }
            Event::Islands { first, age } => merge_islands(trial, first, age)?,
            Event::LostRows { rows, forgetful } => lose_rows(trial, rows, forgetful)?,
        };
        let correct = run_until_correct(&mut stage, began, LOOK_INTERVAL, self.limit)?;
        let mut readings = vec![
            Reading::time("all views correct", correct.map(|at| at.since(ended))),
            Reading::mean("views wrong at the end", stage.cluster.wrong_tables() as f64),
            Reading::mean("bytes per node", stage.bytes_per_node()),
        ];
        let affected = stage.cluster.len() - stage.healthy().count();
        if affected > 0 {
            let is_affected = |node| !stage.is_healthy(node);
            let killed = stage.count_killed(|viewer| stage.is_healthy(viewer), is_affected);
            let killed = Reading::share("affected members declared dead", killed, affected as u64);
            readings.push(killed);
        }
        Ok(stage.finish(readings))
    }
}

fn join_all(trial: &Trial, within: Duration) -> Result<Aftermath, Failure> {
    let mut aftermath = Aftermath::now(Stage::empty(trial, trial.scenario(Link::lan())));
    aftermath.stage.join_all(trial.nodes, within)?;
    Ok(aftermath)
}

fn restart_all(
    trial: &Trial,
    within: Duration,
    gone: usize,
    port_unreachable: bool,
) -> Result<Aftermath, Failure> {
    let mut stage = Stage::empty(trial, trial.scenario(Link::lan()));
    for _ in 0..trial.nodes {
        let node = stage.add();
        (0..INCARNATION).for_each(|_| _ = stage.cluster.set_metadata(node, &[]));
    }
    stage.settle(trial)?;
    stage.disturb(gone);
    let seeds: Vec<_> = stage.healthy().take(SEEDS + 1).collect();
    let mut aftermath = Aftermath::now(stage);
    let stage = &mut aftermath.stage;
    let mut actions = Vec::new();
    for node in 0..trial.nodes {
        let end = aftermath.began.after(stage.rng.up_to(within));
        actions.push((end, false, node));
        if stage.is_healthy(node) {
            actions.push((end.after(RESTART_TIME), true, node));
        }
    }
    actions.sort_unstable();
    for (at, starts, node) in actions {
        stage.run_to(at)?;
        match starts {
            true => {
                stage.cluster.restart(node);
                let seeds = seeds.iter().filter(|&&seed| seed != node).take(SEEDS);
                seeds.for_each(|&seed| _ = stage.cluster.join(node, seed));
                aftermath.ended = at;
            }
            false if port_unreachable => stage.cluster.kill(node),
            false => stage.cluster.crash(node),
        }
    }
    Ok(aftermath)
}

fn restart_from_snapshots(
    trial: &Trial,
    within: Duration,
    gone: usize,
) -> Result<Aftermath, Failure> {
    let mut stage = Stage::settled(trial, trial.scenario(Link::lan()))?;
    stage.disturb(gone);
    (0..trial.nodes).for_each(|node| stage.cluster.save_snapshot(node));
    (0..trial.nodes).for_each(|node| stage.cluster.crash(node));
    stage.run_for(OUTAGE)?;
    let mut aftermath = Aftermath::now(stage);
    let stage = &mut aftermath.stage;
    let returning: Vec<_> = stage.healthy().collect();
    let start = |node| (aftermath.began.after(stage.rng.up_to(within)), node);
    let mut starts: Vec<_> = returning.into_iter().map(start).collect();
    starts.sort_unstable();
    for (at, node) in starts {
        stage.run_to(at)?;
        stage.cluster.restart_from_snapshot(node);
        aftermath.ended = at;
    }
    Ok(aftermath)
}

fn cut_off(
    trial: &Trial,
    minority: usize,
    cut: Duration,
    known_seeds: usize,
) -> Result<Aftermath, Failure> {
    let mut stage = Stage::settled(trial, trial.scenario(Link::lan()))?;
    for _ in 0..known_seeds {
        let seed = stage.rng.below(trial.nodes);
        for node in (0..trial.nodes).filter(|&node| node != seed) {
            stage.cluster.join(node, seed);
        }
    }
    if known_seeds > 0 {
        stage.run_for(SEED_TIME)?;
    }
    let minority = stage.disturb(minority);
    stage.cluster.network.partition(&[&minority]);
    stage.run_for(cut)?;
    stage.cluster.network.heal();
    Ok(Aftermath::now(stage))
}

fn merge_islands(trial: &Trial, first: Option<usize>, age: Duration) -> Result<Aftermath, Failure> {
    let members = trial.nodes - 1;
    let first = first.unwrap_or(members / 2).max(1);
    let mut stage = Stage::empty(trial, trial.scenario(Link::lan()));
    let seeds = [first, members - first].map(|members| {
        let seed = stage.add();
        for _ in 1..members {
            let member = stage.add();
            stage.cluster.join(member, seed);
        }
        seed
    });
    stage.run_for(age)?;
    let newcomer = stage.add();
    seeds.iter().for_each(|&seed| _ = stage.cluster.join(newcomer, seed));
    Ok(Aftermath::now(stage))
}

fn lose_rows(trial: &Trial, rows: usize, forgetful: usize) -> Result<Aftermath, Failure> {
    let mut stage = Stage::settled(trial, trial.scenario(Link::lan()))?;
    for node in stage.disturb(forgetful) {
        let mut others: Vec<_> = (0..trial.nodes).filter(|&other| other != node).collect();
        for _ in 0..rows.min(others.len()) {
            let other = others.swap_remove(stage.rng.below(others.len()));
            stage.cluster.forget(node, other);
        }
    }
    Ok(Aftermath::now(stage))
}
