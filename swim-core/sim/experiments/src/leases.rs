//! `swim-sim rapid` and `swim-sim failover`: consistent views, and leases on them.

use core::time::Duration;
use std::collections::BTreeSet;

use swim_protocol::{EncryptionMode, Event, KEY_LEN, Key, KeyRing, Lifecycle};
use swim_sim::{Cluster, Failure, Link, NodeEvent, Right, Scenario, ViewScenario};
use swim_views::Bootstrap;

use crate::options::{Defaults, duration};
use crate::reading::Reading;
use crate::stage::Stage;
use crate::{Experiment, Trial};

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(50);
/// Maximum wait for an agreement or a leader.
const MAX_WAIT: Duration = Duration::from_secs(120);
/// The input of a flip-flopping member is off for this long, and then on.
const FLIP_TIME: Duration = Duration::from_secs(20);
const LOSS_PERMILLE: u16 = 800;

/// The experiments of the Rapid paper: how often consistent views change, beside a plain watch.
///
/// All members use encryption. Bytes are without IP and UDP headers.
#[derive(clap::Args)]
pub struct Rapid {
    /// What happens to the faulty members.
    #[arg(long, value_enum, default_value = "crash")]
    fault: Fault,

    /// Number of members with the fault.
    #[arg(long, value_name = "N", default_value_t = 10)]
    faulty: usize,

    /// How long the cluster is observed.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    duration: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Fault {
    /// No member has a fault of its own. Use --loss for loss everywhere.
    None,
    /// Their hosts crash.
    Crash,
    /// Their input is lost for 20 s in every 40.
    FlipFlop,
    /// They lose 80 % of their input.
    LossyIn,
    /// They lose 80 % of their output.
    LossyOut,
}

/// For how long a role has no leader after something happens to its leader.
#[derive(clap::Args)]
pub struct Failover {
    /// What happens.
    #[arg(long, value_enum, default_value = "crash")]
    event: FailoverEvent,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum FailoverEvent {
    /// It resigns from the role.
    Resign,
    /// It leaves the cluster.
    Leave,
    /// Its process is killed.
    Kill,
    /// Its host crashes.
    Crash,
    /// It is partitioned from all others.
    Partition,
    /// All hosts crash, and restart with their disks. The time counts from the restart.
    RestartAll,
}

impl Experiment for Rapid {
    fn defaults(&self) -> Defaults {
        Defaults { nodes: 100, seeds: 3, ..Defaults::default() }
    }

    fn affected(&self) -> usize {
        if self.fault == Fault::None { 0 } else { self.faulty }
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let mut stage = bootstrapped(trial)?;
        let faulty = stage.disturb(self.affected());
        let healthy: Vec<_> = stage.healthy().collect();
        let bytes_sent = |cluster: &Cluster| -> Vec<_> {
            healthy.iter().map(|&node| cluster.view_bytes_sent(node)).collect()
        };
        let (views_before, bytes_before) = (stage.cluster.view_count(), bytes_sent(&stage.cluster));
        let mut watch = PlainWatch::default();
        let mut removed_after = None;
        let mut elapsed = Duration::ZERO;
        while elapsed < self.duration {
            if elapsed.as_millis().is_multiple_of(FLIP_TIME.as_millis()) {
                let is_on = (elapsed.as_millis() / FLIP_TIME.as_millis()).is_multiple_of(2);
                faulty.iter().for_each(|&node| self.set_fault(&mut stage.cluster, node, is_on));
            }
            let events = stage.step(STEP)?;
            watch.count(events.iter().filter(|event| event.node == healthy[0]));
            elapsed += STEP;
            if removed_after.is_none() && stage.cluster.agree_on_view(&healthy) {
                removed_after = Some(elapsed);
            }
        }

        let rate = |(after, before): (u64, u64)| (after - before) as f64 / elapsed.as_secs_f64();
        let rates =
            Vec::from_iter(bytes_sent(&stage.cluster).into_iter().zip(bytes_before).map(rate));
        let mean_rate = rates.iter().sum::<f64>() / rates.len() as f64;
        let mut readings = vec![
            Reading::mean("view changes", (stage.cluster.view_count() - views_before) as f64),
            Reading::mean("changes of a plain watch", watch.changes as f64),
            Reading::mean("layer bytes per node and second", mean_rate),
            Reading::mean(
                "layer bytes of the busiest voter",
                rates.into_iter().fold(0.0, f64::max),
            ),
        ];
        if !faulty.is_empty() {
            readings.push(Reading::time("removed from all views", removed_after));
        }
        Ok(stage.finish(readings))
    }
}

impl Rapid {
    fn set_fault(&self, cluster: &mut Cluster, node: usize, is_on: bool) {
        let lossy = cluster.network.link.losing(LOSS_PERMILLE);
        let others = 0..cluster.len();
        match self.fault {
            Fault::None => {}
            Fault::Crash => cluster.crash(node),
            Fault::FlipFlop if is_on => cluster.network.drop_inbound(node),
            Fault::FlipFlop => cluster.network.clear_faults(node),
            Fault::LossyIn => others.for_each(|from| cluster.network.set_link(from, node, lossy)),
            Fault::LossyOut => others.for_each(|to| cluster.network.set_link(node, to, lossy)),
        }
    }
}

/// The list of one observer that keeps only alive members. Changes within one step count once.
#[derive(Default)]
struct PlainWatch {
    unlisted: BTreeSet<swim_protocol::NodeId>,
    changes: u64,
}

impl PlainWatch {
    fn count<'e>(&mut self, events: impl Iterator<Item = &'e NodeEvent>) {
        let mut has_changed = false;
        for NodeEvent { event, .. } in events {
            has_changed |= match *event {
                Event::MemberSuspected(id) | Event::MemberDead(id) => self.unlisted.insert(id),
                Event::MemberRecovered(id) | Event::MemberJoined(id) => self.unlisted.remove(&id),
                _ => false,
            };
        }
        self.changes += u64::from(has_changed);
    }
}

