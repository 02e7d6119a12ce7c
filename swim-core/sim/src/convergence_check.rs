//! The convergence check at the end of a fault schedule: once all faults stop, the member tables
//! must converge without intervention.

use core::time::Duration;

use swim_protocol::driver::SnapshotRecord;

use super::cluster::Cluster;
use super::failure::Failure;
use super::link::Link;
use super::list_oracle::RECOVERY_TIME;
use super::name::Name;
use super::overlay_graph::OverlayGraph;
use super::rule;

/// Maximum time from the last fault until all member tables are equal.
pub const MAX_CONVERGENCE_TIME: Duration = Duration::from_secs(120);
/// Maximum time for all frozen or sleeping nodes to resume, and for clocks that jumped backward to
/// catch up.
const MAX_RESUME_TIME: Duration = Duration::from_secs(3_600);
/// Maximum time that a packet delayed by a fault takes to arrive.
const MAX_PACKET_DELAY: Duration = Duration::from_secs(1);
/// How often cluster-wide conditions are checked.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// Runs until the nodes that are joining have formed a cluster, and every promise about their
    /// member lists applies.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if that takes too long or an invariant is violated.
    pub fn run_until_formed(&mut self) -> Result<(), Failure> {
        let outer_rule = self.checked_rule.replace(rule::TABLES_CONVERGE);
        self.expect_within(MAX_CONVERGENCE_TIME, "the cluster forms", Self::all_tables_agree)?;
        self.checked_rule = outer_rule;
        self.run_for(RECOVERY_TIME)
    }

    /// Clears all faults and runs until all member tables are equal. Once the faults are cleared,
    /// declaring a healthy member dead fails the run again.
    ///
    /// The nodes must find each other on their own, unless two groups of nodes have no current
    /// address for each other. In that case, one group is given a seed from the other group, as an
    /// operator would do.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if the tables still differ after 120 s or if an
    /// invariant is violated. Both cases indicate a bug in the protocol core.
    pub fn heal_and_converge(&mut self) -> Result<(), Failure> {
        let outer_rule = self.checked_rule.replace(rule::TABLES_CONVERGE);
        self.clear_all_faults()?;
        if self.scenario.false_deaths_forbidden {
            self.oracle.forbid_new_false_deaths();
        }
        let start = self.now;
        while !self.all_tables_agree() || !self.is_connected() {
            self.join_disconnected_groups();
            let is_in_time = self.now.saturating_duration_since(start) < MAX_CONVERGENCE_TIME;
            self.expect("all member tables are equal in time", is_in_time)?;
            self.run_for(POLL_INTERVAL)?;
        }
        self.checked_rule = outer_rule;
        Ok(())
    }

    /// Runs until `condition` holds. `expectation` describes the condition in the failure message.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if `limit` expires first or an invariant is violated.
    pub fn expect_within(
        &mut self,
        limit: Duration,
        expectation: &'static str,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<(), Failure> {
        let start = self.now;
        while !condition(self) {
            self.expect(expectation, self.now.saturating_duration_since(start) < limit)?;
            self.run_for(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Returns whether a chain of table rows leads from each member to every other. Partial views
    /// can be correct without that, and then a member may be in no table.
    fn is_connected(&self) -> bool {
        OverlayGraph::from_cluster(self).largest_strong_component_size()
            == self.live_nodes().count()
    }

    /// Ends all faults, and runs until no node is frozen or asleep.
    pub(super) fn clear_all_faults(&mut self) -> Result<(), Failure> {
        self.narrate("all faults end".to_owned());
        self.network.heal_partitions();
        self.network.link = Link::lan();
        self.packet_delays = None;
        for node in 0..self.len() {
            self.clear_read_delay(node);
        }
        self.run_for(MAX_PACKET_DELAY)?;
        self.expect_within(MAX_RESUME_TIME, "all processes run again", |cluster| {
            let mut processes = cluster.processes.iter();
            cluster.are_all_nodes_awake()
                && !processes.any(|process| process.clock.is_catching_up(cluster.now))
        })
    }

    /// Finds the members that are not connected to the first member by any chain of known
    /// addresses, and introduces one of them to the first member.
    fn join_disconnected_groups(&mut self) {
        let first = self.live_nodes().next().expect("a member is running");
        let Some(&other) = self.unreached_from(first).first() else { return };
        // The seed list of either may be full.
        for (node, seed) in [(other, first), (first, other)] {
            if self.join(node, seed) {
                let (node, seed) = (Name(node), Name(seed));
                return self.narrate(format!("an operator lets {node} join through {seed}"));
            }
        }
    }

    /// Returns the members to which no chain of known addresses leads from `first`.
    fn unreached_from(&self, first: usize) -> Vec<usize> {
        let mut unreached: Vec<usize> = self.live_nodes().filter(|&it| it != first).collect();
        let mut reached = vec![first];
        while let Some(node) = reached.pop() {
            reached.extend(unreached.extract_if(.., |&mut other| {
                self.knows_address(node, other) || self.knows_address(other, node)
            }));
        }
        unreached
    }

    /// Returns whether `node` knows the address of `other`, from its member table, a peer that it
    /// is trying to reconnect to, its snapshot, or its seeds.
    fn knows_address(&self, node: usize, other: usize) -> bool {
        let (id, address) = (self.id(other), self.address(other));
        let process = &self.processes[node];
        let mut snapshot = process.node.iter().flat_map(|node| node.snapshot());
        process.seeds.contains(&address)
            || process.saved_peers.iter().any(|saved| saved == (id, address))
            || snapshot.any(|record| record == SnapshotRecord::Member { id, address })
    }
}
