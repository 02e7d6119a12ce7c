//! `swim-sim partial-views`: a fleet of devices whose member tables are smaller than the cluster.

use core::time::Duration;
use std::collections::BTreeSet;

use swim_protocol::encryption::{EncryptionMode, Key, KeyRing};
use swim_protocol::{Event, Node};
use swim_sim::{Cluster, Failure, Link, Name, Operation, OverlayGraph, storage};

use crate::common_options::{ExperimentDefaults, parse_duration};
use crate::metric_aggregation::Measurement;
use crate::testbed::Testbed;
use crate::{Experiment, Trial};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
/// The node through which the others join.
const SEED: usize = 0;
/// The time from the first join to the last.
const JOIN_TIME: Duration = Duration::from_secs(20);
/// How long survivors have to reconnect.
const DEADLINE: Duration = Duration::from_secs(30);
/// How long to wait for the gateway to list a device that has not joined through it.
const MAX_LISTING_TIME: Duration = Duration::from_secs(3_600);
const CRASHES: usize = 10;

/// Measure a fleet of devices whose member tables are smaller than the cluster.
///
/// The devices have the limits of a microcontroller. Without a fault, the experiment measures an
/// idle minute and ten crashes. With a fault, it measures the recovery.
///
/// Members are connected if a chain of table rows leads from each to every other. Those outside the
/// largest connected group are cut off. A member's neighbors are the devices that list it.
#[derive(clap::Args)]
pub struct PartialViewsExperiment {
    /// Capacity of each device's member table, including its own row.
    #[arg(long, value_name = "N", default_value_t = 32,
        value_parser = clap::value_parser!(u16).range(2..))]
    rows: u16,

    /// How many of the nodes are servers with full tables. The first one is the seed.
    #[arg(long, value_name = "N", default_value_t = 0)]
    servers: usize,

    /// Encrypt all packets.
    #[arg(long)]
    encrypted: bool,

    /// Join through random earlier nodes instead of the first node.
    #[arg(long)]
    random_seeds: bool,

    /// Time from the last join to the measurements.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    age: Duration,

    /// Crash this percentage of the nodes at once, including the first. This is the main experiment
    /// of HyParView (Leitão et al., DSN 2007, section 5.2).
    #[arg(long, value_name = "PERCENT", group = "fault",
        value_parser = clap::value_parser!(u8).range(1..100))]
    failed: Option<u8>,

    /// Split the cluster in half for this long.
    #[arg(long, value_name = "TIME", group = "fault", value_parser = parse_duration)]
    partition: Option<Duration>,

    /// Restart all nodes at once.
    #[arg(long, group = "fault")]
    power_cut: bool,

    /// Let this many devices leave gracefully, and count the leaves that are reported as deaths.
    #[arg(long, value_name = "N", group = "fault")]
    leaves: Option<usize>,

    /// Time between two of those leaves.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = parse_duration)]
    leave_interval: Duration,

    /// Let this many more devices join through other devices, and measure when the first node lists
    /// them.
    #[arg(long, value_name = "N", group = "fault", requires = "servers")]
    indirect_joins: Option<usize>,
}

impl Experiment for PartialViewsExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { nodes: 1_000, seeds: 3, loss_permille: 10, ..Default::default() }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        self.run_with(trial, |_| {}, |_| Ok(()))
    }
}

impl PartialViewsExperiment {
    /// Runs the experiment with a layer. `install` is called with the empty cluster, and
    /// `measure_layer` after the idle minute or the recovery.
    pub fn run_with(
        &self,
        trial: &Trial,
        install: fn(&mut Cluster),
        measure_layer: fn(&mut Fleet) -> Result<(), Failure>,
    ) -> Result<Vec<Measurement>, Failure> {
        let mut fleet = self.start_fleet(trial, install)?;
        fleet.had_fault = self.inject_fault(&mut fleet.testbed)?;
        if let Some(count) = self.leaves {
            fleet.measure_leaves(count, self.leave_interval)?;
        } else if let Some(count) = self.indirect_joins {
            fleet.measure_indirect_joins(count, self.rows)?;
        } else if fleet.had_fault {
            fleet.measure_recovery()?;
            measure_layer(&mut fleet)?;
        } else {
            fleet.measure_idle_minute()?;
            measure_layer(&mut fleet)?;
            fleet.measure_crashes()?;
        }
        Ok(fleet.testbed.finish_with_common_measurements(fleet.measurements))
    }

