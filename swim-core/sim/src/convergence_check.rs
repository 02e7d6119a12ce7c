//! The convergence check at the end of a fault schedule: once all faults stop, the member tables
//! must converge without intervention.

use core::time::Duration;
use std::collections::BTreeSet;

use swim_protocol::driver::SnapshotRecord;

use super::cluster::Cluster;
use super::link::Link;
use super::list_oracle::RECOVERY_TIME;
use super::overlay_graph::OverlayGraph;
use super::run_report::Failure;

/// Maximum time from the last fault until all member tables are equal.
pub const MAX_CONVERGENCE_TIME: Duration = Duration::from_secs(120);
/// Once an address has been silent for this long, a node may send nothing to it for as long again,
/// which delays convergence. See `docs/decisions/040-stale-flows.md`.
const QUIET_PERIOD: Duration = Duration::from_secs(200);
/// Maximum time for all frozen or sleeping nodes to resume, and for clocks that jumped backward to
/// catch up.
const MAX_RESUME_TIME: Duration = Duration::from_secs(3_600);
/// Maximum time that a packet delayed by a fault takes to arrive.
const MAX_PACKET_DELAY: Duration = Duration::from_secs(1);
/// How often cluster-wide conditions are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// Runs until the nodes that are joining have formed a cluster, and every promise about their
    /// member lists applies.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if that takes too long or an invariant is violated.
    pub fn run_until_formed(&mut self) -> Result<(), Failure> {
        self.expect_within(MAX_CONVERGENCE_TIME, "the cluster forms", Self::all_tables_agree)?;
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
    /// Returns a [`Failure`] if the tables still differ after [`MAX_CONVERGENCE_TIME`] or if an
    /// invariant is violated. Both cases indicate a bug in the protocol core.
    pub fn heal_and_converge(&mut self) -> Result<(), Failure> {
        self.clear_all_faults()?;
        if self.scenario.false_deaths_forbidden {
            self.oracle.forbid_new_false_deaths();
        }
        let start = self.now;
        let quiet_pairs = self.quiet_pairs();
        let mut awaits_only_quiet_pairs = false;
        while !self.all_tables_agree() || !self.is_connected() {
            self.join_disconnected_groups();
            // This is not checked again, because the end of a quiet period disturbs the others too.
            if !awaits_only_quiet_pairs && !quiet_pairs.is_empty() {
                awaits_only_quiet_pairs = self.tables_agree_except_for(&quiet_pairs);
            }
            let extra_time = if awaits_only_quiet_pairs { QUIET_PERIOD } else { Duration::ZERO };
            let limit = MAX_CONVERGENCE_TIME + extra_time;
            let is_in_time = self.now.saturating_duration_since(start) < limit;
            self.expect("convergence: all member tables are equal in time", is_in_time)?;
            self.run_for(POLL_INTERVAL)?;
        }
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

    fn clear_all_faults(&mut self) -> Result<(), Failure> {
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

    /// Returns the pairs of members, in both orders, that a quiet period may keep apart.
    fn quiet_pairs(&self) -> BTreeSet<(usize, usize)> {
        let pairs = self.live_nodes().flat_map(|one| self.live_nodes().map(move |it| (one, it)));
        let may_be_quiet = |&(one, other): &(usize, usize)| {
            self.separation(one, other) + MAX_CONVERGENCE_TIME >= QUIET_PERIOD
                || self.has_rejected_address(one, other)
        };
        pairs.filter(|(one, other)| one != other).filter(may_be_quiet).collect()
    }

    /// Returns whether each member sees every other one as that one sees itself, unless the two
    /// are a quiet pair, or connected only by such pairs.
    fn tables_agree_except_for(&self, quiet_pairs: &BTreeSet<(usize, usize)>) -> bool {
        self.live_nodes().all(|viewer| {
            let mut exempt = self.unreached_from(viewer, quiet_pairs);
            exempt.extend(self.live_nodes().filter(|&it| quiet_pairs.contains(&(viewer, it))));
            self.is_table_right_except_for(viewer, &exempt)
        })
    }

    fn is_table_right_except_for(&self, viewer: usize, exempt: &[usize]) -> bool {
        // Until they meet, two members may have the same ID, and a table has one row for both.
        let exempt: BTreeSet<_> = exempt.iter().map(|&it| self.id(it)).collect();
        let mut seen = self.live_members_seen_by(viewer);
        seen.retain(|row| !exempt.contains(&row.id));
        let mut expected = Vec::new();
        for subject in self.live_nodes().filter(|&it| !exempt.contains(&self.id(it))) {
            let own_table = self.live_members_seen_by(subject);
            expected.extend(own_table.into_iter().find(|row| row.id == self.id(subject)));
        }
        let must_list_all = self.table_can_hold(viewer, self.live_nodes().count());
        seen.iter().all(|row| expected.contains(row))
            && (!must_list_all || seen.len() == expected.len())
    }

    /// Finds the members that are not connected to the first member by any chain of known
    /// addresses, and makes one of them join through the first member.
    fn join_disconnected_groups(&mut self) {
        let first = self.live_nodes().next().expect("a member is running");
        if let Some(&node) = self.unreached_from(first, &BTreeSet::new()).first() {
            self.join(node, first);
        }
    }

    /// Returns the members to which no chain of known addresses leads from `first`, without a step
    /// between the members of an `excluded` pair.
    fn unreached_from(&self, first: usize, excluded: &BTreeSet<(usize, usize)>) -> Vec<usize> {
        let mut unreached: Vec<usize> = self.live_nodes().filter(|&it| it != first).collect();
        let mut reached = vec![first];
        while let Some(node) = reached.pop() {
            reached.extend(unreached.extract_if(.., |&mut other| {
                !excluded.contains(&(node, other))
                    && (self.knows_address(node, other) || self.knows_address(other, node))
            }));
        }
        unreached
    }

    /// Returns whether `node` knows the address of `other`, from its member table, a peer that it
    /// is trying to reconnect to, its snapshot, or its seeds. A node discards the address of a
    /// dead member that never replied, because the address may be spoofed.
    fn knows_address(&self, node: usize, other: usize) -> bool {
        let (id, address) = (self.id(other), self.address(other));
        let process = &self.processes[node];
        let mut snapshot = process.node.iter().flat_map(|node| node.snapshot());
        process.seeds.contains(&address)
            || process.saved_peers.iter().any(|saved| saved == (id, address))
            || snapshot.any(|record| record == SnapshotRecord::Member { id, address })
    }
}
