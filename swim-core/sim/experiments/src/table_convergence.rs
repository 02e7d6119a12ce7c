//! `swim-sim views`: measures how long the member tables take to converge after a disruption.

use core::time::Duration;

use swim_protocol::Instant;
use swim_sim::{Failure, Link};

use crate::common_options::{ExperimentDefaults, parse_duration};
use crate::metric_aggregation::Measurement;
use crate::testbed::Testbed;
use crate::wait_for_convergence::run_until_converged;
use crate::{Experiment, Trial};

/// How often the member tables are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of seeds that a restarted member joins through.
const SEED_COUNT: usize = 3;
/// The incarnation that members have reached before all processes restart.
const INITIAL_INCARNATION: u32 = 100;
/// How long each process is down in the `restarts` scenario.
const RESTART_TIME: Duration = Duration::from_secs(1);
/// How long all members are down in the `outage` scenario.
const OUTAGE_DURATION: Duration = Duration::from_secs(5);
/// How long to wait for the seeds to respond to all nodes.
const SEED_RESPONSE_TIME: Duration = Duration::from_secs(30);

/// Measure how long the member tables take to converge after a disruption.
///
/// A table is correct when its live members are exactly the running nodes, each with the
/// incarnation of its current process. This experiment does not limit CPU time or bandwidth.
#[derive(clap::Args)]
pub struct ConvergenceExperiment {
    #[command(subcommand)]
    event: Disruption,

    /// Maximum time to wait for convergence.
    #[arg(long, global = true, value_name = "TIME", default_value = "1h")]
    #[arg(value_parser = parse_duration)]
    limit: Duration,
}

#[derive(clap::Subcommand)]
enum Disruption {
    /// All nodes join through one seed. Time is measured from the first join.
    Joins {
        /// All joins start within this time.
        #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_duration)]
        within: Duration,
    },
    /// All processes restart and lose their state. Time is measured from the last restart.
    ///
    /// Each process is down for one second. After the restart, the other members still list the
    /// member with its old, higher incarnation.
    Restarts {
        /// All processes stop within this time.
        #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration)]
        within: Duration,

        /// Number of processes that do not restart.
        #[arg(long, value_name = "N", default_value_t = 0)]
        gone: usize,

        /// Hosts respond with ICMP port unreachable while their process is down, so that every
        /// process is declared dead.
        #[arg(long)]
        port_unreachable: bool,
    },
    /// All members crash at once and restart after 5 s from their snapshots, without seeds. Time is
    /// measured from the last restart.
    Outage {
        /// All restarts happen within this time.
        #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
        within: Duration,

        /// Number of members that do not restart.
        #[arg(long, value_name = "N", default_value_t = 0)]
        gone: usize,
    },
    /// The cluster is partitioned for a while. Time is measured from when the partition heals.
    Partition {
        /// Number of members on the minority side. [default: half]
        #[arg(long, value_name = "N")]
        minority: Option<usize>,

        /// Duration of the partition.
        #[arg(long, value_name = "TIME", default_value = "2h", value_parser = parse_duration)]
        duration: Duration,

        /// Number of members that all other members have as seeds.
        #[arg(long, value_name = "N", default_value_t = 3)]
        known_seeds: usize,
    },
    /// A new node joins two separate clusters, which merges them. Time is measured from that join.
    Islands {
        /// Number of nodes in the first cluster. [default: half]
        #[arg(long, value_name = "N")]
        first: Option<usize>,

        /// How long the two clusters run before the new node joins.
        #[arg(long, value_name = "TIME", default_value = "14s", value_parser = parse_duration)]
        age: Duration,
    },
    /// Some members silently lose rows from their member tables.
    LostRows {
        /// Number of rows that each affected member loses.
        #[arg(long, value_name = "N", default_value_t = 20)]
        rows: usize,

        /// Number of members that lose rows.
        #[arg(long, value_name = "N", default_value_t = 1)]
        forgetful: usize,
    },
}

/// A cluster that has just gone through a disruption.
struct DisruptedCluster {
    testbed: Testbed,
    /// When the disruption began. The member tables are checked at regular intervals from this
    /// time.
    began: Instant,
    /// When the disruption ended. Convergence time is measured from this time.
    ended: Instant,
}

