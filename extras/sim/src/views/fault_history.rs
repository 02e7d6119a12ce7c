//! Random fault histories for consistent views and leases. The safety guarantees must hold
//! throughout, and the cluster must recover afterward.

use core::time::Duration;

use swim_protocol::Lifecycle;
use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing};
use swim_protocol::internals::Rng;
use swim_sim::{CheckLevel, Cluster, Failure, Link, Scenario, storage};
use swim_views::{BootstrapMode, ViewsConfig};

use super::availability::AvailabilityCheck;
use super::{ConsistentViews, view_oracle};
use crate::application::{Layers, machine};
use crate::view_oracle::LeaseTarget;
use crate::views_host::{DiskFault, ViewScenario};

const SECOND: Duration = Duration::from_secs(1);
const FAULT_PHASE_DURATION: Duration = Duration::from_secs(120);
/// Maximum time for the cluster to recover. It allows members to reconnect after a partition and to
/// finish the probation that follows removal from the view.
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(120);
/// XORed into the seed so that a history and its cluster use different random streams.
const RNG_STREAM: u64 = 0x71e5_0001;

/// Statistics from a history that completed without violating any guarantee.
#[derive(Clone, Copy, Debug)]
pub struct ViewHistoryStats {
    /// The number of distinct views.
    pub views: u64,
    /// The number of times a lease passed to a different holder.
    pub handovers: u64,
    /// Whether recovery needed a forced bootstrap because most voters had lost their disks.
    pub needed_bootstrap: bool,
}

struct FaultHistoryRunner {
    cluster: Cluster,
    rng: Rng,
    /// The baseline link, without injected faults.
    link: Link,
    disk_loss_percent: usize,
    /// Present in the histories that use the default settings.
    availability: Option<AvailabilityCheck>,
}

/// Injects random faults for a few minutes into a cluster of two to nine members whose clocks drift
/// by up to 3%. Then clears the faults, and waits until all members share a view and all leases are
/// held.
///
/// # Errors
///
/// Returns a [`Failure`] if a guarantee is violated, or if the cluster fails to recover even though
/// most voters still have their disks.
pub fn run_view_history(name: &'static str, seed: u64) -> Result<ViewHistoryStats, Failure> {
    let mut run = FaultHistoryRunner::start(name, seed)?;
    // With the default settings, faults often last long enough for a vacancy to be a violation.
    let (duration, longest_pause) = match run.availability {
        Some(_) => (3 * FAULT_PHASE_DURATION, 60_000),
        None => (FAULT_PHASE_DURATION, 8_000),
    };
    let end = run.cluster.now().saturating_add(duration);
    while run.cluster.now() < end {
        let max_pause = choose(&mut run.rng, &[10, 500, 3_000, longest_pause]);
        let pause = run.rng.duration_below(Duration::from_millis(max_pause));
        match &mut run.availability {
            Some(check) => check.run_for(&mut run.cluster, pause)?,
            None => run.cluster.run_for(pause)?,
        }
        run.inject_fault();
    }
    let needed_bootstrap = run.heal_and_await_recovery()?;
    let views = run.cluster.installed_view_count() as u64;
    Ok(ViewHistoryStats { views, handovers: view_oracle(&run.cluster).handovers, needed_bootstrap })
}

impl FaultHistoryRunner {
    fn start(name: &'static str, seed: u64) -> Result<Self, Failure> {
        let mut rng = Rng::new(seed ^ RNG_STREAM);
        let mut millis = |choices: &[u64]| Duration::from_millis(choose(&mut rng, choices));
        // A quiet period of zero causes the voters to make competing view proposals.
        let config = ViewsConfig::default()
            .with_quiet_period(millis(&[0, 0, 100, 1_000]))
            .with_probation(millis(&[0, 0, 5_000]))
            .with_lease_duration(millis(&[1_000, 2_000, 4_000]));
        let availability = seed.is_multiple_of(2).then(AvailabilityCheck::default);
        let config = if availability.is_some() { ViewsConfig::default() } else { config };
        let max_save_time = millis(&[1, 10, 10, 300]);
        let link = Link::lan().with_reordering(millis(&[0, 0, 50, 200]));
        let voting_nodes = choose(&mut rng, &[3, usize::MAX, usize::MAX]);
        let views = ViewScenario { config, voting_nodes, max_save_time };
        let mut cluster = Layers::default().with_views(views).cluster(Scenario {
            keys: Some(|_| (KeyRing::new(Key::new([7; KEY_LEN])), EncryptionMode::Require)),
            link,
            max_drift_ppm: 30_000,
            checks: CheckLevel::Light,
            false_deaths_forbidden: false,
            ..Scenario::new(name, seed, storage::server(16, 0))
        });
        cluster.add_nodes(choose(&mut rng, &[2, 3, 3, 3, 4, 5, 5, 6, 7, 9]));
        cluster.join_all(0);
        cluster.run_for(3 * SECOND)?;
        let is_created = matches!(cluster.bootstrap_views(0, BootstrapMode::First), Some(Ok(_)));
        cluster.expect("the first bootstrap succeeds", is_created)?;
        cluster.run_for(SECOND)?;
        (0..cluster.len()).for_each(|node| cluster.campaign(node));
        cluster.network.late_duplicates_permille = choose(&mut rng, &[0, 30]);
        let disk_loss_percent = choose(&mut rng, &[0, 0, 10, 40]);
        Ok(Self { cluster, rng, link, disk_loss_percent, availability })
    }

