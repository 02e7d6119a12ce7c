//! Groups the nodes into connected components, and compares the member tables within each group.

use swim_protocol::driver::SnapshotRecord;
use swim_protocol::{Node, Status};

use crate::cluster::{Cluster, MemberTableRow};

/// The running members, grouped so that the members of each group can discover each other.
///
/// A restarted node whose seeds are all down does not know the address of any running member. That
/// node forms a group of its own, unless another member knows its current address.
#[derive(Debug)]
pub(super) struct ConnectedGroups(Vec<Vec<usize>>);

impl ConnectedGroups {
    pub fn from_cluster(cluster: &Cluster) -> Self {
        let mut groups = Self(Vec::new());
        groups.update(cluster);
        groups
    }

    /// Updates the groups, and returns whether any group was added or merged. Removes nodes that
    /// have lost their ID in a conflict, adds nodes that have become members again, and merges
    /// groups that can now discover each other.
    pub fn update(&mut self, cluster: &Cluster) -> bool {
        self.split_groups_with_departures(cluster);
        let is_new = |node: &usize| !self.0.iter().any(|group| group.contains(node));
        let new: Vec<_> = cluster.live_nodes().filter(is_new).map(|node| vec![node]).collect();
        let any_new = !new.is_empty();
        self.0.extend(new);
        self.merge_connected(cluster) || any_new
    }

    /// Recomputes every group that may have lost a link:
    ///
    /// - A node that has lost its ID no longer connects the members that know only that node.
    /// - Peers do not contact a node that has left. If it has restarted without knowing any peers,
    ///   it becomes disconnected once they receive the old leave message.
    fn split_groups_with_departures(&mut self, cluster: &Cluster) {
        let is_member = |node: &usize| cluster.is_running_member(*node);
        let (to_split, unchanged) = self.0.drain(..).partition(|group: &Vec<usize>| {
            !group.iter().all(is_member) || cluster.lists_any_as_left(group)
        });
        let members = Vec::<Vec<usize>>::into_iter(to_split).flatten().filter(is_member);
        let mut parts = Self(members.map(|node| vec![node]).collect());
        parts.merge_connected(cluster);
        self.0 = unchanged;
        self.0.extend(parts.0);
    }

    fn merge_connected(&mut self, cluster: &Cluster) -> bool {
        let count = self.0.len();
        let mut index = 0;
        while let Some(group) = self.0.get(index) {
            let mut others = self.0.iter().skip(index + 1);
            match others.position(|other| cluster.can_discover_each_other(group, other)) {
                Some(after) => {
                    let other = self.0.swap_remove(index + 1 + after);
                    self.0[index].extend(other);
                }
                None => index += 1,
            }
        }
        self.0.len() < count
    }

    /// Returns whether a member of one group is still trying to reconnect to a member of another
    /// group. A node tries one lost peer per
    /// [`reconnect_interval`](swim_protocol::Config::reconnect_interval).
    pub fn has_pending_reconnect(&self, cluster: &Cluster) -> bool {
        self.0.iter().any(|group| {
            let others = self.0.iter().filter(|other| *other != group).flatten();
            let mut pairs = others.flat_map(|&other| group.iter().map(move |&one| (one, other)));
            pairs.any(|(one, other)| cluster.remembers_address(one, other))
        })
    }

    /// Returns whether, within each group, all member tables are identical and list exactly the
    /// group's members at their current addresses. Single-member groups are skipped: a lone node
    /// takes a long time to declare all its peers dead, because it cannot distinguish their crash
    /// from the failure of its own network.
    pub fn tables_agree(&self, cluster: &Cluster) -> bool {
        let mut groups = self.0.iter().filter(|group| group.len() > 1);
        groups.all(|group| {
            let is_complete =
                |&node: &usize| cluster.node(node).map_or(0, Node::live_count) == group.len();
            let lists_all = |&viewer: &usize| {
                group.iter().all(|&node| viewer == node || cluster.lists_as_live(viewer, node))
            };
            let first = cluster.live_members_seen_by(group[0]);
            group.iter().all(is_complete)
                && group.iter().all(lists_all)
                && group.iter().all(|&node| cluster.live_members_seen_by(node) == first)
        })
    }
}

impl Cluster {
    /// Returns whether no process is frozen and no member table lists a member as asleep.
    pub(crate) fn are_all_nodes_awake(&self) -> bool {
        self.processes.iter().all(|process| {
            let members = process.node.iter().flat_map(|node| node.members());
            !process.is_frozen() && !members.into_iter().any(|member| member.asleep)
        })
    }

    /// Returns the rows of the live members in a node's table.
    pub(crate) fn live_members_seen_by(&self, node: usize) -> Vec<MemberTableRow> {
        let mut view = self.member_table(node);
        view.retain(|seen| seen.status.is_live());
        view
    }

    /// Returns whether `viewer` lists `other` as a live member at its current address.
    fn lists_as_live(&self, viewer: usize, other: usize) -> bool {
        let listed = self.node(viewer).and_then(|node| node.member(self.id(other)));
        listed.is_some_and(|listed| {
            listed.status.is_live() && listed.address == Some(self.address(other))
        })
    }

    /// Returns whether a member of either group can discover a member of the other group.
    fn can_discover_each_other(&self, group: &[usize], other: &[usize]) -> bool {
        let mut pairs = group.iter().flat_map(|&one| other.iter().map(move |&other| (one, other)));
        pairs.any(|(one, other)| {
            let is_connected = self.knows_as_member_or_seed(one, other)
                || self.knows_as_member_or_seed(other, one);
            is_connected
                || self.will_reconnect_soon(one, other)
                || self.will_reconnect_soon(other, one)
        })
    }

    /// Returns whether any member of `group` lists a member of the same group as having left.
    fn lists_any_as_left(&self, group: &[usize]) -> bool {
        group.iter().any(|&viewer| {
            group.iter().any(|&node| self.status_seen_by(viewer, node) == Some(Status::Left))
        })
    }

    /// Returns whether `node` lists `other` as a live member at its current address, or has
    /// `other` as a seed.
    fn knows_as_member_or_seed(&self, node: usize, other: usize) -> bool {
        self.lists_as_live(node, other) || self.processes[node].seeds.contains(&self.address(other))
    }

    /// Returns whether `node` will soon reconnect to `other`. For a prompt reconnect, `node` must
    /// still know the address of `other`. In addition, either `node` has no peers or `other` also
    /// knows the address of `node`.
    fn will_reconnect_soon(&self, node: usize, other: usize) -> bool {
        let is_alone = self.node(node).is_some_and(Node::is_alone);
        self.remembers_address(node, other) && (is_alone || self.remembers_address(other, node))
    }

    /// Returns whether `node` still has the current address of `other`, either from the row of a
    /// dead member or from a snapshot.
    fn remembers_address(&self, node: usize, other: usize) -> bool {
        let (id, address) = (self.id(other), self.address(other));
        let process = &self.processes[node];
        process.saved_peers.iter().any(|known| known == (id, address))
            || process.node.as_ref().is_some_and(|node| {
                let row = node.member(id).filter(|row| row.status != Status::Left);
                let record = SnapshotRecord::Member { id, address };
                row.is_some_and(|row| row.address == Some(address))
                    || node.snapshot().any(|known| known == record)
            })
    }
}
