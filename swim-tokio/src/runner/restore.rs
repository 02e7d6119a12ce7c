//! Finds the cluster through the [`Snapshot`] of a previous run, and takes the next one.
//!
//! The node saves no member that has left before it, so after a planned stop of the whole cluster,
//! the last member would know no peer. Such *departed* members are therefore contacted too, unless
//! a quick response shows that the cluster has kept running: their addresses may then belong to
//! other nodes. Once contacted, they are retried like members that have died, but not waited for.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use fastrand::Rng;
use swim_protocol::driver::{AddressSource, SavedPeers, SnapshotRecord};
use swim_protocol::{Instant, NodeId, Status};

use super::Runner;
use super::join::STARTUP_GRACE_PERIOD;
use crate::events::Update;
use crate::member::MemberInfo;
use crate::snapshot::{SavedPeer, Snapshot};
use crate::table::Node;

/// How long to wait before contacting the departed members. A cluster that is still running will
/// have responded by then.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a restored member stays alone before it reports that.
const SILENCE_BEFORE_REPORT: Duration = Duration::from_secs(3);
/// How many departed members are pinged before a member without other peers is ready by itself.
const MAX_AWAITED_DEPARTED: usize = 16;

/// The members of the previous run that the node has yet to find.
#[derive(Debug)]
pub(crate) struct RestoredPeers {
    queue: SavedPeers<SocketAddr>,
    departed: BTreeMap<NodeId, SocketAddr>,
    /// The generation of each member that was alive.
    generations: BTreeMap<NodeId, u16>,
    contact_departed_at: Option<Instant>,
    /// When to report that no peer has responded.
    report_at: Option<Instant>,
    /// When to stop waiting, if all peers are departed members.
    start_alone_at: Option<Instant>,
    /// How many reconnect pings the node had sent when that wait began.
    earlier_pings: u64,
}

impl Runner {
    pub(crate) fn restore(&mut self, snapshot: &Snapshot) {
        if snapshot.peers.is_empty() && snapshot.departed.is_empty() {
            return;
        }
        let now = self.clock.now();
        let all = snapshot.peers().chain(snapshot.departed());
        self.offer_route(all.map(|(_, address)| address), AddressSource::Guess);
        self.add_saved_peers(snapshot.peers.iter().map(|peer| (peer.id, peer.address)));

        let restored = &mut self.restored;
        restored.departed = snapshot.departed().collect();
        restored.generations =
            snapshot.peers.iter().filter_map(|peer| Some((peer.id, peer.generation?))).collect();
        if snapshot.peers().next().is_some() {
            restored.contact_departed_at = Some(now + RESPONSE_TIMEOUT);
            restored.report_at = Some(now + SILENCE_BEFORE_REPORT);
        } else {
            // The others may have restarted first, which must show before this member is ready.
            restored.contact_departed_at = Some(now);
            restored.start_alone_at = Some(now + STARTUP_GRACE_PERIOD);
        }
    }

    pub(super) fn contact_saved_peers(&mut self) {
        let now = self.clock.now();
        if take_if_due(&mut self.restored.contact_departed_at, now) {
            self.add_saved_peers(self.restored.departed.clone());
        }
        if !self.restored.queue.is_empty() {
            self.node.seeds_mut().add_saved_peers(&mut self.restored.queue, now);
        }
        if take_if_due(&mut self.restored.report_at, now) && self.node.is_alone() {
            self.publish_update(Update::SavedPeersUnresponsive);
        }
        if take_if_due(&mut self.restored.start_alone_at, now) {
            self.stop_waiting_for_departed(now);
        }
    }

    fn stop_waiting_for_departed(&mut self, now: Instant) {
        let has_seeds = !self.seeds.is_empty() || self.seeds.has_removed();
        if has_seeds || !self.node.is_alone() || self.node.is_synchronized() {
            return;
        }
        // The node pings one at a time. One more ping shows that the last had time to respond.
        let awaited = self.restored.departed.len().min(MAX_AWAITED_DEPARTED);
        if self.node.stats().reconnects - self.restored.earlier_pings > awaited as u64 {
            self.node.seeds_mut().start_alone();
        } else {
            self.restored.start_alone_at = Some(now + STARTUP_GRACE_PERIOD);
        }
    }

    fn add_saved_peers(&mut self, peers: impl IntoIterator<Item = (NodeId, SocketAddr)>) {
        let now = self.clock.now();
        let seed = self.shared.test_seed.map_or_else(Rng::new, Rng::with_seed).u64(..);
        let queue = &mut self.restored.queue;
        let peers: BTreeMap<_, _> = queue.iter().chain(peers).collect();
        *queue = SavedPeers::new(peers, seed, now);
        self.node.seeds_mut().add_saved_peers(queue, now);
    }
}

impl RestoredPeers {
    pub(super) const fn none() -> Self {
        Self {
            queue: SavedPeers::none(),
            departed: BTreeMap::new(),
            generations: BTreeMap::new(),
            contact_departed_at: None,
            report_at: None,
            start_alone_at: None,
            earlier_pings: 0,
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        [self.contact_departed_at, self.report_at, self.start_alone_at].into_iter().flatten().min()
    }

    /// Keeps a member that has rejoined from waiting indefinitely for departed members.
    pub(super) fn handle_rejoin(&mut self, node: &Node, now: Instant) {
        if !self.departed.is_empty() && self.snapshot(node).peers().next().is_none() {
            self.earlier_pings = node.stats().reconnects;
            self.start_alone_at = Some(now + STARTUP_GRACE_PERIOD);
        }
    }

    pub(super) fn handle_member_joined(&mut self, member: &MemberInfo) {
        self.departed.remove(&member.id);
        // A member that has not restarted since it was saved shows that the cluster kept running.
        let saved_generation = self.generations.remove(&member.id);
        if saved_generation == Some(member.generation) {
            self.contact_departed_at = None;
        }
    }

    pub(crate) fn snapshot(&self, node: &Node) -> Snapshot {
        let known = node.snapshot().filter_map(|record| match record {
            SnapshotRecord::Local { .. } => None,
            SnapshotRecord::Member { id, address } => Some((id, address)),
        });
        // Saved peers that have not responded yet must survive another restart.
        let peers: BTreeMap<_, _> = self.queue.iter().chain(known).collect();

        let mut departed = self.departed.clone();
        // After their turn, they are saved only for as long as the node retries them.
        if self.contact_departed_at.is_none() {
            departed.retain(|id, _| peers.contains_key(id));
        }
        // Skip the first member, which is the local node.
        for member in node.members().skip(1).filter(|member| member.status == Status::Left) {
            if !peers.contains_key(&member.id) {
                departed.extend(member.address.map(|address| (member.id, address)));
            }
        }

        let peers = peers.into_iter().map(|(id, address)| {
            let live = node.member(id).filter(|member| member.status.is_live());
            SavedPeer { id, address, generation: live.map(|member| member.generation) }
        });
        Snapshot {
            epoch: node.incarnation().epoch(),
            peers: peers.collect(),
            departed: departed
                .into_iter()
                .map(|(id, address)| SavedPeer::new(id, address))
                .collect(),
        }
    }
}

fn take_if_due(deadline: &mut Option<Instant>, now: Instant) -> bool {
    deadline.take_if(|at| *at <= now).is_some()
}