impl DisruptedCluster {
    /// Starts measuring traffic for a disruption that happens at the current time.
    fn start_measuring(mut testbed: Testbed) -> Self {
        testbed.start_measuring_traffic();
        let now = testbed.now();
        Self { testbed, began: now, ended: now }
    }
}

impl Experiment for ConvergenceExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { loss_permille: 0, seeds: 5, ..ExperimentDefaults::default() }
    }

    fn faulty_node_count(&self) -> usize {
        match self.event {
            Disruption::Joins { .. } => 0,
            Disruption::Restarts { gone, .. } | Disruption::Outage { gone, .. } => gone,
            Disruption::Partition { minority, .. } => minority.unwrap_or(0),
            Disruption::Islands { first, .. } => first.map_or(0, |first| first + 1),
            Disruption::LostRows { forgetful, .. } => forgetful,
        }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let DisruptedCluster { mut testbed, began, ended } = match self.event {
            Disruption::Joins { within } => run_mass_join(trial, within)?,
            Disruption::Restarts { within, gone, port_unreachable } => {
                run_mass_restart(trial, within, gone, port_unreachable)?
            }
            Disruption::Outage { within, gone } => restart_from_snapshots(trial, within, gone)?,
            Disruption::Partition { minority, duration, known_seeds } => partition_and_heal(
                trial,
                minority.unwrap_or(trial.nodes / 2),
                duration,
                known_seeds,
            )?,
            Disruption::Islands { first, age } => merge_separate_clusters(trial, first, age)?,
            Disruption::LostRows { rows, forgetful } => {
                drop_member_table_rows(trial, rows, forgetful)?
            }
        };
        let converged_at = run_until_converged(&mut testbed, began, POLL_INTERVAL, self.limit)?;
        let mut measurements = vec![
            Measurement::from_duration(
                "all views correct",
                converged_at.map(|at| at.saturating_duration_since(ended)),
            ),
            Measurement::mean(
                "views wrong at the end",
                testbed.cluster.incorrect_table_count() as f64,
            ),
            Measurement::mean("bytes per node", testbed.bytes_sent_per_node()),
        ];
        let affected = testbed.cluster.len() - testbed.healthy_nodes().count();
        if affected > 0 {
            let is_affected = |node| !testbed.is_healthy(node);
            let declared_dead =
                testbed.count_declared_dead(|observer| testbed.is_healthy(observer), is_affected);
            let declared_dead = Measurement::proportion(
                "affected members declared dead",
                declared_dead,
                affected as u64,
            );
            measurements.push(declared_dead);
        }
        Ok(testbed.finish_with_common_measurements(measurements))
    }
}

fn run_mass_join(trial: &Trial, within: Duration) -> Result<DisruptedCluster, Failure> {
    let mut disrupted =
        DisruptedCluster::start_measuring(Testbed::empty(trial, trial.scenario(Link::lan())));
    disrupted.testbed.add_and_join_nodes(trial.nodes, within)?;
    Ok(disrupted)
}

fn run_mass_restart(
    trial: &Trial,
    within: Duration,
    gone: usize,
    port_unreachable: bool,
) -> Result<DisruptedCluster, Failure> {
    let mut testbed = Testbed::empty(trial, trial.scenario(Link::lan()));
    for _ in 0..trial.nodes {
        let node = testbed.add_node();
        (0..INITIAL_INCARNATION).for_each(|_| _ = testbed.cluster.set_metadata(node, &[]));
    }
    testbed.warm_up(trial)?;
    testbed.pick_faulty_nodes(gone);
    let seeds: Vec<_> = testbed.healthy_nodes().take(SEED_COUNT + 1).collect();
    let mut disrupted = DisruptedCluster::start_measuring(testbed);
    let testbed = &mut disrupted.testbed;
    let mut actions = Vec::new();
    for node in 0..trial.nodes {
        let end = disrupted.began.saturating_add(testbed.rng.duration_below(within));
        actions.push((end, false, node));
        if testbed.is_healthy(node) {
            actions.push((end.saturating_add(RESTART_TIME), true, node));
        }
    }
    actions.sort_unstable();
    for (at, starts, node) in actions {
        testbed.run_until(at)?;
        match starts {
            true => {
                testbed.cluster.restart(node);
                let seeds = seeds.iter().filter(|&&seed| seed != node).take(SEED_COUNT);
                seeds.for_each(|&seed| _ = testbed.cluster.join(node, seed));
                disrupted.ended = at;
            }
            false if port_unreachable => testbed.cluster.kill_process(node),
            false => testbed.cluster.crash_host(node),
        }
    }
    Ok(disrupted)
}

