//! `rapid` and `failover`: experiments on consistent views and leader leases.

use core::time::Duration;
use std::collections::BTreeSet;

use swim_experiments::{
    Experiment, ExperimentDefaults, Measurement, Testbed, Trial, parse_duration,
};
use swim_extras_sim::{ConsistentViews, Layers, LeaseTarget, ViewScenario};
use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing};
use swim_protocol::{Event, Lifecycle};
use swim_sim::{Cluster, Failure, Link, NodeEvent, Scenario};
use swim_views::BootstrapMode;

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(50);
/// The maximum time to wait for the members to agree on a view or elect a leader.
const MAX_WAIT: Duration = Duration::from_secs(120);
/// A flip-flopping member alternately drops and receives its inbound packets for this long.
const FLIP_FLOP_INTERVAL: Duration = Duration::from_secs(20);
const LOSS_PERMILLE: u16 = 800;

/// Run the experiments of the Rapid paper: measure how often consistent views change, compared with
/// a plain membership watch.
///
/// All members use encryption. Byte counts exclude IP and UDP headers.
#[derive(clap::Args)]
pub struct RapidPaperExperiment {
    /// The fault to inject.
    #[arg(long, value_enum, default_value = "crash")]
    fault: InjectedFault,

    /// Number of faulty members.
    #[arg(long, value_name = "N", default_value_t = 10)]
    faulty: usize,

    /// How long the cluster is observed.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_duration)]
    duration: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum InjectedFault {
    /// No member is faulty. Use --loss to add packet loss on all links.
    None,
    /// The hosts of the faulty members crash.
    Crash,
    /// The faulty members lose all inbound packets for 20 s out of every 40 s.
    FlipFlop,
    /// The faulty members lose 80% of their inbound packets.
    LossyIn,
    /// The faulty members lose 80% of their outbound packets.
    LossyOut,
}

/// Measure how long a role is without a leader during a failover.
#[derive(clap::Args)]
pub struct FailoverExperiment {
    /// The event that triggers the failover.
    #[arg(long, value_enum, default_value = "crash")]
    event: FailoverTrigger,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum FailoverTrigger {
    /// The leader resigns from the role.
    Resign,
    /// The leader leaves the cluster.
    Leave,
    /// The leader's process is killed.
    Kill,
    /// The leader's host crashes.
    Crash,
    /// The leader is partitioned from all other members.
    Partition,
    /// All hosts crash and restart with their disks intact. Time is measured from the restart.
    RestartAll,
}

impl Experiment for RapidPaperExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { nodes: 100, seeds: 3, ..ExperimentDefaults::default() }
    }

    fn faulty_node_count(&self) -> usize {
        if self.fault == InjectedFault::None { 0 } else { self.faulty }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut testbed = cluster_with_stable_view(trial)?;
        let faulty = testbed.pick_faulty_nodes(self.faulty_node_count());
        let healthy: Vec<_> = testbed.healthy_nodes().collect();
        let bytes_sent = |cluster: &Cluster| -> Vec<_> {
            healthy.iter().map(|&node| cluster.view_bytes_sent(node)).collect()
        };
        let (views_before, bytes_before) =
            (testbed.cluster.installed_view_count(), bytes_sent(&testbed.cluster));
        let mut watch = MemberListChangeCounter::default();
        let mut removed_after = None;
        let mut elapsed = Duration::ZERO;
        while elapsed < self.duration {
            if elapsed.as_millis().is_multiple_of(FLIP_FLOP_INTERVAL.as_millis()) {
                let is_on =
                    (elapsed.as_millis() / FLIP_FLOP_INTERVAL.as_millis()).is_multiple_of(2);
                faulty
                    .iter()
                    .for_each(|&node| self.set_fault_active(&mut testbed.cluster, node, is_on));
            }
            let events = testbed.step_and_take_events(STEP)?;
            watch.count_changes(events.iter().filter(|event| event.node == healthy[0]));
            elapsed += STEP;
            if removed_after.is_none() && testbed.cluster.all_agree_on_view(&healthy) {
                removed_after = Some(elapsed);
            }
        }

        let rate = |(after, before): (u64, u64)| (after - before) as f64 / elapsed.as_secs_f64();
        let rates =
            Vec::from_iter(bytes_sent(&testbed.cluster).into_iter().zip(bytes_before).map(rate));
        let mean_rate = rates.iter().sum::<f64>() / rates.len() as f64;
        let mut measurements = vec![
            Measurement::mean(
                "view changes",
                (testbed.cluster.installed_view_count() - views_before) as f64,
            ),
            Measurement::mean("changes of a plain watch", watch.changes as f64),
            Measurement::mean("layer bytes per node and second", mean_rate),
            Measurement::mean(
                "layer bytes of the busiest voter",
                rates.into_iter().fold(0.0, f64::max),
            ),
        ];
        if !faulty.is_empty() {
            measurements.push(Measurement::from_duration("removed from all views", removed_after));
        }
        Ok(testbed.finish_with_common_measurements(measurements))
    }
}

