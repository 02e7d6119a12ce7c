//! Consistent views and leases in a cluster: commands, and the disks of the voters.

mod history;
mod oracle;

use core::time::Duration;

use swim_protocol::{Instant, Node};
use swim_views::{Bootstrap, BootstrapError, Candidacy, Settings, Views};

use super::cluster::Cluster;
use super::commands::UNIX_TIME;
use super::oracle::Violation;
use super::queue::Scheduled;
use super::scenario::SimAddress;
use super::storage::SimStorage;
pub use history::{ViewHistory, run_view_history};
pub use oracle::Right;
pub(super) use oracle::ViewOracle;

/// The role that simulated applications campaign for.
pub const ROLE: &str = "job";
/// How often a save that cannot complete is tried again.
const SAVE_RETRY: Duration = Duration::from_millis(100);

/// The views layer of a scenario, which also needs [keys](super::Scenario::keys).
#[derive(Clone, Copy, Debug)]
pub struct ViewScenario {
    /// The settings of all nodes.
    pub settings: Settings,
    /// Only nodes with an index below this may vote. Default: all.
    pub voting_nodes: usize,
    /// A save takes up to this long. Default: 10 ms.
    pub max_save_time: Duration,
}

impl Default for ViewScenario {
    fn default() -> Self {
        let max_save_time = Duration::from_millis(10);
        Self { settings: Settings::default(), voting_nodes: usize::MAX, max_save_time }
    }
}

/// What a disk does with a save.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskFault {
    /// It stores it.
    #[default]
    None,
    /// It reports an error, and may or may not have stored it.
    Failing,
    /// It does not finish.
    Hung,
    /// The host crashes during the next save, before or after the data is durable.
    CrashDuringSave,
}

/// What a process has besides its node if it runs the layer.
#[derive(Default)]
pub(super) struct ViewHost {
    /// Survives a crash.
    file: Option<Vec<u8>>,
    /// The save that is running, and when it ends.
    saving: Option<(Vec<u8>, Instant)>,
    fault: DiskFault,
    /// Counts the starts of the process.
    starts: u32,
    candidacy: Option<Candidacy>,
    /// The number of the view that the oracle has checked last.
    checked_number: u64,
    pub bytes_sent: u64,
}

impl Cluster {
    /// The layer of a running node.
    pub fn views(&self, node: usize) -> Option<&Views> {
        self.processes[node].node.as_ref()?.layers.1.1.as_ref()
    }

    /// Bootstraps at a node. `None` if it is down or frozen.
    pub fn bootstrap_views(
        &mut self,
        node: usize,
        purpose: Bootstrap,
    ) -> Option<Result<u64, BootstrapError>> {
        let unix_time = UNIX_TIME + self.now.since(Instant::ZERO);
        self.with_views(node, |views, node, now| views.bootstrap(node, purpose, unix_time, now))
    }

    /// Makes a node a candidate for [`ROLE`], unless it is one.
    pub fn campaign(&mut self, node: usize) {
        if self.processes[node].view_host.candidacy.is_none() {
            let candidacy = self.with_views(node, |views, _, now| views.campaign(ROLE, now).ok());
            self.processes[node].view_host.candidacy = candidacy.flatten();
        }
    }

    /// Lets the application of a node stop its work for [`ROLE`], and resign.
    pub fn resign(&mut self, node: usize) {
        if self.processes[node].is_responsive()
            && let Some(candidacy) = self.processes[node].view_host.candidacy.take()
        {
            self.release_leases(node, Some(candidacy));
            self.with_views(node, |views, _, now| views.resign(candidacy, now));
        }
    }

    /// Lets the application of a node stop all work under leases, and [leave](Self::leave).
    pub fn release_and_leave(&mut self, node: usize) {
        if self.processes[node].is_responsive() {
            self.release_leases(node, None);
            self.with_views(node, |views, _, now| views.leave(now));
            self.leave(node);
        }
    }

    /// Whether a node is running, and holds a lease now.
    pub fn holds(&self, node: usize, right: Right) -> bool {
        let process = &self.processes[node];
        let now = process.clock.local(self.now);
        let lease = |views| right.lease(views, process.view_host.candidacy, now);
        process.is_responsive() && self.views(node).and_then(lease).is_some()
    }

    /// Whether a running node has a quorum.
    pub fn has_quorum(&self, node: usize) -> bool {
        let now = self.processes[node].clock.local(self.now);
        self.views(node).is_some_and(|views| views.has_quorum(now))
    }

