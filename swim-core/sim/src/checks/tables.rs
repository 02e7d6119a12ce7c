//! Compares the member tables with each other, and with the processes that are running.

use swim_protocol::{Incarnation, Member, Node, NodeId, Status, Tags};

use super::view::ClusterView;
use crate::scenario::SimAddress;

/// An owned copy of one row of a member table, including the metadata.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberTableRow {
    /// The member's ID.
    pub id: NodeId,
    /// The member's status.
    pub status: Status,
    /// The member's incarnation, as recorded together with its status.
    pub incarnation: Incarnation,
    /// The generation of the member's process.
    pub generation: u16,
    /// The member's address, if known.
    pub address: Option<SimAddress>,
    /// The member's metadata.
    pub metadata: Vec<u8>,
    /// Whether the member has announced a sleep, and has not returned.
    pub asleep: bool,
}

/// Returns whether a row is marked as truncated, and has the name and some whole tags of
/// `metadata`.
pub(super) fn is_truncation_of(row: &Member<'_, SimAddress>, metadata: &[u8]) -> bool {
    let is_part = match (row.tags(), Tags::decode(metadata)) {
        (Some(kept), Some(all)) => {
            [all.name(), "_"].contains(&kept.name())
                && kept.iter().all(|(key, value)| all.get(key) == Some(value))
        }
        (_, None) => row.metadata.is_empty(),
        (None, Some(_)) => false,
    };
    row.truncated && row.metadata.len() < metadata.len() && is_part
}