impl RapidPaperExperiment {
    fn set_fault_active(&self, cluster: &mut Cluster, node: usize, is_on: bool) {
        let lossy = cluster.network.link.with_loss(LOSS_PERMILLE);
        let others = 0..cluster.len();
        match self.fault {
            InjectedFault::None => {}
            InjectedFault::Crash => cluster.crash_host(node),
            InjectedFault::FlipFlop if is_on => cluster.network.drop_inbound(node),
            InjectedFault::FlipFlop => cluster.network.clear_node_faults(node),
            InjectedFault::LossyIn => {
                others.for_each(|from| cluster.network.set_link(from, node, lossy))
            }
            InjectedFault::LossyOut => {
                others.for_each(|to| cluster.network.set_link(node, to, lossy))
            }
        }
    }
}

/// Counts the changes to one observer's list of alive members. Changes within the same simulation
/// step count as one.
#[derive(Default)]
struct MemberListChangeCounter {
    unlisted: BTreeSet<swim_protocol::NodeId>,
    changes: u64,
}

impl MemberListChangeCounter {
    fn count_changes<'e>(&mut self, events: impl Iterator<Item = &'e NodeEvent>) {
        let mut has_changed = false;
        for NodeEvent { event, .. } in events {
            has_changed |= match *event {
                Event::MemberSuspected(id) | Event::MemberDead { id, .. } => {
                    self.unlisted.insert(id)
                }
                Event::MemberRecovered(id) | Event::MemberJoined(id) => self.unlisted.remove(&id),
                _ => false,
            };
        }
        self.changes += u64::from(has_changed);
    }
}

impl Experiment for FailoverExperiment {
    fn defaults(&self) -> ExperimentDefaults {
        ExperimentDefaults { nodes: 5, seeds: 20, ..ExperimentDefaults::default() }
    }

    fn faulty_node_count(&self) -> usize {
        2
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Measurement>, Failure> {
        let mut testbed = cluster_with_stable_view(trial)?;
        let all = 0..trial.nodes;
        let leader = |cluster: &Cluster| {
            all.clone().find(|&it| cluster.holds_lease(it, LeaseTarget::ROLE_LEADER))
        };
        all.clone().for_each(|node| testbed.cluster.campaign(node));
        let warm_up = 10 * SECOND + testbed.rng.duration_below(2 * SECOND);
        testbed.run_for(warm_up)?;
        let cluster = &mut testbed.cluster;
        let old_leader = leader(cluster);
        cluster.expect("the role has a leader", old_leader.is_some())?;
        let old_leader = old_leader.unwrap_or_default();
        match self.event {
            FailoverTrigger::Resign => cluster.resign(old_leader),
            FailoverTrigger::Leave => cluster.release_leases_and_leave(old_leader),
            FailoverTrigger::Kill => cluster.kill_process(old_leader),
            FailoverTrigger::Crash => cluster.crash_host(old_leader),
            FailoverTrigger::Partition => cluster.network.partition(&[&[old_leader]]),
            FailoverTrigger::RestartAll => {
                all.clone().for_each(|node| cluster.crash_host(node));
                cluster.run_for(5 * SECOND)?;
                all.clone().for_each(|node| cluster.restart(node));
                cluster.join_all(0);
                all.clone().for_each(|node| cluster.campaign(node));
            }
        }
        cluster.run_until(MAX_WAIT, |cluster| leader(cluster).is_none())?;
        let gap = cluster.run_until(MAX_WAIT, |cluster| leader(cluster).is_some())?;
        if self.event == FailoverTrigger::Leave {
            let has_left = |it: &Cluster| {
                it.node(old_leader).is_some_and(|it| it.lifecycle() == Lifecycle::Left)
            };
            cluster.expect_within(5 * SECOND, "the leave completes", has_left)?;
        }
        Ok(testbed.finish_with_common_measurements(vec![Measurement::from_duration(
            "without a leader",
            gap,
        )]))
    }
}

/// Creates a cluster whose members have agreed on a stable view. The trial's packet loss applies
/// only after this setup.
fn cluster_with_stable_view(trial: &Trial) -> Result<Testbed, Failure> {
    let scenario = trial.scenario(Link::lan());
    let scenario_without_loss = Scenario {
        keys: Some(|_| (KeyRing::new(Key::new([7; KEY_LEN])), EncryptionMode::Require)),
        link: Link::lan(),
        ..scenario
    };
    let mut testbed = Testbed::empty(trial, scenario_without_loss);
    Layers::default().with_views(ViewScenario::default()).install(&mut testbed.cluster);
    let all: Vec<_> = (0..trial.nodes).map(|_| testbed.add_node()).collect();
    let phase = testbed.rng.duration_below(2 * SECOND);
    let cluster = &mut testbed.cluster;
    cluster.fill_tables();
    cluster.run_for(2 * SECOND)?;
    let is_created = matches!(cluster.bootstrap_views(0, BootstrapMode::First), Some(Ok(_)));
    cluster.expect("the bootstrap succeeds", is_created)?;
    cluster.expect_within(MAX_WAIT, "all members join the view", |cluster| {
        cluster.all_agree_on_view(&all)
    })?;
    cluster.run_for(10 * SECOND + phase)?;
    cluster.take_events();
    cluster.network.link = scenario.link;
    testbed.start_measuring_traffic();
    Ok(testbed)
}
