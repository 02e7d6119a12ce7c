//! Checks the guarantee "Tables converge": what counts as converged, and how long that may take.

use core::time::Duration;

use swim_protocol::Instant;
use swim_protocol::storage::MAX_LOST_PEERS;

use super::contacts::Contacts;
use super::exemption::Exemption;
use super::overlay_graph::OverlayGraph;
use super::partial_views::are_views_current;
use super::tables::MemberTableRow;
use super::view::ClusterView;
use crate::rule;
use crate::violation::{Violation, require};

/// Exchanges go to random peers. This is the time for twenty with each, 16 probes apart. It only
/// ends the wait for a table that never fills, and is too long to be a useful guarantee.
const FILL_INTERVALS_PER_MEMBER: u32 = 320;

/// The times from which the limit for convergence counts.
pub(crate) struct ConvergenceWait {
    pub started_at: Instant,
    /// When only reconnect pings could last connect some members that know of each other.
    searched_at: Instant,
}

impl ConvergenceWait {
    pub fn new(now: Instant) -> Self {
        Self { started_at: now, searched_at: now }
    }

    /// Checks that tables may still differ. `groups` are those of [`Contacts::groups`].
    pub fn check(
        &mut self,
        cluster: &ClusterView<'_>,
        contacts: &Contacts,
        groups: &[Vec<usize>],
    ) -> Result<(), Violation> {
        let waited = cluster.time_since(self.started_at);
        if contacts.groups_in_touch(cluster).len() > groups.len() {
            self.searched_at = cluster.now;
            let is_in_time = waited < max_search_time(cluster);
            require(rule::TABLES_CONVERGE, "a lost peer is found in time", is_in_time)?;
        }
        let members = cluster.live_nodes().count();
        let mut limit = cluster.limits.convergence;
        let has_partial_view =
            !cluster.live_nodes().all(|node| cluster.table_can_hold(node, members));
        if has_partial_view && is_connected(cluster) {
            limit += max_fill_time(cluster);
        }
        let is_in_time = waited < limit
            || (cluster.time_since(self.searched_at) < limit && cluster.grants(Exemption::Search));
        require(rule::TABLES_CONVERGE, "all member tables are equal in time", is_in_time)
    }
}

/// Returns whether all that keeps the tables from agreeing are the rows of absent members, and
/// complete tables list the same ones.
pub(crate) fn agree_but_for_absences(cluster: &ClusterView<'_>) -> bool {
    let members: Vec<_> = cluster.live_nodes().collect();
    if members.iter().any(|&node| cluster.may_have_partial_view(node)) {
        return are_views_current(cluster);
    }
    members.is_empty() || lists_exactly_itself(cluster, &members)
}

/// Returns whether all members of a group have the same live rows: one for each of them, and
/// otherwise only those of absent members.
pub(crate) fn lists_exactly_itself(cluster: &ClusterView<'_>, group: &[usize]) -> bool {
    let rows = cluster.live_members_seen_by(group[0]);
    let is_absent =
        |row: &&MemberTableRow| row.asleep && group.iter().all(|&node| cluster.id(node) != row.id);
    rows.len() == group.len() + rows.iter().filter(is_absent).count()
        && group.iter().all(|&node| {
            let process = (cluster.id(node), Some(cluster.address(node)));
            rows.iter().any(|row| (row.id, row.address) == process && !row.asleep)
                && cluster.live_members_seen_by(node) == rows
        })
}

/// Returns whether a chain of table rows leads from each member to every other. Partial views
/// can be correct without that, and then a member may be in no table.
pub(crate) fn is_connected(cluster: &ClusterView<'_>) -> bool {
    OverlayGraph::new(cluster).largest_strong_component_size() == cluster.live_nodes().count()
}

/// Returns how long a table may take to find a member that only partial views list.
pub(crate) fn max_fill_time(cluster: &ClusterView<'_>) -> Duration {
    FILL_INTERVALS_PER_MEMBER * cluster.live_nodes().count() as u32 * cluster.limits.interval
}

/// Once its tombstones have expired, a node pings its lost peers in turn, with 50% jitter.
fn max_search_time(cluster: &ClusterView<'_>) -> Duration {
    let config = &cluster.scenario.config;
    config.tombstone_timeout + config.reconnect_interval * MAX_LOST_PEERS as u32 * 3 / 2
}

/// Returns whether two processes that have lost one ID can take turns regaining it through the
/// same member.
pub(crate) fn can_id_circulate(cluster: &ClusterView<'_>) -> bool {
    let nodes: Vec<_> = (0..cluster.len()).filter(|&node| cluster.node(node).is_some()).collect();
    nodes.iter().any(|&node| has_only_duplicates_as_seeds(cluster, node, &nodes))
}

/// Returns whether `node`'s seeds among `nodes` are several, but not all, duplicates of one ID.
/// The nodes that join through `node` can play the part of seeds.
fn has_only_duplicates_as_seeds(cluster: &ClusterView<'_>, node: usize, nodes: &[usize]) -> bool {
    [false, true].into_iter().any(|with_joiners| {
        let is_contact = |&it: &usize| {
            cluster.has_seed(node, it) || (with_joiners && cluster.has_seed(it, node))
        };
        let (contacts, others): (Vec<_>, Vec<_>) =
            nodes.iter().copied().filter(|&it| it != node).partition(is_contact);
        let [first, _, ..] = contacts[..] else { return false };
        let is_duplicate = |&it: &usize| cluster.id(it) == cluster.id(first);
        contacts.iter().all(is_duplicate) && others.iter().any(is_duplicate)
    })
}
