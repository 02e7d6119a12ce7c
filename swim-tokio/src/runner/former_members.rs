//! The members of the last run, until this one has found them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::{Instant, Member, NodeId, SavedPeers, SnapshotRecord, Status};

use crate::disk::saved::{LastState, SavedMember};
use crate::random::random;
use crate::shared::Node;

/// After this time, the members that had left are contacted too. A cluster that is still running
/// has answered by then.
const ANSWER_TIME: Duration = Duration::from_secs(2);

/// Those that were alive at the end of the last run have so much time to return, after a failure of
/// the network or of all machines.
const RETURN_TIME: Duration = Duration::from_secs(30);

/// In place of the id of a member that is not known.
const ANY_MEMBER: NodeId = NodeId::new(0);

/// The members that the last run of this member has saved.
///
/// Those that had left are contacted as well, because all may have been stopped together. But if
/// the cluster has run on, they are not: their addresses may belong to other nodes by now.
#[derive(Debug)]
pub(crate) struct FormerMembers {
    /// Those that are contacted. All stay in the file until this member has a cluster.
    contacted: SavedPeers<SocketAddr>,
    /// Those that had left, and the former address of this member. Empty if the cluster has run on.
    left: BTreeMap<NodeId, SocketAddr>,
    /// When to contact them: to call [`contact`](Self::contact), if no packet arrives before.
    pub left_at: Option<Instant>,
    began_at: Instant,
    /// The processes of those that were alive: see [`Member::generation`].
    generations: BTreeMap<NodeId, u16>,
}

impl FormerMembers {
    /// `own_address` is the former one of this member, if it has another one now. If all members
    /// have restarted, one of them may have it.
    pub(crate) fn new(
        saved: &[SavedMember],
        own_address: Option<SocketAddr>,
        now: Instant,
    ) -> Self {
        let mut contacted = Vec::new();
        let own_address = own_address.filter(|_| !saved.is_empty());
        let mut left: BTreeMap<_, _> = own_address.map(|it| (ANY_MEMBER, it)).into_iter().collect();
        let mut generations = BTreeMap::new();
        for &SavedMember { id, address, last_state } in saved {
            match last_state {
                LastState::Alive { generation } => _ = generations.insert(id, generation),
                LastState::Lost => {}
                LastState::Left => {
                    left.insert(id, address);
                    continue;
                }
            }
            contacted.push((id, address));
        }
        let left_at = (!left.is_empty()).then(|| now.after(ANSWER_TIME));
        let contacted = SavedPeers::new(contacted, random(), now);
        Self { contacted, left, left_at, began_at: now, generations }
    }

    /// This member has found another one. If its process has run since the last run of this member,
    /// so has the cluster.
    pub(crate) fn note_found(&mut self, found: &Member<'_, SocketAddr>, now: Instant) {
        if self.generations.get(&found.id) != Some(&found.generation) || self.left.is_empty() {
            return;
        }
        let left = std::mem::take(&mut self.left);
        let others = self.contacted.iter().filter(|(id, _)| !left.contains_key(id));
        self.contacted = SavedPeers::new(others.collect::<Vec<_>>(), random(), now);
        self.left_at = None;
    }

    /// Has `node` contact them. Returns true when all have been.
    pub(crate) fn contact(&mut self, node: &mut Node, now: Instant) -> bool {
        if self.left_at.take_if(|at| *at <= now).is_some() {
            let left = self.left.iter().map(|(id, address)| (*id, *address));
            let all: Vec<_> = self.contacted.iter().chain(left).collect();
            self.contacted = SavedPeers::new(all, random(), now);
        }
        if self.contacted.is_empty() {
            return false;
        }
        node.add_saved_peers(&mut self.contacted, now);
        self.contacted.is_empty()
    }

    /// Whether one may still answer. Not for ever: others may be started only when this member is
    /// ready.
    #[cfg_attr(not(feature = "state"), expect(dead_code, reason = "only entries wait for them"))]
    pub(crate) fn are_awaited(&self, now: Instant) -> bool {
        let limit = if self.generations.is_empty() { ANSWER_TIME * 2 } else { RETURN_TIME };
        let is_early = now.since(self.began_at) < limit;
        is_early && !(self.contacted.is_empty() && self.left.is_empty())
    }

    /// What the next run needs to know: the members of `node`, and those that it has not found yet.
    /// Living ones come first, because the file is limited.
    pub(crate) fn saved_members(&self, node: &Node) -> impl Iterator<Item = SavedMember> {
        let saved = |last_state, (id, address)| SavedMember { id, address, last_state };
        let known = || node.members().skip(1).filter_map(|it| Some((it.address?, it)));
        let alive = known().filter(|(_, member)| member.status.is_live());
        let alive = alive.map(move |(address, member)| {
            saved(LastState::Alive { generation: member.generation }, (member.id, address))
        });
        let left = known().filter(|(_, member)| member.status == Status::Left);
        let left = left.map(move |(address, member)| saved(LastState::Left, (member.id, address)));
        // A snapshot ends with the lost members.
        let reachable_count = node.live_count() - node.withheld_count();
        let lost = node.snapshot().skip(reachable_count).filter_map(|record| match record {
            SnapshotRecord::Local { .. } => None,
            SnapshotRecord::Member { id, address } => Some((id, address)),
        });
        // Withheld members are lost for the protocol, but were saved as alive above.
        let lost = lost.filter(|(id, _)| !node.member(*id).is_some_and(|member| member.withheld));
        let is_waiting = self.left_at.is_some();
        let waiting = self.left.iter().filter(move |_| is_waiting);
        let waiting = waiting.map(|(id, address)| (*id, *address));
        let former = lost.chain(self.contacted.iter()).chain(waiting);
        let former = former.filter(|(id, _)| *id != ANY_MEMBER).map(move |(id, address)| {
            let had_left = self.left.contains_key(&id);
            saved(if had_left { LastState::Left } else { LastState::Lost }, (id, address))
        });
        alive.chain(left).chain(former)
    }
}
