//! Reconnects to the members that were saved before the last restart.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::driver::{SavedPeers, SnapshotRecord};
use swim_protocol::{Instant, NodeId, Status};
use swim_tokio::layer::Context;

use super::state_file::{SavedMember, SavedMemberStatus};
use crate::random::random_u64;
use crate::shared::Node;

/// How long to wait before also contacting the saved members that had left. A cluster that is still
/// running will have responded by then.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for members that were alive at the end of the previous run, which may be
/// recovering from a network outage or a failure of all hosts.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// A placeholder ID for an address whose member is unknown.
const UNKNOWN_MEMBER_ID: NodeId = NodeId::new(0);

/// The members saved by the previous run of this member, which are contacted after a restart.
///
/// Members that had left are contacted too, because the whole cluster may have been shut down at
/// once. They are skipped if the cluster has kept running, because their addresses may now belong
/// to other nodes.
#[derive(Debug)]
pub(crate) struct SavedPeerReconnector {
    /// The saved members being contacted. They all stay in the state file until this member has
    /// joined a cluster.
    contacted: SavedPeers<SocketAddr>,
    /// The saved members that had left, plus this member's previous address. Empty if the cluster
    /// has kept running.
    left: BTreeMap<NodeId, SocketAddr>,
    /// When to start contacting the members in `left`.
    /// [`contact_saved_members`](Self::contact_saved_members) must be called at that time even if
    /// no packet arrives.
    pub contact_left_at: Option<Instant>,
    started_at: Instant,
    /// The generation of each saved member that was alive, which identifies its
    /// process.
    generations: BTreeMap<NodeId, u16>,
}

impl SavedPeerReconnector {
    /// Creates a reconnector for the members in `saved`. `previous_address` is this member's old
    /// address, if it has changed. The old address is contacted too, because another member may be
    /// using it after a restart of the whole cluster.
    pub(crate) fn new(
        saved: &[SavedMember],
        previous_address: Option<SocketAddr>,
        now: Instant,
    ) -> Self {
        let mut contacted = Vec::new();
        let previous_address = previous_address.filter(|_| !saved.is_empty());
        let mut left: BTreeMap<_, _> =
            previous_address.map(|it| (UNKNOWN_MEMBER_ID, it)).into_iter().collect();
        let mut generations = BTreeMap::new();
        for &SavedMember { id, address, status } in saved {
            match status {
                SavedMemberStatus::Alive { generation } => _ = generations.insert(id, generation),
                SavedMemberStatus::Lost => {}
                SavedMemberStatus::Left => {
                    left.insert(id, address);
                    continue;
                }
            }
            contacted.push((id, address));
        }
        let contact_left_at = (!left.is_empty()).then(|| now + RESPONSE_TIMEOUT);
        let contacted = SavedPeers::new(contacted, random_u64(), now);
        Self { contacted, left, contact_left_at, started_at: now, generations }
    }

    /// Handles a member that has joined. If that member has not restarted since it was saved, the
    /// cluster has kept running, so members that had left are no longer contacted.
    pub(crate) fn handle_member_joined(&mut self, id: NodeId, generation: u16, now: Instant) {
        if self.generations.get(&id) != Some(&generation) || self.left.is_empty() {
            return;
        }
        let left = std::mem::take(&mut self.left);
        let others = self.contacted.iter().filter(|(id, _)| !left.contains_key(id));
        self.contacted = SavedPeers::new(others.collect::<Vec<_>>(), random_u64(), now);
        self.contact_left_at = None;
    }

    /// Tells the node to contact the members saved by the previous run. Returns `true` if this call
    /// handed over the last of them.
    pub(crate) fn contact_saved_members(&mut self, member: &mut Context<'_>, now: Instant) -> bool {
        if self.contact_left_at.take_if(|at| *at <= now).is_some() {
            let left = self.left.iter().map(|(id, address)| (*id, *address));
            let all: Vec<_> = self.contacted.iter().chain(left).collect();
            self.contacted = SavedPeers::new(all, random_u64(), now);
        }
        if self.contacted.is_empty() {
            return false;
        }
        member.add_saved_peers(&mut self.contacted);
        self.contacted.is_empty()
    }

    /// Returns `true` while a saved member may still respond. The wait has a timeout, because a
    /// deployment may not start the other members until this member is ready.
    pub(crate) fn is_awaiting_saved_members(&self, now: Instant) -> bool {
        let limit =
            if self.generations.is_empty() { RESPONSE_TIMEOUT * 2 } else { RECOVERY_TIMEOUT };
        let is_early = now.saturating_duration_since(self.started_at) < limit;
        is_early && !(self.contacted.is_empty() && self.left.is_empty())
    }

    /// Returns the members to save for the next run: those that `node` knows, and the saved members
    /// that have not been found yet. Live members come first, because the file size is limited.
    pub(crate) fn members_to_save(&self, node: &Node) -> impl Iterator<Item = SavedMember> {
        let saved = |status, (id, address)| SavedMember { id, address, status };
        let known = || node.members().skip(1).filter_map(|it| Some((it.address?, it)));
        let alive = known().filter(|(_, member)| member.status.is_live());
        let alive = alive.map(move |(address, member)| {
            saved(SavedMemberStatus::Alive { generation: member.generation }, (member.id, address))
        });
        let left = known().filter(|(_, member)| member.status == Status::Left);
        let left =
            left.map(move |(address, member)| saved(SavedMemberStatus::Left, (member.id, address)));
        // The node's snapshot lists the lost peers last.
        let reachable_count = node.live_count() - node.members().filter(|it| it.withheld).count();
        let lost = node.snapshot().skip(reachable_count).filter_map(|record| match record {
            SnapshotRecord::Local { .. } => None,
            SnapshotRecord::Member { id, address } => Some((id, address)),
        });
        // Skip members whose death is withheld: the protocol lists them as lost peers, but the code
        // above has already saved them as alive.
        let lost = lost.filter(|(id, _)| !node.member(*id).is_some_and(|member| member.withheld));
        let is_waiting = self.contact_left_at.is_some();
        let waiting = self.left.iter().filter(move |_| is_waiting);
        let waiting = waiting.map(|(id, address)| (*id, *address));
        let former = lost.chain(self.contacted.iter()).chain(waiting);
        let former = former.filter(|(id, _)| *id != UNKNOWN_MEMBER_ID).map(move |(id, address)| {
            let had_left = self.left.contains_key(&id);
            saved(
                if had_left { SavedMemberStatus::Left } else { SavedMemberStatus::Lost },
                (id, address),
            )
        });
        alive.chain(left).chain(former)
    }
}
