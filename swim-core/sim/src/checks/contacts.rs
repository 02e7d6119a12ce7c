//! The premise of convergence: which processes must know each other's address.
//!
//! A node is never asked what it remembers, because forgetting a peer would then excuse it from
//! finding that peer. A process knows the seeds that the schedule gave it, and every member that it
//! has ever reported, until the schedule does something after which `CHECKS.md` lets it forget.

use std::collections::BTreeMap;

use swim_protocol::storage::{EmbeddedLimits, MAX_LOST_PEERS, Storage};
use swim_protocol::{Event, Incarnation, Instant, NodeId};

use super::exemption::Exemption;
use super::view::ClusterView;
use crate::scenario::SimAddress;
use crate::storage::SimLimits;

/// Contacts take memory for each pair of nodes, so in larger clusters only seeds count.
const MAX_NODES: usize = 256;

/// The members that the process of each node has reported.
#[derive(Debug, Default)]
pub(crate) struct Contacts {
    current: Vec<BTreeMap<NodeId, Contact>>,
    /// What the next process of each node knows if it starts from the last snapshot.
    saved: Vec<BTreeMap<NodeId, Contact>>,
}

#[derive(Clone, Copy, Debug)]
struct Contact {
    address: SimAddress,
    state: ContactState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ContactState {
    Live,
    Dead {
        at: Instant,
        incarnation: Incarnation,
    },
    /// Listed as asleep, and therefore not probed.
    Absent,
    /// Known from a snapshot, or from before the process lost its ID.
    Saved,
}

impl Contacts {
    pub fn add_node(&mut self) {
        self.current.push(BTreeMap::new());
        self.saved.push(BTreeMap::new());
    }

    pub fn record_start(&mut self, node: usize) {
        self.current[node].clear();
    }

    pub fn record_snapshot(&mut self, node: usize) {
        self.saved[node] = self.current[node].clone();
        for contact in self.saved[node].values_mut() {
            contact.state = ContactState::Saved;
        }
    }

    pub fn record_restore(&mut self, node: usize) {
        self.current[node] = self.saved[node].clone();
    }

    pub fn remove(&mut self, node: usize, id: NodeId) {
        self.current[node].remove(&id);
    }

    pub fn record_event(
        &mut self,
        cluster: &ClusterView<'_>,
        node: usize,
        event: &Event<SimAddress>,
    ) {
        if cluster.len() > MAX_NODES {
            return;
        }
        let process = &cluster.processes[node];
        let contacts = &mut self.current[node];
        if matches!(event, Event::IdLost { .. }) {
            // The live members take the place of the lost peers.
            contacts.retain(|_, it| matches!(it.state, ContactState::Live | ContactState::Absent));
        }
        let Some(id) = event.member() else { return };
        let member = process.node.as_ref().and_then(|node| node.member(id));
        let state = match (event, member) {
            (Event::MemberLeft(_), _) => return self.remove(node, id),
            (Event::MemberDead { .. }, Some(member)) => {
                ContactState::Dead { at: cluster.now, incarnation: member.incarnation }
            }
            // A warning or an admission can name a member that has already departed.
            (_, Some(member)) if !member.status.is_live() => return,
            (_, Some(member)) if member.asleep => ContactState::Absent,
            (_, Some(_)) => ContactState::Live,
            (_, None) => ContactState::Saved,
        };
        let earlier = contacts.get(&id).map(|contact| contact.address);
        if let Some(address) = member.and_then(|member| member.address).or(earlier) {
            contacts.insert(id, Contact { address, state });
        }
    }

    /// Returns the groups of running members that must know of each other.
    pub fn groups(&self, cluster: &ClusterView<'_>) -> Vec<Vec<usize>> {
        connected_components(cluster, |node, other| self.must_know(cluster, node, other))
    }

    /// Returns the groups of running members that find each other without a search.
    pub fn groups_in_touch(&self, cluster: &ClusterView<'_>) -> Vec<Vec<usize>> {
        connected_components(cluster, |node, other| self.is_in_touch(cluster, node, other))
    }

