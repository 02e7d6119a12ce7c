//! What tables that are smaller than the cluster must converge to.

use core::time::Duration;

use swim_protocol::{Member, Status};

use super::tables::is_truncation_of;
use super::view::ClusterView;
use crate::scenario::{SimAddress, SimNode};

/// The table size that the guide recommends for a fleet.
pub(crate) const FLEET_ROWS: u8 = 32;

/// Returns whether every live row is the current record of a running member, or an absence.
pub(crate) fn are_views_current(cluster: &ClusterView<'_>) -> bool {
    cluster.live_nodes().all(|node| {
        live_rows(cluster, node).all(|listed| {
            process_with_record(cluster, &listed).is_some() || cluster.is_absent(node, &listed)
        })
    })
}

/// Returns whether every table with a free row lists what its peers list.
pub(crate) fn are_views_filled(cluster: &ClusterView<'_>) -> bool {
    cluster.live_nodes().all(|node| is_filled(cluster, node))
}

/// A member of a fleet may have to probe each crashed member itself. The convergence limit
/// covers that only for the tables of devices.
pub(crate) fn time_to_probe_large_tables(cluster: &ClusterView<'_>) -> Duration {
    let is_large = |&node: &usize| live_rows(cluster, node).count() > FLEET_ROWS.into();
    let times = cluster.live_nodes().filter(is_large).map(|node| cluster.time_to_probe_all(node));
    times.max().unwrap_or_default()
}

fn is_filled(cluster: &ClusterView<'_>, node: usize) -> bool {
    if live_rows(cluster, node).count() == cluster.processes[node].max_rows {
        return true;
    }
    let peers = live_rows(cluster, node).filter_map(|listed| process_with_record(cluster, &listed));
    let theirs = peers.flat_map(|peer| live_rows(cluster, peer));
    let mut theirs = theirs.filter(|member| !member.asleep);
    theirs.all(|member| live_rows(cluster, node).any(|listed| listed.id == member.id))
}

fn live_rows<'c>(
    cluster: &ClusterView<'c>,
    node: usize,
) -> impl Iterator<Item = Member<'c, SimAddress>> {
    cluster.node(node).into_iter().flat_map(SimNode::members).filter(|it| it.status.is_live())
}

fn process_with_record(
    cluster: &ClusterView<'_>,
    listed: &Member<'_, SimAddress>,
) -> Option<usize> {
    cluster.live_nodes().find(|&index| {
        let Some(node) = cluster.node(index) else { return false };
        node.id() == listed.id
            && node.incarnation() == listed.incarnation
            && listed.status == Status::Alive
            && listed.address == Some(node.address())
            && (listed.metadata == node.local().metadata
                || is_truncation_of(listed, node.local().metadata))
    })
}
