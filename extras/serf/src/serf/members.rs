//! The table of members.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use swim_protocol::Instant;

use super::suspicion::Suspicion;
use crate::wire::memberlist::Node;
use crate::wire::stream::State;
use crate::wire::tags;

/// After this time, memberlist forgets a dead member, and accepts any later announcement of it.
/// Until then, dead members get gossip, so that they can refute.
pub(super) const GOSSIP_TO_THE_DEAD: Duration = Duration::from_secs(30);

/// What Serf says about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The agent is a member.
    Alive,
    /// The agent has announced that it leaves.
    Leaving,
    /// The agent has left.
    Left,
    /// The agent does not answer.
    Failed,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its name.
    pub name: Arc<str>,
    /// Where others reach it.
    pub address: SocketAddr,
    /// Whether it is alive.
    pub status: Status,
    /// What it says about itself.
    pub tags: Tags,
}

/// The tags of a member. They stay as they were encoded, and clones share them: as texts of their
/// own, those of a large cluster could take hundreds of megabytes.
#[derive(Clone, PartialEq, Eq)]
pub struct Tags(Arc<[u8]>);

impl Tags {
    /// Keys and values. A key that is there twice has the last of its values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        tags::read(&self.0)
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        tags::get(&self.0, key)
    }
}

impl fmt::Debug for Tags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// A member, as memberlist and Serf know it.
#[derive(Debug)]
pub(super) struct Row {
    pub name: Arc<str>,
    pub address: SocketAddr,
    /// The form of its address, as in [`Node`].
    pub is_mapped: bool,
    pub incarnation: u32,
    /// The encoded tags.
    pub meta: Arc<[u8]>,
    pub versions: [u8; 6],
    pub state: State,
    /// When the state has changed.
    pub changed_at: Instant,
    pub suspicion: Option<Suspicion>,
    /// Serf's Lamport time of the last intent, and whether the member leaves.
    pub intent_time: u64,
    pub is_leaving: bool,
    /// Whether this process answers for the member: for itself, and for those that it mirrors.
    pub is_local: bool,
    /// Whether it has shown that it gets packets at its address.
    pub is_proven: bool,
}

impl Row {
    pub(super) fn new(node: Node<'_>, state: State, now: Instant) -> Self {
        Self {
            name: node.name.into(),
            address: node.address,
            is_mapped: node.is_mapped,
            incarnation: node.incarnation,
            meta: node.meta.into(),
            versions: node.versions,
            state,
            changed_at: now,
            suspicion: None,
            intent_time: 0,
            is_leaving: false,
            is_local: false,
            is_proven: false,
        }
    }

    pub(super) fn node(&self) -> Node<'_> {
        Node {
            name: &self.name,
            address: self.address,
            is_mapped: self.is_mapped,
            incarnation: self.incarnation,
            meta: &self.meta,
            versions: self.versions,
        }
    }

    /// Whether the member speaks this version of memberlist.
    pub(super) fn speaks(&self, version: u8) -> bool {
        let [_, last, ..] = self.versions;
        last >= version
    }

    pub(super) fn is_live(&self) -> bool {
        self.state < State::Dead
    }

    pub(super) fn status(&self) -> Status {
        match (self.is_live(), self.is_leaving) {
            (true, false) => Status::Alive,
            (true, true) => Status::Leaving,
            (false, true) => Status::Left,
            (false, false) => Status::Failed,
        }
    }

    pub(super) fn member(&self) -> Member {
        let (name, tags) = (Arc::clone(&self.name), Tags(Arc::clone(&self.meta)));
        Member { name, address: self.address, status: self.status(), tags }
    }

    /// Whether the member is alive, or can still refute that it is dead.
    pub(super) fn gets_gossip(&self, now: Instant) -> bool {
        self.state != State::Left && !self.is_forgotten(now)
    }

    /// Whether memberlist does not know the member any more.
    pub(super) fn is_forgotten(&self, now: Instant) -> bool {
        !self.is_live() && now.since(self.changed_at) > GOSSIP_TO_THE_DEAD
    }

    pub(super) fn set_state(&mut self, state: State, now: Instant) {
        if self.state != state {
            (self.state, self.changed_at) = (state, now);
        }
        self.suspicion = None;
    }
}

/// All members by their names.
#[derive(Debug, Default)]
pub(super) struct Members(pub BTreeMap<Arc<str>, Row>);

impl Members {
    pub(super) fn get(&self, name: &str) -> Option<&Row> {
        self.0.get(name)
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut Row> {
        self.0.get_mut(name)
    }

    /// The members that other processes run.
    pub(super) fn others(&self) -> impl Iterator<Item = &Row> {
        self.0.values().filter(|row| !row.is_local)
    }

    pub(super) fn live_others(&self) -> impl Iterator<Item = &Row> {
        self.others().filter(|row| row.is_live())
    }

    /// Up to `count` random members that other processes run.
    pub(super) fn random(
        &self,
        random: &mut Rng,
        count: usize,
        is_fit: impl Fn(&Row) -> bool,
    ) -> Vec<&Row> {
        random.choose_multiple(self.others().filter(|row| is_fit(row)), count)
    }

    /// The name of the member that failed or left first.
    pub(super) fn oldest_dead(&self) -> Option<Arc<str>> {
        let dead = self.others().filter(|row| !row.is_live());
        dead.min_by_key(|row| row.changed_at).map(|row| Arc::clone(&row.name))
    }
}
