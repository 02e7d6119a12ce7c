//! The premise of convergence: which processes must know each other's address.
//!
//! A node is never asked what it remembers, because forgetting a peer would then excuse it from
//! finding that peer. A process knows the seeds that the schedule gave it, and every member that it
//! has ever reported, until the schedule does something after which `docs/guarantees.md` lets it
//! forget.

use std::collections::BTreeMap;

use swim_protocol::storage::{EmbeddedLimits, MAX_LOST_PEERS, Storage};
use swim_protocol::{Event, Incarnation, Instant, NodeId};

use super::cluster::Cluster;
use super::exemption::Exemption;
use super::scenario::SimAddress;
use super::storage::SimLimits;

/// Contacts take memory for each pair of nodes, so in larger clusters only seeds count.
const MAX_NODES: usize = 256;

/// The members that one process has reported.
#[derive(Clone, Debug, Default)]
pub(super) struct Contacts(BTreeMap<NodeId, Contact>);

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
    /// Known from a snapshot, or from before the process lost its ID.
    Saved,
}

impl Contacts {
    /// Returns what the next process knows if it starts from a snapshot that is saved now.
    pub fn saved(&self) -> Self {
        let mut saved = self.clone();
        for contact in saved.0.values_mut() {
            contact.state = ContactState::Saved;
        }
        saved
    }

    pub fn remove(&mut self, id: NodeId) {
        self.0.remove(&id);
    }
}

impl Cluster {
    pub(super) fn update_contacts(&mut self, node: usize, event: &Event<SimAddress>) {
        if self.len() > MAX_NODES {
            return;
        }
        let process = &mut self.processes[node];
        let contacts = &mut process.contacts.0;
        if matches!(event, Event::IdLost { .. }) {
            // The live members take the place of the lost peers.
            contacts.retain(|_, contact| contact.state == ContactState::Live);
        }
        let Some(id) = event.member() else { return };
        let member = process.node.as_ref().and_then(|node| node.member(id));
        let state = match (event, member) {
            (Event::MemberLeft(_), _) => return process.contacts.remove(id),
            (Event::MemberDead { .. }, Some(member)) => {
                ContactState::Dead { at: self.now, incarnation: member.incarnation }
            }
            // A warning or an admission can name a member that has already departed.
            (_, Some(member)) if !member.status.is_live() => return,
            (_, Some(_)) => ContactState::Live,
            (_, None) => ContactState::Saved,
        };
        let earlier = contacts.get(&id).map(|contact| contact.address);
        if let Some(address) = member.and_then(|member| member.address).or(earlier) {
            contacts.insert(id, Contact { address, state });
        }
    }

    /// Returns the connected components of the running members, where `links` need only hold in one
    /// direction.
    pub(super) fn groups(&self, links: fn(&Self, usize, usize) -> bool) -> Vec<Vec<usize>> {
        let mut ungrouped: Vec<_> = self.live_nodes().collect();
        let mut groups = Vec::new();
        while !ungrouped.is_empty() {
            let mut group = vec![ungrouped.remove(0)];
            let mut visited = 0;
            while let Some(&node) = group.get(visited) {
                group.extend(ungrouped.extract_if(.., |&mut other| {
                    links(self, node, other) || links(self, other, node)
                }));
                visited += 1;
            }
            groups.push(group);
        }
        groups
    }

    /// Returns whether `node` must know the current address of `other`.
    pub(super) fn must_know(&self, node: usize, other: usize) -> bool {
        self.is_in_touch(node, other) || self.must_search_for(node, other)
    }

    /// Returns whether `other` is a seed or a live member of `node`, which takes no search.
    pub(super) fn is_in_touch(&self, node: usize, other: usize) -> bool {
        self.has_seed(node, other) || self.contact_state(node, other) == Some(ContactState::Live)
    }

    pub(super) fn has_seed(&self, node: usize, seed: usize) -> bool {
        self.processes[node].seeds.contains(&self.address(seed))
    }

    fn must_search_for(&self, node: usize, other: usize) -> bool {
        let (has_tombstone, incarnation) = match self.contact_state(node, other) {
            Some(ContactState::Dead { at, incarnation }) => {
                (self.time_since(at) < self.scenario.config.tombstone_timeout, incarnation)
            }
            Some(ContactState::Saved) => (false, Incarnation::default()),
            Some(ContactState::Live) | None => return false,
        };
        if self.may_be_superseded(other, incarnation) && self.grants(Exemption::SupersededPeer) {
            return false;
        }
        has_tombstone || self.can_remember_all(node) || !self.grants(Exemption::TooManyLostPeers)
    }

    /// Returns `None` unless `node` has reported `other` at its current address.
    fn contact_state(&self, node: usize, other: usize) -> Option<ContactState> {
        let contact = self.processes[node].contacts.0.get(&self.id(other))?;
        (contact.address == self.address(other)).then_some(contact.state)
    }

    /// Returns whether a tombstone could replace the record of `member` at `incarnation`, or
    /// another member has had its address. Either ends the search there without an event.
    fn may_be_superseded(&self, member: usize, incarnation: Incarnation) -> bool {
        let has_duplicate =
            (0..self.len()).any(|it| it != member && self.id(it) == self.id(member));
        let process = &self.processes[member];
        has_duplicate
            || process.left_at.max(process.removed_at) >= Some(incarnation)
            || process.lost_addresses.contains(&process.address)
    }

    fn can_remember_all(&self, node: usize) -> bool {
        let max_lost_peers = match self.processes[node].storage.limits() {
            SimLimits::Server => MAX_LOST_PEERS,
            SimLimits::Embedded => EmbeddedLimits::MAX_LOST_PEERS,
        };
        let peers = self.oracle.id_count() - 1;
        peers <= max_lost_peers && !self.may_have_partial_view(node)
    }
}
