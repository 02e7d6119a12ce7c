//! Random fault schedules (histories), after which the member tables of all nodes must converge.
//!
//! A history is fully determined by its seed. It combines, in any order, joins through several seed
//! nodes, partitions, crashes, restarts at the same or a new address, frozen processes, planned
//! sleep, leaves and packet loss.

mod connected_groups;
mod generator;
mod shrink;

use core::fmt;
use core::time::Duration;

use swim_protocol::Config;

use super::cluster::Cluster;
use super::fault_action::ClusterAction;
use super::link::Link;
use super::run_report::Failure;
use super::scenario::{CheckLevel, Scenario};
use crate::storage;
use connected_groups::ConnectedGroups;

/// How long the member tables may differ after the last fault.
pub const MAX_SETTLING_TIME: Duration = Duration::from_secs(30);
/// Maximum time for the cluster to rediscover a restarted node that does not know any members. The
/// limit is generous because the cluster may be trying to reconnect to many other dead members too.
const MAX_REDISCOVERY_TIME: Duration = Duration::from_secs(300);
/// How long the member tables must stay equal to count as converged.
const MIN_STABLE_TIME: Duration = Duration::from_secs(3);
/// How often the member tables are compared.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time that any node stays frozen or asleep.
const MAX_RESUME_TIME: Duration = Duration::from_secs(120);
const MAX_MEMBERS: usize = 256;
const MAX_METADATA_LEN: usize = 16;

/// A fault schedule: every action applied to a cluster, from adding its first node to its last
/// fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultHistory {
    /// The random seed for the nodes and the network.
    pub seed: u64,
    /// The actions, in the order in which they are applied.
    pub actions: Vec<ClusterAction>,
}

/// The result of running a [`FaultHistory`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConvergenceOutcome {
    /// The time from the last fault until all member tables became equal and stayed equal, or
    /// `None` if that took longer than [`MAX_SETTLING_TIME`].
    pub settled_after: Option<Duration>,
    /// The number of running members.
    pub members: usize,
    /// The number of groups of members that cannot discover each other.
    pub groups: usize,
    /// The remaining differences between the member tables, one per line.
    pub differences: Vec<String>,
    /// A hash of every packet and event.
    pub trace_hash: u64,
}

impl FaultHistory {
    /// Runs the history, and then measures how long the member tables take to converge.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if the core violates an invariant that the oracle checks.
    pub fn run(&self) -> Result<ConvergenceOutcome, Failure> {
        let mut cluster = self.initial_cluster();
        self.actions.iter().try_for_each(|action| cluster.apply_action(*action))?;
        clear_all_faults(&mut cluster, self.scenario().link)?;
        let mut groups = ConnectedGroups::from_cluster(&cluster);
        let settled_after = measure_convergence(&mut cluster, &mut groups)?;
        let differences = match settled_after {
            Some(_) => Vec::new(),
            None => groups.table_differences(&cluster),
        };
        Ok(ConvergenceOutcome {
            settled_after,
            members: groups.member_count(),
            groups: groups.len(),
            differences,
            trace_hash: cluster.trace_hash(),
        })
    }

    /// Creates the cluster that the history starts from, which has a single node.
    pub fn initial_cluster(&self) -> Cluster {
        let mut cluster = Cluster::new(self.scenario());
        cluster.add_nodes(1);
        cluster
    }

    /// Returns the scenario for this history. Half of all random seeds produce slightly lossy
    /// links.
    fn scenario(&self) -> Scenario {
        let loss_permille = [0, 0, 5, 20][self.seed as usize % 4];
        Scenario {
            config: Config::lan(),
            link: Link::lan().with_loss(loss_permille),
            max_drift_ppm: 200,
            checks: CheckLevel::Light,
            false_deaths_forbidden: false,
            ..Scenario::new("histories", self.seed, storage::server(MAX_MEMBERS, MAX_METADATA_LEN))
        }
    }
}

/// Clears all persistent faults, and waits until no node is frozen or asleep. Convergence time is
/// measured from when the last frozen or sleeping node resumes. The cluster runs briefly first,
/// because a node may have only just announced its sleep.
fn clear_all_faults(cluster: &mut Cluster, link: Link) -> Result<(), Failure> {
    cluster.network.heal_partitions();
    cluster.network.link = link;
    (0..cluster.len()).for_each(|node| cluster.clear_read_delay(node));
    cluster.run_for(POLL_INTERVAL)?;
    let awake = cluster.run_until(MAX_RESUME_TIME, Cluster::are_all_nodes_awake)?;
    cluster.expect("all processes run again", awake.is_some())
}

/// Runs the cluster until all member tables become equal and stay equal, and returns how long that
/// took. The time is measured from the last fault. The measurement restarts when two disconnected
/// groups discover each other, or when a node reclaims its ID from a conflicting node that is gone.
fn measure_convergence(
    cluster: &mut Cluster,
    groups: &mut ConnectedGroups,
) -> Result<Option<Duration>, Failure> {
    let mut start = cluster.now();
    let mut equal_since = None;
    loop {
        let now = cluster.now();
        if groups.update(cluster) {
            start = now;
        }
        equal_since = groups.tables_agree(cluster).then(|| equal_since.unwrap_or(now));
        match equal_since {
            Some(since)
                if now.saturating_duration_since(since) >= MIN_STABLE_TIME
                    && !groups.has_pending_reconnect(cluster) =>
            {
                return Ok(Some(since.saturating_duration_since(start)));
            }
            Some(_) if now.saturating_duration_since(start) >= MAX_REDISCOVERY_TIME => {
                return Ok(None);
            }
            None if now.saturating_duration_since(start) >= MAX_SETTLING_TIME => return Ok(None),
            _ => cluster.run_for(POLL_INTERVAL)?,
        }
    }
}

impl fmt::Display for FaultHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, actions } = self;
        write!(f, "FaultHistory {{ seed: {seed}, actions: vec!{actions:?} }}")
    }
}

impl fmt::Display for ConvergenceOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { members, groups, differences, .. } = self;
        match self.settled_after {
            Some(time) => write!(f, "{members} members have equal views after {time:?}"),
            None => {
                write!(f, "{members} members in {groups} groups differ:")?;
                differences.iter().try_for_each(|line| write!(f, "\n  {line}"))
            }
        }
    }
}
