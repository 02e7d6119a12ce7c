//! Simulation of consistent views and leases: commands for the views layer, and the voters' disks.

mod availability;
mod fault_history;
mod oracle;

use core::time::Duration;

use swim_protocol::{Instant, Node};
use swim_views::{BootstrapError, BootstrapMode, Candidacy, Views, ViewsConfig};

use super::cluster::Cluster;
use super::event_queue::ScheduledEvent;
use super::node_commands::START_UNIX_TIME;
use super::oracle::Violation;
use super::scenario::SimAddress;
use super::storage::SimStorage;
pub use fault_history::{ViewHistoryStats, run_view_history};
pub use oracle::LeaseTarget;
pub(super) use oracle::ViewOracle;

/// The role in whose leader election the simulated applications run as candidates.
pub const ROLE: &str = "job";
/// The retry interval for a disk write that cannot complete yet.
const SAVE_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The configuration of the views layer in a scenario. The layer also requires
/// [keys](super::Scenario::keys).
#[derive(Clone, Copy, Debug)]
pub struct ViewScenario {
    /// The views configuration of every node.
    pub config: ViewsConfig,
    /// Only nodes with an index below this value may vote. Default: all nodes.
    pub voting_nodes: usize,
    /// Maximum duration of a disk write. Default: 10 ms.
    pub max_save_time: Duration,
}

impl Default for ViewScenario {
    fn default() -> Self {
        let max_save_time = Duration::from_millis(10);
        Self { config: ViewsConfig::default(), voting_nodes: usize::MAX, max_save_time }
    }
}

/// How a voter's simulated disk handles a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskFault {
    /// The write succeeds.
    #[default]
    None,
    /// The write reports an error, and the data may or may not have been stored.
    Failing,
    /// The write hangs.
    Hung,
    /// The host crashes during the next write, either before or after the data is durable.
    CrashDuringSave,
}

/// The per-process state that the views layer needs outside the node, such as the simulated disk.
#[derive(Default)]
pub(super) struct ViewsProcessState {
    /// The contents of the vote file, which survive a crash.
    vote_file: Option<Vec<u8>>,
    /// The disk write in progress, and its completion time.
    pending_save: Option<(Vec<u8>, Instant)>,
    fault: DiskFault,
    /// The number of times the process has started.
    start_count: u32,
    candidacy: Option<Candidacy>,
    /// The number of the last view that the oracle checked.
    checked_number: u64,
    pub bytes_sent: u64,
}

impl Cluster {
    /// Returns the views layer of a running node.
    pub fn views(&self, node: usize) -> Option<&Views> {
        self.processes[node].node.as_ref()?.layers.1.1.as_ref()
    }

    /// Bootstraps the views layer on a node, and runs the cluster for up to five seconds while its
    /// peers confirm. Returns `None` if the node is down or frozen.
    ///
    /// # Panics
    ///
    /// Panics if an invariant is violated meanwhile.
    pub fn bootstrap_views(
        &mut self,
        node: usize,
        purpose: BootstrapMode,
    ) -> Option<Result<u64, BootstrapError>> {
        for _ in 0..20 {
            match self.try_bootstrap_views(node, purpose)? {
                Err(BootstrapError::Unconfirmed { .. }) => {}
                result => return Some(result),
            }
            self.run_for(Duration::from_millis(250)).unwrap_or_else(|failure| panic!("{failure}"));
        }
        self.try_bootstrap_views(node, purpose)
    }

    /// Makes one attempt to [bootstrap](Self::bootstrap_views).
    pub fn try_bootstrap_views(
        &mut self,
        node: usize,
        purpose: BootstrapMode,
    ) -> Option<Result<u64, BootstrapError>> {
        let unix_time = START_UNIX_TIME + self.now.saturating_duration_since(Instant::ZERO);
        self.with_views(node, |views, node, now| views.bootstrap(node, purpose, unix_time, now))
    }

    /// Makes a node a candidate for [`ROLE`], unless it already is one.
    pub fn campaign(&mut self, node: usize) {
        if self.processes[node].view_host.candidacy.is_none() {
            let candidacy = self.with_views(node, |views, _, now| views.campaign(ROLE, now).ok());
            self.processes[node].view_host.candidacy = candidacy.flatten();
        }
    }

    /// Makes a node's application stop its work for [`ROLE`] and resign.
    pub fn resign(&mut self, node: usize) {
        if self.processes[node].is_responsive()
            && let Some(candidacy) = self.processes[node].view_host.candidacy.take()
        {
            self.release_leases(node, Some(candidacy));
            self.with_views(node, |views, _, now| views.resign(candidacy, now));
        }
    }

    /// Makes a node's application stop all work that depends on leases, and then
    /// [leave](Self::leave).
    pub fn release_leases_and_leave(&mut self, node: usize) {
        if self.processes[node].is_responsive() {
            self.release_leases(node, None);
            self.with_views(node, |views, _, now| views.leave(now));
            self.leave(node);
        }
    }

    /// Returns whether a node is running and currently holds the lease on `target`.
    pub fn holds_lease(&self, node: usize, target: LeaseTarget) -> bool {
        let process = &self.processes[node];
        let now = process.clock.to_local_time(self.now);
        let lease = |views| target.held_lease(views, process.view_host.candidacy, now);
        process.is_responsive() && self.views(node).and_then(lease).is_some()
    }

