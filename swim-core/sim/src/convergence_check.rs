//! The convergence check at the end of a fault schedule: once all faults stop, the member tables
//! of the nodes that know of each other (`contacts.rs`) must converge without intervention.

use core::time::Duration;

use swim_protocol::Instant;
use swim_protocol::storage::MAX_LOST_PEERS;
use swim_protocol::unstable::NodeExt;

use super::cluster::Cluster;
use super::exemption::Exemption;
use super::failure::Failure;
use super::name::Name;
use super::overlay_graph::OverlayGraph;
use super::rule;

/// Maximum time for all frozen or sleeping nodes to resume, and for clocks that jumped backward to
/// catch up.
const MAX_RESUME_TIME: Duration = Duration::from_secs(3_600);
/// How often cluster-wide conditions are checked.
const POLLS_PER_INTERVAL: u32 = 10;
/// How long the member tables must stay equal to count as settled.
const MIN_STABLE_INTERVALS: u32 = 3;
/// Exchanges go to random peers. This is the time for twenty with each, 16 probes apart. It only
/// ends the wait for a table that never fills, and is too long to be a useful guarantee.
const FILL_INTERVALS_PER_MEMBER: u32 = 320;

/// The times from which the limit for convergence counts.
struct Wait {
    started_at: Instant,
    /// When only reconnect pings could last connect some members that know of each other.
    searched_at: Instant,
}

