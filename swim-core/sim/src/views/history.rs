//! Random histories of views and leases: the guarantees hold throughout, and the cluster recovers.

use core::time::Duration;

use swim_protocol::internals::Rng;
use swim_protocol::{EncryptionMode, KEY_LEN, Key, KeyRing, Lifecycle};
use swim_views::{Bootstrap, Settings};

use super::{DiskFault, Right, ViewScenario};
use crate::{Checks, Cluster, Failure, Link, Scenario, storage};

const SECOND: Duration = Duration::from_secs(1);
const FAULT_TIME: Duration = Duration::from_secs(120);
/// Covers reconnecting after a partition, and a probation.
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(120);
/// Separates the random numbers of a history from those of its cluster.
const STREAM: u64 = 0x71e5_0001;

/// What happened in a history in which no guarantee was broken.
#[derive(Clone, Copy, Debug)]
pub struct ViewHistory {
    /// The number of different views.
    pub views: u64,
    /// How often a lease went to another holder.
    pub handovers: u64,
    /// Most voters had lost their disks, so the recovery needed a forced bootstrap.
    pub needed_bootstrap: bool,
}

struct Run {
    cluster: Cluster,
    rng: Rng,
    /// The link without faults.
    link: Link,
    disk_loss_percent: usize,
}

/// Runs two minutes of random faults on two to nine members whose clocks are wrong by up to 3 %.
/// Then ends the faults, and waits until all members share a view and all leases are held.
///
/// # Errors
///
/// A guarantee was broken, or the cluster is stuck although most voters have their disks.
pub fn run_view_history(name: &'static str, seed: u64) -> Result<ViewHistory, Failure> {
    let mut run = Run::start(name, seed)?;
    let end = run.cluster.now().after(FAULT_TIME);
    while run.cluster.now() < end {
        let max_pause = choose(&mut run.rng, &[10, 500, 3_000, 8_000]);
        run.cluster.run_for(run.rng.up_to(Duration::from_millis(max_pause)))?;
        run.inject_fault();
    }
    let needed_bootstrap = run.recover()?;
    let views = run.cluster.view_count() as u64;
    Ok(ViewHistory { views, handovers: run.cluster.view_oracle.handovers, needed_bootstrap })
}

impl Run {
    fn start(name: &'static str, seed: u64) -> Result<Self, Failure> {
        let mut rng = Rng::new(seed ^ STREAM);
        let mut millis = |choices: &[u64]| Duration::from_millis(choose(&mut rng, choices));
        let settings = Settings {
            // Without a quiet period, the voters propose against each other.
            quiet_period: millis(&[0, 0, 100, 1_000]),
            probation: millis(&[0, 0, 5_000]),
            lease_duration: millis(&[1_000, 2_000, 4_000]),
            ..Settings::default()
        };
        let max_save_time = millis(&[1, 10, 10, 300]);
        let link = Link::lan().reordering(millis(&[0, 0, 50, 200]));
        let voting_nodes = choose(&mut rng, &[3, usize::MAX, usize::MAX]);
        let mut cluster = Cluster::new(Scenario {
            keys: Some(|_| (KeyRing::new(Key::new([7; KEY_LEN])), EncryptionMode::Require)),
            views: Some(ViewScenario { settings, voting_nodes, max_save_time }),
            link,
            drift_ppm_max: 30_000,
            checks: Checks::Light,
            false_deaths_forbidden: false,
            ..Scenario::new(name, seed, storage::server(16, 0))
        });
        cluster.add_many(choose(&mut rng, &[2, 3, 3, 3, 4, 5, 5, 6, 7, 9]));
        cluster.join_all(0);
        cluster.run_for(3 * SECOND)?;
        let is_created = matches!(cluster.bootstrap_views(0, Bootstrap::First), Some(Ok(_)));
        cluster.expect("the first bootstrap succeeds", is_created)?;
        cluster.run_for(SECOND)?;
        (0..cluster.len()).for_each(|node| cluster.campaign(node));
        cluster.network.late_duplicates_permille = choose(&mut rng, &[0, 30]);
        let disk_loss_percent = choose(&mut rng, &[0, 0, 10, 40]);
        Ok(Self { cluster, rng, link, disk_loss_percent })
    }

