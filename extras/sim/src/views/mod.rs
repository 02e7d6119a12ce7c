//! Simulation of consistent views and leases.

mod availability;
mod fault_history;

use core::time::Duration;

use swim_protocol::Instant;
use swim_sim::Cluster;
use swim_views::{BootstrapError, BootstrapMode, Candidacy, Views};

use crate::application::{LayerApplication, machine, with_machine};
use crate::layer_stack::{LayerStack, with_views};
use crate::view_oracle::{LeaseTarget, ViewOracle};
use crate::views_host::DiskFault;

pub use fault_history::{ViewHistoryStats, run_view_history};

/// The role in whose leader election the simulated applications run as candidates.
pub const ROLE: &str = "job";
/// The Unix time at the start of a run.
const START_UNIX_TIME: Duration = Duration::from_secs(1_800_000_000);

/// Commands for a cluster [with views](crate::Layers::with_views).
pub trait ConsistentViews {
    /// Returns the views layer of a running node.
    fn views(&self, node: usize) -> Option<&Views>;

    /// Bootstraps the views layer on a node, and runs the cluster for up to five seconds while its
    /// peers confirm. Returns `None` if the node is down or frozen.
    ///
    /// # Panics
    ///
    /// Panics if an invariant is violated meanwhile.
    fn bootstrap_views(
        &mut self,
        node: usize,
        mode: BootstrapMode,
    ) -> Option<Result<u64, BootstrapError>>;

    /// Makes one attempt to [bootstrap](Self::bootstrap_views).
    fn try_bootstrap_views(
        &mut self,
        node: usize,
        mode: BootstrapMode,
    ) -> Option<Result<u64, BootstrapError>>;

    /// Makes a node a candidate for [`ROLE`], unless it already is one.
    fn campaign(&mut self, node: usize);

    /// Makes a node's application stop its work for [`ROLE`] and resign.
    fn resign(&mut self, node: usize);

    /// Makes a node's application stop all work that depends on leases, and then
    /// [leave](Cluster::leave).
    fn release_leases_and_leave(&mut self, node: usize);

    /// Returns whether a node is running and currently holds the lease on `target`.
    fn holds_lease(&self, node: usize, target: LeaseTarget) -> bool;

    /// Returns whether a node is running and has a quorum.
    fn node_has_quorum(&self, node: usize) -> bool;

    /// Returns whether `nodes` all have the same view, and are exactly the members of that view.
    fn all_agree_on_view(&self, nodes: &[usize]) -> bool;

    /// Returns the number of distinct views that nodes have installed so far.
    fn installed_view_count(&self) -> usize;

    /// Returns the number of bytes that a node's layers have sent, including encryption overhead
    /// but excluding IP and UDP headers.
    fn view_bytes_sent(&self, node: usize) -> u64;

    /// Sets the behavior of a node's disk. The setting persists across restarts.
    fn set_disk_fault(&mut self, node: usize, fault: DiskFault);

    /// Crashes a node, and deletes or corrupts its vote file.
    fn destroy_vote_file(&mut self, node: usize);
}

impl ConsistentViews for Cluster {
    fn views(&self, node: usize) -> Option<&Views> {
        self.layer::<LayerStack>(node)?.views.as_ref()
    }

    fn bootstrap_views(
        &mut self,
        node: usize,
        mode: BootstrapMode,
    ) -> Option<Result<u64, BootstrapError>> {
        for _ in 0..20 {
            match self.try_bootstrap_views(node, mode)? {
                Err(BootstrapError::Unconfirmed { .. }) => {}
                result => return Some(result),
            }
            self.run_for(Duration::from_millis(250)).unwrap_or_else(|failure| panic!("{failure}"));
        }
        self.try_bootstrap_views(node, mode)
    }

    fn try_bootstrap_views(
        &mut self,
        node: usize,
        mode: BootstrapMode,
    ) -> Option<Result<u64, BootstrapError>> {
        let unix_time = START_UNIX_TIME + self.now().saturating_duration_since(Instant::ZERO);
        with_views(self, node, |views, cx, _| views.bootstrap(cx, mode, unix_time))
    }

    fn campaign(&mut self, node: usize) {
        if machine(self, node).views.candidacy.is_none() {
            let candidacy = with_views(self, node, |views, _, now| views.campaign(ROLE, now).ok());
            with_machine(self, node, |machine, _| machine.views.candidacy = candidacy.flatten());
        }
    }

    fn resign(&mut self, node: usize) {
        if !self.is_responsive(node) {
            return;
        }
        if let Some(candidacy) =
            with_machine(self, node, |machine, _| machine.views.candidacy.take())
        {
            release_leases(self, node, Some(candidacy));
            with_views(self, node, |views, _, now| views.resign(candidacy, now));
        }
    }

    fn release_leases_and_leave(&mut self, node: usize) {
        if self.is_responsive(node) {
            release_leases(self, node, None);
            with_views(self, node, |views, _, now| views.leave(now));
            self.leave(node);
        }
    }

    fn holds_lease(&self, node: usize, target: LeaseTarget) -> bool {
        let Some(views) = self.views(node) else { return false };
        let candidacy = machine(self, node).views.candidacy;
        self.is_responsive(node)
            && target.held_lease(views, candidacy, self.local_time(node)).is_some()
    }

    fn node_has_quorum(&self, node: usize) -> bool {
        self.views(node).is_some_and(|views| views.has_quorum(self.local_time(node)))
    }

    fn all_agree_on_view(&self, nodes: &[usize]) -> bool {
        let view = |&node: &usize| self.views(node)?.view();
        let Some(first) = nodes.first().and_then(view) else { return false };
        let is_same = |node| view(node).is_some_and(|view| view.number() == first.number());
        first.members().count() == nodes.len()
            && nodes.iter().all(is_same)
            && nodes.iter().all(|&node| first.members().any(|id| id == self.id(node)))
    }

    fn installed_view_count(&self) -> usize {
        view_oracle(self).distinct_view_count()
    }

    fn view_bytes_sent(&self, node: usize) -> u64 {
        machine(self, node).bytes_sent
    }

    fn set_disk_fault(&mut self, node: usize, fault: DiskFault) {
        with_machine(self, node, |machine, _| machine.views.fault = fault);
    }

    fn destroy_vote_file(&mut self, node: usize) {
        self.crash_host(node);
        with_machine(self, node, |machine, host| machine.views.destroy_vote_file(host.rng));
    }
}

fn view_oracle(cluster: &Cluster) -> &ViewOracle {
    &cluster.application::<LayerApplication>().view_oracle
}

/// Records that a node's application has stopped using the leases that it won as the candidate
/// `candidacy`, or all of its leases if `candidacy` is `None`.
fn release_leases(cluster: &mut Cluster, node: usize, candidacy: Option<Candidacy>) {
    let start_count = machine(cluster, node).views.start_count;
    cluster.with_application(node, |application: &mut LayerApplication, host| {
        application.view_oracle.release_leases(node, start_count, candidacy, host.now);
    });
}