impl Cluster {
    /// Runs until the nodes that are joining have formed a cluster, and every promise about their
    /// member lists applies.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if that takes too long or an invariant is violated.
    pub fn run_until_formed(&mut self) -> Result<(), Failure> {
        let outer_rule = self.checked_rule.replace(rule::TABLES_CONVERGE);
        self.expect_within(self.limits.convergence, "the cluster forms", Self::all_tables_agree)?;
        self.checked_rule = outer_rule;
        self.run_for(self.limits.recovery)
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
    /// Returns a [`Failure`] if the tables do not converge in the time that `docs/guarantees.md`
    /// allows, or if an invariant is violated. Both cases indicate a bug in the protocol core.
    pub fn heal_and_converge(&mut self) -> Result<(), Failure> {
        let outer_rule = self.checked_rule.replace(rule::TABLES_CONVERGE);
        self.clear_all_faults()?;
        if self.scenario.false_deaths_forbidden {
            self.oracle.forbid_new_false_deaths();
        }
        let mut wait = self.start_wait();
        while !self.all_tables_agree() || !self.is_connected() {
            let groups = self.groups(Self::must_know);
            self.check_time_limit(&mut wait, &groups)?;
            if groups.len() > 1 && self.grants(Exemption::Strangers) {
                let has_new_seed = self.introduce(&groups);
                if has_new_seed {
                    wait = self.start_wait();
                }
            }
            self.run_for(self.limits.interval / POLLS_PER_INTERVAL)?;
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
            self.run_for(self.limits.interval / POLLS_PER_INTERVAL)?;
        }
        Ok(())
    }

    /// Ends all faults but a light loss, and runs until the members that know of each other agree.
    /// No node is given a seed, whose sync could repair what the protocol would not have.
    pub(super) fn check_settling(&mut self, loss_permille: u16) -> Result<(), Failure> {
        self.checked_rule = Some(rule::TABLES_CONVERGE);
        self.clear_all_faults()?;
        self.network.link.loss_permille = loss_permille;
        let mut wait = self.start_wait();
        let mut differed_at = self.now;
        while self.time_since(differed_at) < MIN_STABLE_INTERVALS * self.limits.interval {
            let groups = self.groups(Self::must_know);
            if !groups.iter().all(|group| self.lists_exactly_itself(group)) {
                differed_at = self.now;
                self.check_time_limit(&mut wait, &groups)?;
            }
            self.run_for(self.limits.interval / POLLS_PER_INTERVAL)?;
        }
        self.settling_time = Some(differed_at.saturating_duration_since(wait.started_at));
        Ok(())
    }

    fn start_wait(&self) -> Wait {
        Wait { started_at: self.now, searched_at: self.now }
    }

    /// Checks that tables may still differ.
    fn check_time_limit(&mut self, wait: &mut Wait, groups: &[Vec<usize>]) -> Result<(), Failure> {
        if groups.iter().any(|group| group.len() > 1) {
            self.covered_rules.insert(rule::TABLES_CONVERGE);
        }
        if self.groups(Self::is_in_touch).len() > groups.len() {
            wait.searched_at = self.now;
            let is_in_time = self.time_since(wait.started_at) < self.max_search_time();
            self.expect("a lost peer is found in time", is_in_time)?;
        }
        let members = self.live_nodes().count();
        let mut limit = self.limits.convergence;
        let has_partial_view = !self.live_nodes().all(|node| self.table_can_hold(node, members));
        if has_partial_view && self.is_connected() {
            limit += self.max_fill_time();
        }
        let is_in_time = self.time_since(wait.started_at) < limit
            || (self.time_since(wait.searched_at) < limit && self.grants(Exemption::Search));
        self.expect("all member tables are equal in time", is_in_time)
    }

    /// Returns how long a table may take to find a member that only partial views list.
    pub(super) fn max_fill_time(&self) -> Duration {
        FILL_INTERVALS_PER_MEMBER * self.live_nodes().count() as u32 * self.limits.interval
    }

    /// Once its tombstones have expired, a node pings its lost peers in turn, with 50% jitter.
    fn max_search_time(&self) -> Duration {
        let config = &self.scenario.config;
        config.tombstone_timeout + config.reconnect_interval * MAX_LOST_PEERS as u32 * 3 / 2
    }

    /// Returns whether all members of a group have the same live rows: one for each of them.
    fn lists_exactly_itself(&self, group: &[usize]) -> bool {
        let rows = self.live_members_seen_by(group[0]);
        rows.len() == group.len()
            && group.iter().all(|&node| {
                let process = (self.id(node), Some(self.address(node)));
                rows.iter().any(|row| (row.id, row.address) == process)
                    && self.live_members_seen_by(node) == rows
            })
    }

    /// Returns whether a chain of table rows leads from each member to every other. Partial views
    /// can be correct without that, and then a member may be in no table.
    fn is_connected(&self) -> bool {
        OverlayGraph::from_cluster(self).largest_strong_component_size()
            == self.live_nodes().count()
    }

    /// Ends all faults, and runs until no node is frozen, asleep or about to leave.
    pub(super) fn clear_all_faults(&mut self) -> Result<(), Failure> {
        self.narrate("all faults end".to_owned());
        self.network.heal_partitions();
        self.network.stop_rejecting();
        self.network.link = self.healthy_link;
        self.packet_delays = None;
        for process in &mut self.processes {
            process.read_delay_range = None;
            process.metadata_interval = None;
            process.drops_nacks = false;
        }
        self.end_late_loops();
        // Packets that a fault has delayed are still on their way.
        self.run_for(self.limits.interval)?;
        self.expect_within(MAX_RESUME_TIME, "all processes run again", |cluster| {
            let mut processes = cluster.processes.iter();
            let mut nodes = processes.clone().filter_map(|process| process.node.as_ref());
            cluster.are_all_nodes_awake()
                && !nodes.any(|node| node.is_leave_pending())
                && !processes.any(|process| process.clock.is_catching_up(cluster.now))
        })
    }

    /// Returns whether no process is frozen and no member table lists a member as asleep.
    fn are_all_nodes_awake(&self) -> bool {
        self.processes.iter().all(|process| {
            let mut members = process.node.iter().flat_map(|node| node.members());
            !process.is_frozen() && !members.any(|member| member.asleep)
        })
    }

    /// Connects the first two groups with a seed. Returns whether a node has accepted one.
    fn introduce(&mut self, groups: &[Vec<usize>]) -> bool {
        let [first, other] = [groups[0][0], groups[1][0]];
        // The seed list of either may be full.
        for (node, seed) in [(other, first), (first, other)] {
            if self.join(node, seed) {
                self.narrate(format!(
                    "an operator lets {} join through {}",
                    Name(node),
                    Name(seed)
                ));
                return true;
            }
        }
        false
    }
}
