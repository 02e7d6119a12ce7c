//! The member table.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use swim_protocol::Instant;

use super::suspicion::SuspicionTimer;
use crate::wire::memberlist::Node;
use crate::wire::stream::NodeState;
use crate::wire::tags;

/// How long dead members keep receiving gossip, so that they can refute. After this time,
/// memberlist forgets a dead member and accepts any alive message for its name.
pub(super) const GOSSIP_TO_THE_DEAD_TIME: Duration = Duration::from_secs(30);

/// The status of a member, as Serf reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The member is alive.
    Alive,
    /// The member has announced that it is leaving.
    Leaving,
    /// The member has left gracefully.
    Left,
    /// The member has stopped responding.
    Failed,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member's unique name.
    pub name: Arc<str>,
    /// The address at which other members reach the member.
    pub address: SocketAddr,
    /// The member's current status.
    pub status: Status,
    /// The tags that the member advertises.
    pub tags: Tags,
}

/// The tags of a member. Tags are stored in encoded form and shared between clones, because
/// separate strings could take hundreds of megabytes in a large cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct Tags(Arc<[u8]>);

impl Tags {
    /// Returns an iterator over the keys and values. If a key appears twice, its last value is the
    /// effective one.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        tags::read(&self.0)
    }

    /// Returns the value of the tag `key`, or `None` if there is no such tag.
    pub fn get(&self, key: &str) -> Option<&str> {
        tags::get(&self.0, key)
    }
}

impl fmt::Debug for Tags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// A row of the member table, holding both the memberlist state and the Serf state of a member.
#[derive(Debug)]
pub(super) struct MemberRow {
    pub name: Arc<str>,
    pub address: SocketAddr,
    /// Whether the address is encoded as an IPv4-mapped IPv6 address. See [`Node`].
    pub is_ipv4_mapped: bool,
    pub incarnation: u32,
    /// The encoded tags.
    pub meta: Arc<[u8]>,
    pub versions: [u8; 6],
    pub state: NodeState,
    /// When `state` last changed.
    pub changed_at: Instant,
    pub suspicion: Option<SuspicionTimer>,
    /// The Lamport time of the member's latest join or leave intent.
    pub intent_time: u64,
    pub is_leaving: bool,
    /// Whether this process answers for the member: either the local member, or one that it mirrors
    /// from another cluster.
    pub is_local: bool,
    /// Whether the member has proved that it receives packets at its address.
    pub is_verified: bool,
}

impl MemberRow {
    pub(super) fn new(node: Node<'_>, state: NodeState, now: Instant) -> Self {
        Self {
            name: node.name.into(),
            address: node.address,
            is_ipv4_mapped: node.is_ipv4_mapped,
            incarnation: node.incarnation,
            meta: node.meta.into(),
            versions: node.versions,
            state,
            changed_at: now,
            suspicion: None,
            intent_time: 0,
            is_leaving: false,
            is_local: false,
            is_verified: false,
        }
    }

    pub(super) fn to_wire_node(&self) -> Node<'_> {
        Node {
            name: &self.name,
            address: self.address,
            is_ipv4_mapped: self.is_ipv4_mapped,
            incarnation: self.incarnation,
            meta: &self.meta,
            versions: self.versions,
        }
    }

    /// Returns whether the member supports the given memberlist protocol version.
    pub(super) fn supports_version(&self, version: u8) -> bool {
        let [_, last, ..] = self.versions;
        last >= version
    }

    pub(super) fn is_live(&self) -> bool {
        self.state < NodeState::Dead
    }

    pub(super) fn status(&self) -> Status {
        match (self.is_live(), self.is_leaving) {
            (true, false) => Status::Alive,
            (true, true) => Status::Leaving,
            (false, true) => Status::Left,
            (false, false) => Status::Failed,
        }
    }

    pub(super) fn to_member(&self) -> Member {
        let (name, tags) = (Arc::clone(&self.name), Tags(Arc::clone(&self.meta)));
        Member { name, address: self.address, status: self.status(), tags }
    }

    /// Returns whether the member should receive gossip, because it is live or can still refute its
    /// death.
    pub(super) fn is_gossip_target(&self, now: Instant) -> bool {
        self.state != NodeState::Left && !self.is_expired(now)
    }

    /// Returns whether the member has been dead for so long that memberlist would have forgotten
    /// it.
    pub(super) fn is_expired(&self, now: Instant) -> bool {
        !self.is_live() && now.saturating_duration_since(self.changed_at) > GOSSIP_TO_THE_DEAD_TIME
    }

    pub(super) fn set_state(&mut self, state: NodeState, now: Instant) {
        if self.state != state {
            (self.state, self.changed_at) = (state, now);
        }
        self.suspicion = None;
    }
}

/// All known members, keyed by name.
#[derive(Debug, Default)]
pub(super) struct MemberTable(pub BTreeMap<Arc<str>, MemberRow>);

impl MemberTable {
    pub(super) fn get(&self, name: &str) -> Option<&MemberRow> {
        self.0.get(name)
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut MemberRow> {
        self.0.get_mut(name)
    }

    /// Returns all members except the local member and those that it mirrors from another cluster.
    pub(super) fn remote_members(&self) -> impl Iterator<Item = &MemberRow> {
        self.0.values().filter(|row| !row.is_local)
    }

    pub(super) fn live_remote_members(&self) -> impl Iterator<Item = &MemberRow> {
        self.remote_members().filter(|row| row.is_live())
    }

    /// Chooses up to `count` random remote members that satisfy `is_eligible`.
    pub(super) fn choose_random(
        &self,
        random: &mut Rng,
        count: usize,
        is_eligible: impl Fn(&MemberRow) -> bool,
    ) -> Vec<&MemberRow> {
        random.choose_multiple(self.remote_members().filter(|row| is_eligible(row)), count)
    }

    /// Returns the name of the member that failed or left the longest time ago.
    pub(super) fn oldest_dead_member(&self) -> Option<Arc<str>> {
        let dead = self.remote_members().filter(|row| !row.is_live());
        dead.min_by_key(|row| row.changed_at).map(|row| Arc::clone(&row.name))
    }
}