    fn inject_fault(&mut self) {
        let (cluster, rng) = (&mut self.cluster, &mut self.rng);
        let all = 0..cluster.len();
        let target = choose(rng, &[LeaseTarget::LEADER, LeaseTarget::ROLE_LEADER]);
        let leader = all.clone().find(|&node| cluster.holds_lease(node, target));
        let node = leader.filter(|_| rng.below(3) == 0).unwrap_or(rng.below(cluster.len()));
        match rng.below(28) {
            0 => cluster.crash_host(node),
            1 => cluster.kill_process(node),
            2 => cluster.release_leases_and_leave(node),
            3 => cluster.leave(node),
            4 => cluster.rejoin(node),
            5 => self.restart(node),
            6..=10 => self.restart_stopped_nodes(),
            11 => cluster.freeze(node, rng.duration_below(15 * SECOND)),
            12 => cluster.network.partition(&[&Vec::from_iter(all.filter(|_| rng.below(2) == 0))]),
            13 => cluster.network.partition(&[&[node]]),
            14 | 15 => {
                let link = self.link.with_loss(choose(rng, &[500, 800, 1_000]));
                let is_inbound = rng.below(2) == 0;
                for other in all {
                    let (from, to) = if is_inbound { (other, node) } else { (node, other) };
                    cluster.network.set_link(from, to, link);
                }
            }
            16 => all
                .filter(|_| rng.below(2) == 0)
                .for_each(|to| cluster.network.block_link(node, to)),
            17 => cluster.network.link = self.link.with_loss(choose(rng, &[0, 100, 300, 500])),
            18 if rng.below(4) == 0 => all.for_each(|node| cluster.crash_host(node)),
            19 => cluster.resign(node),
            20 => cluster.campaign(node),
            21 => cluster.set_disk_fault(node, choose(rng, &[DiskFault::Failing, DiskFault::Hung])),
            22 | 23 => cluster.set_disk_fault(node, DiskFault::CrashDuringSave),
            _ => self.heal(),
        }
    }

    fn restart_stopped_nodes(&mut self) {
        for node in 0..self.cluster.len() {
            if self.cluster.node(node).is_none_or(|node| node.lifecycle() == Lifecycle::Left) {
                self.restart(node);
            }
        }
    }

    fn restart(&mut self, node: usize) {
        if self.rng.below(100) < self.disk_loss_percent {
            self.cluster.destroy_vote_file(node);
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
        self.cluster.network.heal_partitions();
        self.cluster.network.clear_link_overrides();
        for node in 0..self.cluster.len() {
            if machine(&self.cluster, node).views.fault != DiskFault::CrashDuringSave {
                self.cluster.set_disk_fault(node, DiskFault::None);
            }
        }
    }

    /// Clears all faults and waits for the cluster to recover. Returns whether recovery needed a
    /// forced bootstrap.
    fn heal_and_await_recovery(&mut self) -> Result<bool, Failure> {
        let all: Vec<_> = (0..self.cluster.len()).collect();
        self.heal();
        self.cluster.network.link = self.link;
        self.cluster.network.late_duplicates_permille = 0;
        self.disk_loss_percent = 0;
        all.iter().for_each(|&node| self.cluster.set_disk_fault(node, DiskFault::None));
        // Wait for frozen nodes to resume and for leaves to complete.
        self.cluster.run_for(30 * SECOND)?;
        self.restart_stopped_nodes();
        all.iter().for_each(|&node| self.join_and_campaign(node));

        let cluster = &mut self.cluster;
        let is_held =
            |cluster: &Cluster, target| all.iter().any(|&it| cluster.holds_lease(it, target));
        let is_healthy = |cluster: &Cluster| {
            cluster.all_agree_on_view(&all)
                && LeaseTarget::all().all(|target| is_held(cluster, target))
        };
        cluster.run_until(MAX_RECOVERY_TIME, |it| is_healthy(it) || has_lost_voter_majority(it))?;
        if is_healthy(cluster) {
            return Ok(false);
        }
        cluster.expect("only lost disks make a cluster stuck", has_lost_voter_majority(cluster))?;
        // A restarted member must save its new ID before it can bootstrap.
        cluster.run_for(SECOND)?;
        let is_created = matches!(cluster.bootstrap_views(0, BootstrapMode::Force), Some(Ok(_)));
        let is_recovered =
            is_created && cluster.run_until(MAX_RECOVERY_TIME, is_healthy)?.is_some();
        cluster.expect("a forced bootstrap recovers the cluster", is_recovered)?;
        Ok(true)
    }
}

/// Returns whether quorum is lost: all nodes have the same membership view, but at least half of
/// its voters have lost their stored votes.
fn has_lost_voter_majority(cluster: &Cluster) -> bool {
    let layers: Vec<_> = (0..cluster.len()).filter_map(|node| cluster.views(node)).collect();
    let view = layers[0].view();
    let intact = layers.iter().filter(|layer| layer.is_voter()).count();

    layers.iter().all(|layer| layer.view() == view)
        && view.is_none_or(|view| 2 * intact <= view.voters().count())
}

fn choose<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len())]
}