    fn inject_fault(&mut self) {
        let (cluster, rng) = (&mut self.cluster, &mut self.rng);
        let all = 0..cluster.len();
        let right = choose(rng, &[Right::LEADER, Right::ROLE_LEADER]);
        let leader = all.clone().find(|&node| cluster.holds(node, right));
        let node = leader.filter(|_| rng.below(3) == 0).unwrap_or(rng.below(cluster.len()));
        match rng.below(28) {
            0 => cluster.crash(node),
            1 => cluster.kill(node),
            2 => cluster.release_and_leave(node),
            3 => cluster.leave(node),
            4 => cluster.rejoin(node),
            5 => self.restart(node),
            6..=10 => self.restart_stopped(),
            11 => cluster.freeze(node, rng.up_to(15 * SECOND)),
            12 => cluster.network.partition(&[&Vec::from_iter(all.filter(|_| rng.below(2) == 0))]),
            13 => cluster.network.partition(&[&[node]]),
            14 | 15 => {
                let link = self.link.losing(choose(rng, &[500, 800, 1_000]));
                let is_inbound = rng.below(2) == 0;
                for other in all {
                    let (from, to) = if is_inbound { (other, node) } else { (node, other) };
                    cluster.network.set_link(from, to, link);
                }
            }
            16 => all.filter(|_| rng.below(2) == 0).for_each(|to| cluster.network.block(node, to)),
            17 => cluster.network.link = self.link.losing(choose(rng, &[0, 100, 300, 500])),
            18 if rng.below(4) == 0 => all.for_each(|node| cluster.crash(node)),
            19 => cluster.resign(node),
            20 => cluster.campaign(node),
            21 => cluster.set_disk_fault(node, choose(rng, &[DiskFault::Failing, DiskFault::Hung])),
            22 | 23 => cluster.set_disk_fault(node, DiskFault::CrashDuringSave),
            _ => self.heal(),
        }
    }

    fn restart_stopped(&mut self) {
        for node in 0..self.cluster.len() {
            if self.cluster.node(node).is_none_or(|node| node.lifecycle() == Lifecycle::Left) {
                self.restart(node);
            }
        }
    }

    fn restart(&mut self, node: usize) {
        if self.rng.below(100) < self.disk_loss_percent {
            self.cluster.lose_votes(node);
        }
        self.cluster.restart(node);
        self.join_and_campaign(node);
    }

    fn join_and_campaign(&mut self, node: usize) {
        for seed in (0..self.cluster.len()).filter(|&seed| seed != node) {
            self.cluster.join(node, seed);
        }
        self.cluster.campaign(node);
    }

    fn heal(&mut self) {
        self.cluster.network.heal();
        self.cluster.network.clear_links();
        for node in 0..self.cluster.len() {
            if self.cluster.processes[node].view_host.fault != DiskFault::CrashDuringSave {
                self.cluster.set_disk_fault(node, DiskFault::None);
            }
        }
    }

    /// Returns whether that needed a forced bootstrap.
    fn recover(&mut self) -> Result<bool, Failure> {
        let all: Vec<_> = (0..self.cluster.len()).collect();
        self.heal();
        self.cluster.network.link = self.link;
        self.cluster.network.late_duplicates_permille = 0;
        self.disk_loss_percent = 0;
        all.iter().for_each(|&node| self.cluster.set_disk_fault(node, DiskFault::None));
        // Pauses and leaves end.
        self.cluster.run_for(30 * SECOND)?;
        self.restart_stopped();
        all.iter().for_each(|&node| self.join_and_campaign(node));

        let cluster = &mut self.cluster;
        let is_held = |cluster: &Cluster, right| all.iter().any(|&it| cluster.holds(it, right));
        let is_whole = |cluster: &Cluster| {
            cluster.agree_on_view(&all) && Right::all().all(|right| is_held(cluster, right))
        };
        cluster.run_until(MAX_RECOVERY_TIME, |it| is_whole(it) || has_lost_its_voters(it))?;
        if is_whole(cluster) {
            return Ok(false);
        }
        cluster.expect("only lost disks make a cluster stuck", has_lost_its_voters(cluster))?;
        // A restarted member saves its new id first.
        cluster.run_for(SECOND)?;
        let is_created = matches!(cluster.bootstrap_views(0, Bootstrap::Force), Some(Ok(_)));
        let is_recovered = is_created && cluster.run_until(MAX_RECOVERY_TIME, is_whole)?.is_some();
        cluster.expect("a forced bootstrap recovers the cluster", is_recovered)?;
        Ok(true)
    }
}

/// Whether all nodes have the latest view, and most of its voters have lost their votes.
fn has_lost_its_voters(cluster: &Cluster) -> bool {
    let layers: Vec<_> = (0..cluster.len()).filter_map(|node| cluster.views(node)).collect();
    let view = layers[0].view();
    let intact = layers.iter().filter(|layer| layer.is_voter()).count();

    layers.iter().all(|layer| layer.view() == view)
        && view.is_none_or(|view| 2 * intact <= view.voters().count())
}

fn choose<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len())]
}