    /// Returns whether `node` must know the current address of `other`.
    pub fn must_know(&self, cluster: &ClusterView<'_>, node: usize, other: usize) -> bool {
        self.is_in_touch(cluster, node, other) || self.must_search_for(cluster, node, other)
    }

    /// Returns whether `other` is a seed or a live member of `node`, which takes no search.
    fn is_in_touch(&self, cluster: &ClusterView<'_>, node: usize, other: usize) -> bool {
        // A node leaves the address of a sleeping device alone, even if it is a seed.
        let is_left_alone = || {
            self.current[node].iter().any(|(&id, contact)| {
                let is_device = |it| cluster.id(it) == id && !cluster.is_server(it);
                (contact.state, contact.address) == (ContactState::Absent, cluster.address(other))
                    && (0..cluster.len()).any(is_device)
            })
        };
        (cluster.has_seed(node, other) && !is_left_alone())
            || self.contact_state(cluster, node, other) == Some(ContactState::Live)
    }

    fn must_search_for(&self, cluster: &ClusterView<'_>, node: usize, other: usize) -> bool {
        let (has_tombstone, incarnation) = match self.contact_state(cluster, node, other) {
            Some(ContactState::Dead { at, incarnation }) => {
                (cluster.time_since(at) < cluster.scenario.config.tombstone_timeout, incarnation)
            }
            // A device that has announced a sleep is left alone.
            Some(ContactState::Absent) if !cluster.is_server(other) => return false,
            Some(ContactState::Saved | ContactState::Absent) => (false, Incarnation::default()),
            Some(ContactState::Live) | None => return false,
        };
        if may_be_superseded(cluster, other, incarnation)
            && cluster.grants(Exemption::SupersededPeer)
        {
            return false;
        }
        has_tombstone
            || can_remember_all(cluster, node)
            || !cluster.grants(Exemption::TooManyLostPeers)
    }

    /// Returns `None` unless `node` has reported `other` at its current address.
    fn contact_state(
        &self,
        cluster: &ClusterView<'_>,
        node: usize,
        other: usize,
    ) -> Option<ContactState> {
        let contact = self.current[node].get(&cluster.id(other))?;
        (contact.address == cluster.address(other)).then_some(contact.state)
    }
}

/// Returns whether a tombstone could replace the record of `member` at `incarnation`, or
/// another member has had its address. Either ends the search there without an event.
fn may_be_superseded(cluster: &ClusterView<'_>, member: usize, incarnation: Incarnation) -> bool {
    let has_duplicate =
        (0..cluster.len()).any(|it| it != member && cluster.id(it) == cluster.id(member));
    let process = &cluster.processes[member];
    has_duplicate
        || process.left_at.max(process.removed_at) >= Some(incarnation)
        || process.lost_addresses.contains(&process.address)
}

fn can_remember_all(cluster: &ClusterView<'_>, node: usize) -> bool {
    let max_lost_peers = match cluster.processes[node].storage.limits() {
        SimLimits::Server => MAX_LOST_PEERS,
        SimLimits::Embedded => EmbeddedLimits::MAX_LOST_PEERS,
    };
    let peers = cluster.id_count - 1;
    peers <= max_lost_peers && !cluster.may_have_partial_view(node)
}

/// Returns the connected components of the running members, where `links` need only hold in one
/// direction.
fn connected_components(
    cluster: &ClusterView<'_>,
    links: impl Fn(usize, usize) -> bool,
) -> Vec<Vec<usize>> {
    let mut ungrouped: Vec<_> = cluster.live_nodes().collect();
    let mut groups = Vec::new();
    while !ungrouped.is_empty() {
        let mut group = vec![ungrouped.remove(0)];
        let mut visited = 0;
        while let Some(&node) = group.get(visited) {
            group.extend(
                ungrouped.extract_if(.., |&mut other| links(node, other) || links(other, node)),
            );
            visited += 1;
        }
        groups.push(group);
    }
    groups
}