    /// Whether these nodes have the same view, and are exactly its members.
    pub fn agree_on_view(&self, nodes: &[usize]) -> bool {
        let view = |&node: &usize| self.views(node)?.view();
        let Some(first) = nodes.first().and_then(view) else { return false };
        let is_same = |node| view(node).is_some_and(|view| view.number() == first.number());
        first.members().count() == nodes.len()
            && nodes.iter().all(is_same)
            && nodes.iter().all(|&node| first.members().any(|id| id == self.id(node)))
    }

    /// The number of different views that nodes have had so far.
    pub fn view_count(&self) -> usize {
        self.view_oracle.view_count()
    }

    /// Bytes that the layer of a node has sent, with encryption but without IP and UDP headers.
    pub fn view_bytes_sent(&self, node: usize) -> u64 {
        self.processes[node].view_host.bytes_sent
    }

    /// Sets how the disk of a node behaves, also after a restart.
    pub fn set_disk_fault(&mut self, node: usize, fault: DiskFault) {
        self.processes[node].view_host.fault = fault;
    }

    /// Crashes a node, and deletes or damages the file with its votes.
    pub fn lose_votes(&mut self, node: usize) {
        self.crash(node);
        let file = &mut self.processes[node].view_host.file;
        match file.as_mut().filter(|_| self.rng.below(2) == 0) {
            Some(bytes) => {
                let position = self.rng.below(bytes.len());
                bytes[position] = bytes[position].wrapping_add(1);
            }
            None => *file = None,
        }
    }

    /// The layer for a process that starts now. `None` if the scenario has none.
    pub(super) fn start_views(
        &mut self,
        index: usize,
        node: &Node<SimAddress, SimStorage>,
        now: Instant,
    ) -> Option<Views> {
        let ViewScenario { settings, voting_nodes, .. } = self.scenario.views?;
        let settings = Settings { may_vote: index < voting_nodes, ..settings };
        let host = &mut self.processes[index].view_host;
        host.starts += 1;
        host.candidacy = None;
        host.checked_number = 0;
        let views = Views::new(node, settings, host.file.as_deref(), self.rng.next_u64(), now);
        Some(views.expect("a scenario with views must have keys"))
    }

    /// A process has stopped. A save that was running may or may not be durable.
    pub(super) fn interrupt_save(&mut self, index: usize) {
        let host = &mut self.processes[index].view_host;
        if let Some((bytes, _)) = host.saving.take()
            && self.rng.below(2) == 0
        {
            host.file = Some(bytes);
        }
    }

    /// After each input: starts a save if one is due, and checks the guarantees.
    pub(super) fn drain_views(&mut self, index: usize) -> Result<(), Violation> {
        let Some(scenario) = self.scenario.views else { return Ok(()) };
        let process = &mut self.processes[index];
        let views = process.node.as_mut().and_then(|node| node.layers.1.1.as_mut());
        if let Some(bytes) = views.and_then(Views::poll_save) {
            let ends_at = self.now.after(self.rng.up_to(scenario.max_save_time));
            process.view_host.saving = Some((bytes, ends_at));
            self.queue.push(ends_at, Scheduled::Save { process: index as u32 });
        }
        self.check_views(index)
    }

    pub(super) fn end_save(&mut self, index: usize) -> Result<(), Violation> {
        let is_frozen = self.processes[index].is_frozen();
        let host = &mut self.processes[index].view_host;
        // Otherwise this event belongs to an earlier process.
        let Some((_, ends_at)) = host.saving.as_mut().filter(|(_, at)| *at == self.now) else {
            return Ok(());
        };
        if is_frozen || host.fault == DiskFault::Hung {
            *ends_at = self.now.after(SAVE_RETRY);
            self.queue.push(*ends_at, Scheduled::Save { process: index as u32 });
            return Ok(());
        }
        let is_durable = host.fault == DiskFault::None;
        match host.fault {
            DiskFault::CrashDuringSave => {
                host.fault = DiskFault::None;
                self.crash(index);
                return Ok(());
            }
            DiskFault::Failing => self.interrupt_save(index),
            _ => host.file = host.saving.take().map(|(bytes, _)| bytes),
        }
        self.with_views(index, |views, node, now| views.handle_save_result(node, is_durable, now));
        Ok(())
    }

    fn with_views<R>(
        &mut self,
        node: usize,
        method: impl FnOnce(&mut Views, &Node<SimAddress, SimStorage>, Instant) -> R,
    ) -> Option<R> {
        self.command_layered(node, |layered, now| {
            let views = layered.layers.1.1.as_mut().expect("the node has views");
            let result = method(views, &layered.node, now);
            // A command can make the layer's timer due at once.
            layered.handle_timeout(now);
            result
        })
    }
}