    /// Returns whether a node is running and has a quorum.
    pub fn node_has_quorum(&self, node: usize) -> bool {
        let now = self.processes[node].clock.to_local_time(self.now);
        self.views(node).is_some_and(|views| views.has_quorum(now))
    }

    /// Returns whether `nodes` all have the same view, and are exactly the members of that view.
    pub fn all_agree_on_view(&self, nodes: &[usize]) -> bool {
        let view = |&node: &usize| self.views(node)?.view();
        let Some(first) = nodes.first().and_then(view) else { return false };
        let is_same = |node| view(node).is_some_and(|view| view.number() == first.number());
        first.members().count() == nodes.len()
            && nodes.iter().all(is_same)
            && nodes.iter().all(|&node| first.members().any(|id| id == self.id(node)))
    }

    /// Returns the number of distinct views that nodes have installed so far.
    pub fn installed_view_count(&self) -> usize {
        self.view_oracle.distinct_view_count()
    }

    /// Returns the number of bytes that a node's views layer has sent, including encryption
    /// overhead but excluding IP and UDP headers.
    pub fn view_bytes_sent(&self, node: usize) -> u64 {
        self.processes[node].view_host.bytes_sent
    }

    /// Sets the behavior of a node's disk. The setting persists across restarts.
    pub fn set_disk_fault(&mut self, node: usize, fault: DiskFault) {
        self.processes[node].view_host.fault = fault;
    }

    /// Crashes a node, and deletes or corrupts its vote file.
    pub fn destroy_vote_file(&mut self, node: usize) {
        self.crash_host(node);
        let file = &mut self.processes[node].view_host.vote_file;
        match file.as_mut().filter(|_| self.rng.below(2) == 0) {
            Some(bytes) => {
                let position = self.rng.below(bytes.len());
                bytes[position] = bytes[position].wrapping_add(1);
            }
            None => *file = None,
        }
    }

    /// Creates the views layer for a process that is starting, or returns `None` if the scenario
    /// does not enable the layer.
    pub(super) fn start_views(
        &mut self,
        index: usize,
        node: &Node<SimAddress, SimStorage>,
        now: Instant,
    ) -> Option<Views> {
        let ViewScenario { config, voting_nodes, .. } = self.scenario.views?;
        let config = config.with_may_vote(index < voting_nodes);
        let host = &mut self.processes[index].view_host;
        host.start_count += 1;
        host.candidacy = None;
        host.checked_number = 0;
        let views = Views::new(node, config, host.vote_file.as_deref(), self.rng.next_u64(), now);
        Some(views.expect("a scenario with views must have keys"))
    }

    /// Interrupts any disk write in progress, as when the process stops. The data may or may not
    /// become durable.
    pub(super) fn interrupt_disk_write(&mut self, index: usize) {
        let host = &mut self.processes[index].view_host;
        if let Some((bytes, _)) = host.pending_save.take()
            && self.rng.below(2) == 0
        {
            host.vote_file = Some(bytes);
        }
    }

    /// Starts a disk write if the views layer requests one, and checks the view and lease
    /// guarantees. Called after each input.
    pub(super) fn poll_and_check_views(&mut self, index: usize) -> Result<(), Violation> {
        let Some(scenario) = self.scenario.views else { return Ok(()) };
        let process = &mut self.processes[index];
        let views = process.node.as_mut().and_then(|node| node.layers.1.1.as_mut());
        if let Some(bytes) = views.and_then(Views::poll_save) {
            let completes_at =
                self.now.saturating_add(self.rng.duration_below(scenario.max_save_time));
            process.view_host.pending_save = Some((bytes, completes_at));
            self.queue.push(completes_at, ScheduledEvent::SaveDone { process: index as u32 });
        }
        self.check_views(index)
    }

    pub(super) fn complete_disk_write(&mut self, index: usize) -> Result<(), Violation> {
        let is_frozen = self.processes[index].is_frozen();
        let host = &mut self.processes[index].view_host;
        // Ignore a completion event that belongs to an earlier process.
        let Some((_, completes_at)) = host.pending_save.as_mut().filter(|(_, at)| *at == self.now)
        else {
            return Ok(());
        };
        if is_frozen || host.fault == DiskFault::Hung {
            *completes_at = self.now.saturating_add(SAVE_RETRY_INTERVAL);
            self.queue.push(*completes_at, ScheduledEvent::SaveDone { process: index as u32 });
            return Ok(());
        }
        let is_durable = host.fault == DiskFault::None;
        match host.fault {
            DiskFault::CrashDuringSave => {
                host.fault = DiskFault::None;
                self.crash_host(index);
                return Ok(());
            }
            DiskFault::Failing => self.interrupt_disk_write(index),
            _ => host.vote_file = host.pending_save.take().map(|(bytes, _)| bytes),
        }
        self.with_views(index, |views, node, now| views.handle_save_result(node, is_durable, now));
        Ok(())
    }

    fn with_views<R>(
        &mut self,
        node: usize,
        method: impl FnOnce(&mut Views, &Node<SimAddress, SimStorage>, Instant) -> R,
    ) -> Option<R> {
        self.with_layered_node(node, |layered, now| {
            let views = layered.layers.1.1.as_mut().expect("the node must have a views layer");
            let result = method(views, &layered.node, now);
            // A command can make the layer's timer due immediately.
            layered.handle_timeout(now);
            result
        })
    }
}