    fn start_fleet(&self, trial: &Trial, install: fn(&mut Cluster)) -> Result<Fleet, Failure> {
        let mut scenario = trial.scenario(Link::lan());
        if self.encrypted {
            scenario.keys = Some(|_| (KeyRing::new(Key::new([7; 32])), EncryptionMode::Require));
        }
        let mut testbed = Testbed::empty(trial, scenario);
        install(&mut testbed.cluster);
        let servers = self.servers.min(trial.nodes - 1);
        for node in 0..trial.nodes {
            match node < servers {
                true => testbed.add_node(),
                false => testbed.add_node_with_storage(storage::embedded(self.rows.into(), 16)),
            };
            self.join(&mut testbed, node);
            testbed.run_for(JOIN_TIME / trial.nodes as u32)?;
        }
        testbed.run_for(self.age)?;
        Ok(Fleet { testbed, servers, had_fault: false, measurements: Vec::new() })
    }

    fn join(&self, testbed: &mut Testbed, node: usize) {
        if node != SEED {
            let seed = if self.random_seeds { testbed.rng.below(node) } else { SEED };
            testbed.cluster.join(node, seed);
        }
    }

    /// Returns `false` if the options name no fault.
    fn inject_fault(&self, testbed: &mut Testbed) -> Result<bool, Failure> {
        let nodes = testbed.cluster.len();
        if let Some(percent) = self.failed {
            testbed.mark_faulty(SEED);
            let others = (nodes * usize::from(percent) / 100).saturating_sub(1);
            for victim in testbed.pick_faulty_nodes(others).into_iter().chain([SEED]) {
                testbed.cluster.crash_host(victim);
            }
        } else if let Some(duration) = self.partition {
            testbed.cluster.network.partition(&[&Vec::from_iter(0..nodes / 2)]);
            testbed.run_for(duration)?;
            testbed.cluster.network.heal_partitions();
        } else if self.power_cut {
            (0..nodes).for_each(|node| testbed.cluster.crash_host(node));
            testbed.run_for(SECOND)?;
            for node in 0..nodes {
                testbed.cluster.restart(node);
                self.join(testbed, node);
            }
        } else {
            return Ok(false);
        }
        Ok(true)
    }
}

/// The running cluster of a [`PartialViewsExperiment`].
pub struct Fleet {
    /// The cluster.
    pub testbed: Testbed,
    /// The number of nodes with full tables. They have the lowest indices.
    pub servers: usize,
    /// Whether a fault has been injected.
    pub had_fault: bool,
    measurements: Vec<Measurement>,
}

impl Fleet {
    fn measure_idle_minute(&mut self) -> Result<(), Failure> {
        let tables = OverlayGraph::from_cluster(&self.testbed.cluster).min_in_degree();
        self.testbed.start_measuring_traffic();
        let mut joins = 0;
        for _ in 0..MINUTE.as_secs() {
            let events = self.testbed.step_and_take_events(SECOND)?;
            joins += events.iter().filter(|it| matches!(it.event, Event::MemberJoined(_))).count();
        }
        self.testbed.stop_measuring_traffic();
        let joins = joins as f64 / self.devices().len() as f64;
        self.measurements.extend([
            Measurement::mean("fewest tables per member", tables as f64),
            Measurement::mean("spurious joins per device and minute", joins),
        ]);
        Ok(())
    }

    fn measure_recovery(&mut self) -> Result<(), Failure> {
        self.testbed.start_measuring_traffic();
        let survivors = self.testbed.cluster.live_nodes().count();
        let mut connected_after = None;
        let mut removed_after = None;
        for elapsed in (1..=MINUTE.as_secs()).map(Duration::from_secs) {
            self.testbed.run_for(SECOND)?;
            let graph = OverlayGraph::from_cluster(&self.testbed.cluster);
            let connected = graph.largest_strong_component_size();
            connected_after = (connected == survivors).then(|| connected_after.unwrap_or(elapsed));
            if removed_after.is_none() && !self.lists_crashed_member() {
                removed_after = Some(elapsed);
            }
            if elapsed == DEADLINE {
                self.record_share("connected after 30 s", connected, survivors);
            }
            // A share would round one survivor among thousands away.
            if elapsed == MINUTE {
                let cut_off = (survivors - connected) as f64;
                self.measurements.push(Measurement::mean("cut off after 60 s", cut_off));
            }
        }
        self.testbed.stop_measuring_traffic();
        self.measurements.push(Measurement::from_duration("all connected", connected_after));
        if survivors < self.testbed.cluster.len() {
            self.measurements.push(Measurement::from_duration("all removed", removed_after));
        }
        Ok(())
    }