fn restart_from_snapshots(
    trial: &Trial,
    within: Duration,
    gone: usize,
) -> Result<DisruptedCluster, Failure> {
    let mut testbed = Testbed::new_converged(trial, trial.scenario(Link::lan()))?;
    testbed.pick_faulty_nodes(gone);
    (0..trial.nodes).for_each(|node| testbed.cluster.save_snapshot(node));
    (0..trial.nodes).for_each(|node| testbed.cluster.crash_host(node));
    testbed.run_for(OUTAGE_DURATION)?;
    let mut disrupted = DisruptedCluster::start_measuring(testbed);
    let testbed = &mut disrupted.testbed;
    let returning: Vec<_> = testbed.healthy_nodes().collect();
    let start = |node| (disrupted.began.saturating_add(testbed.rng.duration_below(within)), node);
    let mut starts: Vec<_> = returning.into_iter().map(start).collect();
    starts.sort_unstable();
    for (at, node) in starts {
        testbed.run_until(at)?;
        testbed.cluster.restart_from_snapshot(node);
        disrupted.ended = at;
    }
    Ok(disrupted)
}

fn partition_and_heal(
    trial: &Trial,
    minority: usize,
    duration: Duration,
    known_seeds: usize,
) -> Result<DisruptedCluster, Failure> {
    let mut testbed = Testbed::new_converged(trial, trial.scenario(Link::lan()))?;
    for _ in 0..known_seeds {
        let seed = testbed.rng.below(trial.nodes);
        for node in (0..trial.nodes).filter(|&node| node != seed) {
            testbed.cluster.join(node, seed);
        }
    }
    if known_seeds > 0 {
        testbed.run_for(SEED_RESPONSE_TIME)?;
    }
    let minority = testbed.pick_faulty_nodes(minority);
    testbed.cluster.network.partition(&[&minority]);
    testbed.run_for(duration)?;
    testbed.cluster.network.heal_partitions();
    Ok(DisruptedCluster::start_measuring(testbed))
}

fn merge_separate_clusters(
    trial: &Trial,
    first: Option<usize>,
    age: Duration,
) -> Result<DisruptedCluster, Failure> {
    let members = trial.nodes - 1;
    let first = first.unwrap_or(members / 2).max(1);
    let mut testbed = Testbed::empty(trial, trial.scenario(Link::lan()));
    let seeds = [first, members - first].map(|members| {
        let seed = testbed.add_node();
        for _ in 1..members {
            let member = testbed.add_node();
            testbed.cluster.join(member, seed);
        }
        seed
    });
    testbed.run_for(age)?;
    let new_member = testbed.add_node();
    seeds.iter().for_each(|&seed| _ = testbed.cluster.join(new_member, seed));
    Ok(DisruptedCluster::start_measuring(testbed))
}

fn drop_member_table_rows(
    trial: &Trial,
    rows: usize,
    forgetful: usize,
) -> Result<DisruptedCluster, Failure> {
    let mut testbed = Testbed::new_converged(trial, trial.scenario(Link::lan()))?;
    for node in testbed.pick_faulty_nodes(forgetful) {
        let mut others: Vec<_> = (0..trial.nodes).filter(|&other| other != node).collect();
        for _ in 0..rows.min(others.len()) {
            let other = others.swap_remove(testbed.rng.below(others.len()));
            testbed.cluster.forget_member(node, other);
        }
    }
    Ok(DisruptedCluster::start_measuring(testbed))
}