impl Experiment for Failover {
    fn defaults(&self) -> Defaults {
        Defaults { nodes: 5, seeds: 20, ..Defaults::default() }
    }

    fn affected(&self) -> usize {
        2
    }

    fn run(&self, trial: &Trial) -> Result<Vec<Reading>, Failure> {
        let mut stage = bootstrapped(trial)?;
        let all = 0..trial.nodes;
        let leader =
            |cluster: &Cluster| all.clone().find(|&it| cluster.holds(it, Right::ROLE_LEADER));
        all.clone().for_each(|node| stage.cluster.campaign(node));
        let warm_up = 10 * SECOND + stage.rng.up_to(2 * SECOND);
        stage.run_for(warm_up)?;
        let cluster = &mut stage.cluster;
        let former = leader(cluster);
        cluster.expect("the role has a leader", former.is_some())?;
        let former = former.unwrap_or_default();
        match self.event {
            FailoverEvent::Resign => cluster.resign(former),
            FailoverEvent::Leave => cluster.release_and_leave(former),
            FailoverEvent::Kill => cluster.kill(former),
            FailoverEvent::Crash => cluster.crash(former),
            FailoverEvent::Partition => cluster.network.partition(&[&[former]]),
            FailoverEvent::RestartAll => {
                all.clone().for_each(|node| cluster.crash(node));
                cluster.run_for(5 * SECOND)?;
                all.clone().for_each(|node| cluster.restart(node));
                cluster.join_all(0);
                all.clone().for_each(|node| cluster.campaign(node));
            }
        }
        cluster.run_until(MAX_WAIT, |cluster| leader(cluster).is_none())?;
        let gap = cluster.run_until(MAX_WAIT, |cluster| leader(cluster).is_some())?;
        if self.event == FailoverEvent::Leave {
            let has_left =
                |it: &Cluster| it.node(former).is_some_and(|it| it.lifecycle() == Lifecycle::Left);
            cluster.expect_within(5 * SECOND, "the leave ends", has_left)?;
        }
        Ok(stage.finish(vec![Reading::time("without a leader", gap)]))
    }
}

/// A cluster whose members have agreed on a view for a while. The loss of the trial begins now.
fn bootstrapped(trial: &Trial) -> Result<Stage, Failure> {
    let scenario = trial.scenario(Link::lan());
    let scenario_without_loss = Scenario {
        keys: Some(|_| (KeyRing::new(Key::new([7; KEY_LEN])), EncryptionMode::Require)),
        views: Some(ViewScenario::default()),
        link: Link::lan(),
        ..scenario
    };
    let mut stage = Stage::empty(trial, scenario_without_loss);
    let all: Vec<_> = (0..trial.nodes).map(|_| stage.add()).collect();
    let phase = stage.rng.up_to(2 * SECOND);
    let cluster = &mut stage.cluster;
    cluster.fill_tables();
    cluster.run_for(2 * SECOND)?;
    let is_created = matches!(cluster.bootstrap_views(0, Bootstrap::First), Some(Ok(_)));
    cluster.expect("the bootstrap succeeds", is_created)?;
    cluster.expect_within(MAX_WAIT, "all join the view", |cluster| cluster.agree_on_view(&all))?;
    cluster.run_for(10 * SECOND + phase)?;
    cluster.take_events();
    cluster.network.link = scenario.link;
    stage.open_window();
    Ok(stage)
}