    /// Returns whether any survivor still lists a crashed member as live.
    fn lists_crashed_member(&self) -> bool {
        let cluster = &self.testbed.cluster;
        let survivors = || cluster.live_nodes().filter_map(|node| cluster.node(node));
        let running: BTreeSet<_> = survivors().map(Node::id).collect();
        let mut members = survivors().flat_map(Node::members);
        members.any(|member| member.status.is_live() && !running.contains(&member.id))
    }

    fn measure_crashes(&mut self) -> Result<(), Failure> {
        let mut crashes = Vec::new();
        for _ in 0..CRASHES.min(self.devices().len() / 2) {
            let mut neighbors = self.devices();
            let victim = neighbors.swap_remove(self.testbed.rng.below(neighbors.len()));
            neighbors.retain(|&device| self.testbed.lists_as_live(device, victim));
            crashes.push((victim, self.testbed.now(), neighbors));
            self.testbed.cluster.crash_host(victim);
            self.testbed.run_for(2 * SECOND)?;
        }
        self.testbed.run_for(MINUTE)?;
        let (mut by_neighbors, mut by_seed, mut detected) = (Vec::new(), Vec::new(), 0);
        for (victim, at, neighbors) in &crashes {
            let reports = self.testbed.deaths.iter().filter(|it| it.subject == *victim);
            let delay = |observer| {
                let report = reports.clone().find(|it| it.observer == observer && it.at > *at)?;
                Some(report.at.saturating_duration_since(*at))
            };
            detected += usize::from(reports.clone().any(|it| it.at > *at));
            // A neighbor that has evicted the victim, or has crashed too, has nothing to report.
            let is_due = |it| delay(it).is_some() || self.testbed.lists_as_live(it, *victim);
            by_neighbors.extend(neighbors.iter().copied().filter(|&it| is_due(it)).map(delay));
            by_seed.push(delay(SEED));
        }
        self.record_share("detected crashes", detected, crashes.len());
        self.measurements.push(Measurement::from_durations("neighbor knows", by_neighbors));
        if self.servers > 0 {
            self.measurements.push(Measurement::from_durations("gateway knows", by_seed));
        }
        Ok(())
    }

    fn measure_leaves(&mut self, count: usize, interval: Duration) -> Result<(), Failure> {
        let mut devices = self.devices();
        let mut leavers = Vec::new();
        for _ in 0..count.min(devices.len()) {
            let leaver = devices.swap_remove(self.testbed.rng.below(devices.len()));
            leavers.push(leaver);
            self.testbed.cluster.apply(&Operation::LeaveAndExit { member: Name(leaver) })?;
            self.testbed.run_for(interval)?;
        }
        self.testbed.run_for(2 * MINUTE)?;
        let dead: BTreeSet<_> = self.testbed.deaths.iter().map(|death| death.subject).collect();
        let misreported = leavers.iter().filter(|leaver| dead.contains(leaver)).count();
        self.record_share("leaves reported as deaths", misreported, leavers.len());
        Ok(())
    }

    fn measure_indirect_joins(&mut self, count: usize, rows: u16) -> Result<(), Failure> {
        let devices = self.devices();
        let mut times = Vec::new();
        for _ in 0..count {
            let joiner = self.testbed.add_node_with_storage(storage::embedded(rows.into(), 16));
            let seed = devices[self.testbed.rng.below(devices.len())];
            self.testbed.cluster.join(joiner, seed);
            let mut elapsed = Duration::ZERO;
            while elapsed < MAX_LISTING_TIME && !self.testbed.lists_as_live(SEED, joiner) {
                self.testbed.run_for(SECOND)?;
                elapsed += SECOND;
            }
            times.push((elapsed < MAX_LISTING_TIME).then_some(elapsed));
        }
        self.measurements.push(Measurement::from_durations("gateway lists", times));
        Ok(())
    }

    /// Returns the running nodes that are not servers.
    pub fn devices(&self) -> Vec<usize> {
        self.testbed.cluster.live_nodes().filter(|&node| node >= self.servers).collect()
    }

    /// Adds the measurement that `hits` out of `total` attempts succeeded.
    pub fn record_share(&mut self, name: &'static str, hits: usize, total: usize) {
        self.measurements.push(Measurement::proportion(name, hits as u64, total as u64));
    }
}
