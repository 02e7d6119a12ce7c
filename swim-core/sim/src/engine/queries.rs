//! Queries on the processes of a cluster, their member tables and their counters.

use swim_protocol::{Instant, NodeId, Stats, Status};

use super::cluster::Cluster;
use super::run_report::{NodeEvent, RunSummary};
use crate::checks::overlay_graph::OverlayGraph;
use crate::checks::tables::MemberTableRow;
use crate::process::traffic::NodeTraffic;
use crate::scenario::{SimAddress, SimNode};

impl Cluster {
    /// Returns the current simulation time.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// Returns `true` if no nodes have been added.
    pub fn is_empty(&self) -> bool {
        self.processes.is_empty()
    }

    /// Returns the current time on a node's own clock.
    #[doc(hidden)]
    pub fn local_time(&self, node: usize) -> Instant {
        self.view().local_time(node)
    }

    /// Returns the number of nodes that have been added.
    pub fn len(&self) -> usize {
        self.view().len()
    }

    /// Returns the ID of a node.
    pub fn id(&self, node: usize) -> NodeId {
        self.view().id(node)
    }

    /// Returns the address of a node.
    pub fn address(&self, node: usize) -> SimAddress {
        self.view().address(node)
    }

    /// Returns a node's state machine, or `None` if its process is not running.
    pub fn node(&self, node: usize) -> Option<&SimNode> {
        self.view().node(node)
    }

    /// Returns whether a node is running and has not left the cluster.
    #[doc(hidden)]
    pub fn is_running_member(&self, node: usize) -> bool {
        self.view().is_running_member(node)
    }

    /// Returns the indices of all nodes that are running and have not left the cluster.
    pub fn live_nodes(&self) -> impl Iterator<Item = usize> {
        self.view().live_nodes()
    }

    /// Returns the status of `subject` in the member table of `viewer`.
    pub fn status_seen_by(&self, viewer: usize, subject: usize) -> Option<Status> {
        self.view().status_seen_by(viewer, subject)
    }

    /// Returns the wake-up time that a sleeping node has announced, or `None` if the node is awake.
    #[doc(hidden)]
    pub fn sleeps_until(&self, node: usize) -> Option<Instant> {
        self.view().sleeps_until(node)
    }

    /// Returns a node's member table sorted by ID, or an empty list if the node is down.
    #[doc(hidden)]
    pub fn member_table(&self, node: usize) -> Vec<MemberTableRow> {
        self.view().member_table(node)
    }

    /// Returns whether every member table lists exactly the live nodes as live members. A member
    /// table that cannot hold the whole cluster counts as complete if live members fill three
    /// quarters of it and no failed node is listed as live.
    #[doc(hidden)]
    pub fn all_tables_complete(&self) -> bool {
        self.view().all_tables_complete()
    }

    /// Like [`Self::all_tables_complete`], but a table with exactly one row per live node may lack
    /// one member.
    #[doc(hidden)]
    pub fn all_tables_complete_except_last_row(&self) -> bool {
        self.view().all_tables_complete_except_last_row()
    }

    /// Returns the number of running nodes whose member table is incorrect. A correct table lists
    /// exactly the running nodes as live members, each with the incarnation and generation of its
    /// current process. A partial view lists a subset of the running nodes.
    #[doc(hidden)]
    pub fn incorrect_table_count(&self) -> usize {
        self.view().incorrect_table_count()
    }

    /// Returns whether all member tables are complete and have identical rows for the live members.
    pub fn all_tables_agree(&self) -> bool {
        self.view().all_tables_agree()
    }

    /// Returns whether every running member sees each one as it sees itself, in all fields.
    #[doc(hidden)]
    pub fn all_see_the_truth(&self) -> bool {
        self.view().all_see_the_truth()
    }

    /// Returns a node's total traffic since it was added, across restarts.
    #[doc(hidden)]
    pub fn node_traffic(&self, node: usize) -> NodeTraffic {
        self.processes[node].load
    }

    /// Returns whether a node's process is running and not frozen.
    #[doc(hidden)]
    pub fn is_responsive(&self, node: usize) -> bool {
        self.processes[node].is_responsive()
    }

    /// Returns the status of `subject` in the member table of every other live node.
    #[doc(hidden)]
    pub fn statuses_seen_by_peers(
        &self,
        subject: usize,
    ) -> impl Iterator<Item = (usize, Option<Status>)> {
        let viewers = self.live_nodes().filter(move |&viewer| viewer != subject);
        viewers.map(move |viewer| (viewer, self.status_seen_by(viewer, subject)))
    }

    /// Returns the events of all nodes in chronological order, since the start of the run or the
    /// last call to [`take_events`](Self::take_events). At most 2^20 events are stored.
    pub fn events(&self) -> &[NodeEvent] {
        &self.recorder.events
    }

    /// Removes and returns the stored events, freeing space for new ones.
    pub fn take_events(&mut self) -> Vec<NodeEvent> {
        core::mem::take(&mut self.recorder.events)
    }

    /// Returns the sum of one counter over all running nodes.
    #[doc(hidden)]
    pub fn sum_stat(&self, counter: impl Fn(&Stats) -> u64) -> u64 {
        let nodes = self.processes.iter().filter_map(|process| process.node.as_ref());
        nodes.map(|node| counter(&node.stats().widened())).sum()
    }

    /// Returns the counters of every process so far, including processes that have exited.
    #[doc(hidden)]
    pub fn all_process_stats(&self) -> Vec<Stats> {
        let nodes = self.processes.iter().filter_map(|process| process.node.as_ref());
        let running = nodes.map(|node| node.stats().widened());
        self.exited_stats.iter().copied().chain(running).collect()
    }

    /// Returns a hash of all packets and events so far, including their timestamps.
    #[doc(hidden)]
    pub fn trace_hash(&self) -> u64 {
        self.recorder.trace_hash()
    }

    /// Returns a summary of the run so far.
    #[doc(hidden)]
    pub fn run_summary(&self) -> RunSummary {
        RunSummary {
            seed: self.scenario.seed,
            at: self.now,
            trace_hash: self.trace_hash(),
            counts: self.recorder.counts,
            false_deaths: self.checks.oracle.false_deaths,
        }
    }
}

impl OverlayGraph {
    /// Builds the graph from the current member tables.
    pub fn from_cluster(cluster: &Cluster) -> Self {
        Self::new(&cluster.view())
    }
}