impl ClusterView<'_> {
    pub fn member_table(&self, node: usize) -> Vec<MemberTableRow> {
        let members = self.node(node).into_iter().flat_map(Node::members);
        let mut view: Vec<_> = members
            .map(|member| MemberTableRow {
                id: member.id,
                status: member.status,
                incarnation: member.incarnation,
                generation: member.generation,
                address: member.address,
                metadata: member.metadata.to_vec(),
                asleep: member.asleep,
            })
            .collect();
        view.sort_unstable();
        view
    }

    pub fn all_tables_complete(&self) -> bool {
        self.all_tables_list_live_nodes(|node, members| self.has_complete_table(node, members))
    }

    pub fn all_tables_complete_except_last_row(&self) -> bool {
        self.all_tables_list_live_nodes(|node, members| {
            let rows = self.processes[node].max_rows;
            let lacks_last_row = members == rows && self.live_count_seen_by(node) + 1 == rows;
            lacks_last_row || self.has_complete_table(node, members)
        })
    }

    pub fn incorrect_table_count(&self) -> usize {
        let process = |it: Member<'_, _>| (it.id, it.incarnation, it.generation);
        let nodes = self.live_nodes().filter_map(|node| self.node(node));
        let mut current: Vec<_> = nodes.map(|node| process(node.local())).collect();
        current.sort_unstable();
        let mut wrong = 0;
        for node in self.live_nodes() {
            let members = self.node(node).into_iter().flat_map(Node::members);
            let mut live = members.filter(|member| member.status.is_live());
            let is_correct = self.has_complete_table(node, current.len())
                && live.all(|member| current.binary_search(&process(member)).is_ok());
            wrong += usize::from(!is_correct);
        }
        wrong
    }

    pub fn all_tables_agree(&self) -> bool {
        let count = self.live_nodes().count();
        let (full_views, partial_views): (Vec<_>, Vec<_>) =
            self.live_nodes().partition(|&node| self.table_can_hold(node, count));
        let first =
            full_views.first().map(|&node| self.live_members_seen_by(node)).unwrap_or_default();
        let is_known =
            |seen: &MemberTableRow| full_views.is_empty() || first.binary_search(seen).is_ok();
        full_views.iter().all(|&node| self.live_members_seen_by(node) == first)
            && partial_views
                .iter()
                .all(|&node| self.live_members_seen_by(node).iter().all(is_known))
            && self.all_tables_complete()
    }

    /// Returns each running member together with a node that it lists as absent.
    pub fn listed_absences(&self) -> Vec<(usize, usize)> {
        let pairs = self.live_nodes().flat_map(|node| (0..self.len()).map(move |it| (node, it)));
        let listed = |node, other| self.node(node)?.member(self.id(other));
        let is_down = |id| self.live_nodes().all(|node| self.id(node) != id);
        pairs
            .filter(|&(node, it)| listed(node, it).is_some_and(|it| it.asleep && is_down(it.id)))
            .collect()
    }

    /// Returns the tombstones of running members that have most of their time left to spread.
    pub fn recent_tombstones(&self) -> Vec<(NodeId, Incarnation)> {
        let max_age = self.scenario.config.tombstone_timeout / 4;
        let mut tombstones = Vec::new();
        for index in self.live_nodes() {
            let now = self.processes[index].clock.to_local_time(self.now);
            let rows = self.node(index).into_iter().flat_map(Node::members);
            tombstones.extend(
                rows.filter(|it| !it.status.is_live() || it.withheld)
                    .filter(|it| now.saturating_duration_since(it.since) < max_age)
                    .map(|it| (it.id, it.incarnation)),
            );
        }
        tombstones
    }

    pub fn all_see_the_truth(&self) -> bool {
        let nodes = || self.live_nodes().filter_map(|node| self.node(node));
        nodes().all(|viewer| {
            nodes().all(|subject| {
                viewer.member(subject.id()).is_some_and(|mut seen| {
                    // Each node has its own clock and its own measurements.
                    seen.since = subject.local().since;
                    seen.rtt = None;
                    if is_truncation_of(&seen, subject.local().metadata) {
                        (seen.metadata, seen.truncated) = (subject.local().metadata, false);
                    }
                    seen == subject.local()
                })
            })
        })
    }

    /// Returns the rows of the live members in a node's table, such that tables with different
    /// metadata limits can be compared.
    pub fn live_members_seen_by(&self, node: usize) -> Vec<MemberTableRow> {
        let mut view = self.member_table(node);
        view.retain(|seen| seen.status.is_live());
        let nodes = || self.live_nodes().filter_map(|node| self.node(node));
        for row in &mut view {
            let id = row.id;
            if row.asleep {
                // A sleeper cannot be asked for what a referral has left out.
                if nodes().filter_map(|node| node.member(id)).any(|it| it.truncated) {
                    row.metadata.clear();
                }
            } else if let Some(seen) =
                self.node(node).and_then(|node| node.member(id)).filter(|it| it.truncated)
                && let Some(subject) =
                    nodes().find(|it| it.id() == id && it.incarnation() == row.incarnation)
                && is_truncation_of(&seen, subject.local().metadata)
            {
                row.metadata = subject.local().metadata.to_vec();
            }
        }
        view
    }

    /// Returns whether every table lists only live nodes as live members, and enough of them.
    /// `lists_enough` takes a node and the number of live members in the cluster.
    fn all_tables_list_live_nodes(&self, lists_enough: impl Fn(usize, usize) -> bool) -> bool {
        let mut ids: Vec<_> = self.live_nodes().map(|node| self.id(node)).collect();
        ids.sort_unstable();
        ids.dedup();
        self.live_nodes().all(|node| lists_enough(node, ids.len()))
            && self.live_nodes().all(|node| {
                let members = self.node(node).into_iter().flat_map(Node::members);
                let mut live = members.filter(|member| member.status.is_live());
                live.all(|member| ids.binary_search(&member.id).is_ok())
            })
    }

    fn live_count_seen_by(&self, node: usize) -> usize {
        self.node(node).map_or(0, Node::live_count)
    }

    /// Returns whether a node's table has exactly `members` live members. A table with a smaller
    /// capacity only needs to be three quarters full, because the rows of dead members are not
    /// reused immediately.
    fn has_complete_table(&self, node: usize, members: usize) -> bool {
        if self.table_can_hold(node, members) {
            return self.live_count_seen_by(node) == members;
        }
        self.live_count_seen_by(node) * 4 >= self.processes[node].max_rows * 3
    }
}
