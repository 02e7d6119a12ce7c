//! Finds the other members again after a planned stop of the whole cluster.
//!
//! A [`Snapshot`](swim_tokio::Snapshot) omits the members that have left, so the last members to
//! stop would know no peer. Those that had left are therefore contacted too, unless a quick
//! response shows that the cluster has kept running: their addresses may then belong to other
//! nodes. Once contacted, they are retried and saved like members that have died.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::{Instant, NodeId, Status};
use swim_tokio::layer::ExtensionContext;

use super::state_file::{SavedState, UNKNOWN_MEMBER_ID};
use crate::shared::Node;

/// How long to wait before contacting the members that had left. A cluster that is still running
/// will have responded by then.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The members that had left when the previous run stopped, until they are contacted.
#[derive(Debug)]
pub(super) struct DepartedPeers {
    left: BTreeMap<NodeId, SocketAddr>,
    contact_at: Instant,
    /// The generation of each member that was alive, which identifies its process.
    generations: BTreeMap<NodeId, u16>,
}

impl DepartedPeers {
    pub(super) fn new(saved: SavedState, member: &ExtensionContext<'_>) -> Self {
        let had_peers = saved.members().next().is_some();
        let SavedState { mut left, generations, local, .. } = saved;
        // After a restart of the whole cluster, another member may have this one's old address.
        if let Some(address) = local.address
            && address != member.node().address()
            && had_peers
        {
            left.insert(UNKNOWN_MEMBER_ID, address);
        }
        Self { left, contact_at: member.now() + RESPONSE_TIMEOUT, generations }
    }

    /// A member that has not restarted since it was saved shows that the cluster has kept running.
    pub(super) fn handle_member_joined(&mut self, id: NodeId, generation: u16) {
        if self.generations.get(&id) == Some(&generation) {
            self.left.clear();
        }
    }

    /// Returns when to call [`contact_if_due`](Self::contact_if_due).
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.left.is_empty()).then_some(self.contact_at)
    }

    /// Turns the members into ordinary saved peers, which are part of every later snapshot.
    pub(super) fn contact_if_due(&mut self, member: &mut ExtensionContext<'_>) {
        if self.deadline().is_some_and(|at| at <= member.now()) {
            member.add_saved_peers(std::mem::take(&mut self.left));
        }
    }

    /// Returns the members that have left in this run, and those that are not contacted yet.
    pub(super) fn to_save(&self, node: &Node) -> BTreeMap<NodeId, SocketAddr> {
        let left = node.members().skip(1).filter(|member| member.status == Status::Left);
        let left = left.filter_map(|member| Some((member.id, member.address?)));
        self.left.clone().into_iter().chain(left).collect()
    }
}
