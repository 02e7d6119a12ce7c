//! Groups of nodes that can find each other, and comparisons of their member tables.

use swim_protocol::{Node, SnapshotRecord, Status};

use super::super::cluster::{Cluster, MemberView};

/// Maximum number of differences that are listed.
const DIFFERENCES_MAX: usize = 8;

/// The running members, grouped by whether they can find each other.
///
/// A restarted node whose seeds are all down knows no address of a running member. Such a node is a
/// group of its own, unless another member has its current address.
#[derive(Debug)]
pub(super) struct Groups(Vec<Vec<usize>>);

impl Groups {
    pub fn of(cluster: &Cluster) -> Self {
        let mut groups = Self(Vec::new());
        groups.update(cluster);
        groups
    }

    /// Drops nodes that are members no longer, as they lost their id to another node, and adds
    /// those that are members again. Merges groups whose members can find each other by now.
    /// Returns whether any were added or merged.
    pub fn update(&mut self, cluster: &Cluster) -> bool {
        self.0.iter_mut().for_each(|group| group.retain(|&node| cluster.is_member(node)));
        self.regroup(cluster);
        self.0.retain(|group| !group.is_empty());
        let is_new = |node: &usize| !self.0.iter().any(|group| group.contains(node));
        let new: Vec<_> = cluster.live_nodes().filter(is_new).map(|node| vec![node]).collect();
        let any_new = !new.is_empty();
        self.0.extend(new);
        self.unite(cluster) || any_new
    }

    /// Other nodes do not contact a node that left. If it restarted and knows no other node, the
    /// others listed it as alive only until the leave of its former process arrived. So groups in
    /// which a member is listed as left are computed again.
    fn regroup(&mut self, cluster: &Cluster) {
        let (parting, whole) =
            self.0.drain(..).partition(|group: &Vec<usize>| cluster.lists_one_as_left(group));
        let members = Vec::<Vec<usize>>::into_iter(parting).flatten();
        let mut parts = Self(members.map(|node| vec![node]).collect());
        parts.unite(cluster);
        self.0 = whole;
        self.0.extend(parts.0);
    }

    fn unite(&mut self, cluster: &Cluster) -> bool {
        let count = self.0.len();
        let mut place = 0;
        while let Some(group) = self.0.get(place) {
            let mut others = self.0.iter().skip(place + 1);
            match others.position(|other| cluster.leads_to_each_other(group, other)) {
                Some(after) => {
                    let other = self.0.swap_remove(place + 1 + after);
                    self.0[place].extend(other);
                }
                None => place += 1,
            }
        }
        self.0.len() < count
    }

    /// Whether a member of one group still contacts one of another group. It tries one lost peer in
    /// every [`reconnect_interval`](swim_protocol::Config::reconnect_interval).
    pub fn seek_each_other(&self, cluster: &Cluster) -> bool {
        self.0.iter().any(|group| {
            let others = self.0.iter().filter(|other| *other != group).flatten();
            let mut pairs = others.flat_map(|&other| group.iter().map(move |&one| (one, other)));
            pairs.any(|(one, other)| cluster.remembers(one, other))
        })
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn members(&self) -> usize {
        self.0.iter().map(Vec::len).sum()
    }

    /// Whether the views of each group are equal, word for word, and list exactly its members at
    /// their current addresses. A single member is not examined: it needs long to declare all
    /// others dead, since it cannot tell their crash from a failure of its own network.
    pub fn agree(&self, cluster: &Cluster) -> bool {
        let mut groups = self.0.iter().filter(|group| group.len() > 1);
        groups.all(|group| {
            let is_complete =
                |&node: &usize| cluster.node(node).map_or(0, Node::live_count) == group.len();
            let is_right = |&viewer: &usize| {
                group.iter().all(|&node| viewer == node || cluster.lists(viewer, node))
            };
            let first = cluster.living_in_view_of(group[0]);
            group.iter().all(is_complete)
                && group.iter().all(is_right)
                && group.iter().all(|&node| cluster.living_in_view_of(node) == first)
        })
    }

    /// The differences between the views and the groups, one a line.
    pub fn differences(&self, cluster: &Cluster) -> Vec<String> {
        let mut differences = Vec::new();
        for group in &self.0 {
            for &viewer in group {
                differences.extend(difference(cluster, viewer, group));
            }
        }
        let count = differences.len();
        differences.truncate(DIFFERENCES_MAX);
        if count > DIFFERENCES_MAX {
            differences.push(format!("and {} more", count - DIFFERENCES_MAX));
        }
        differences
    }
}

fn difference(cluster: &Cluster, viewer: usize, group: &[usize]) -> Option<String> {
    let missing = group.iter().filter(|&&node| node != viewer && !cluster.lists(viewer, node));
    let missing: Vec<_> = missing.map(|&node| (node, cluster.status(viewer, node))).collect();
    let others = (0..cluster.len()).filter(|node| !group.contains(node));
    let held = others.filter(|&node| cluster.status(viewer, node).is_some_and(Status::is_live));
    let held: Vec<_> = held.collect();
    let wrong = !missing.is_empty() || !held.is_empty();
    wrong.then(|| format!("node {viewer} misses {missing:?} and lists {held:?} as live"))
}

impl Cluster {
    /// Whether no process is suspended, and no view lists a member as asleep.
    pub(crate) fn is_awake(&self) -> bool {
        self.processes.iter().all(|process| {
            let members = process.node.iter().flat_map(|node| node.members());
            !process.is_frozen() && !members.into_iter().any(|member| member.asleep)
        })
    }

    /// The rows of live members in the table of a node.
    pub(crate) fn living_in_view_of(&self, node: usize) -> Vec<MemberView> {
        let mut view = self.view(node);
        view.retain(|seen| seen.status.is_live());
        view
    }

    /// Whether a view lists another member as alive at its current address.
    fn lists(&self, viewer: usize, other: usize) -> bool {
        let held = self.node(viewer).and_then(|node| node.member(self.id(other)));
        held.is_some_and(|held| held.status.is_live() && held.address == Some(self.address(other)))
    }

    /// Whether a member of one group can find a member of the other.
    fn leads_to_each_other(&self, group: &[usize], other: &[usize]) -> bool {
        let mut pairs = group.iter().flat_map(|&one| other.iter().map(move |&other| (one, other)));
        pairs.any(|(one, other)| {
            let is_led = self.is_led(one, other) || self.is_led(other, one);
            is_led || self.is_soon_found(one, other) || self.is_soon_found(other, one)
        })
    }

    /// Whether a member of a group lists another as one that left.
    fn lists_one_as_left(&self, group: &[usize]) -> bool {
        group.iter().any(|&viewer| {
            group.iter().any(|&node| self.status(viewer, node) == Some(Status::Left))
        })
    }

    /// Whether a member lists another as alive at its current address, or still contacts it as a
    /// seed.
    fn is_led(&self, node: usize, other: usize) -> bool {
        self.lists(node, other) || self.processes[node].seeds.contains(&self.address(other))
    }

    /// Whether a member will soon contact another one: it is alone, or both contact each other.
    fn is_soon_found(&self, node: usize, other: usize) -> bool {
        let is_alone = self.node(node).is_some_and(Node::is_alone);
        self.remembers(node, other) && (is_alone || self.remembers(other, node))
    }

    /// Whether a member has the current address of another that it lists as dead, or that it knows
    /// from a snapshot.
    fn remembers(&self, node: usize, other: usize) -> bool {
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
