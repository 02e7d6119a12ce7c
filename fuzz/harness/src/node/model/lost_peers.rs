//! **Reconnect pings**: which dead members the node remembers, and that it keeps pinging.
//!
//! Peers from a previous run and absent members are left out, because they give way to any member
//! that dies.

use swim_protocol::wire::Message;
use swim_protocol::{Incarnation, NodeId, Status};

use super::timers::{DAY, MILLISECOND};
use super::{Micros, Model, NodeView, micros};
use crate::node::setup::{Addr, LOCAL};

#[derive(Default)]
pub struct LostPeers {
    peers: Vec<LostPeer>,
    /// Whether the node has added an absent member, and cannot have removed any peer since.
    has_absent_member: bool,
    /// The latest time for the next reconnect ping.
    pub ping_by: Option<Micros>,
}

struct LostPeer {
    id: NodeId,
    address: Addr,
    incarnation: Incarnation,
    since: Micros,
}

impl LostPeers {
    pub fn remove(&mut self, id: NodeId) {
        self.peers.retain(|peer| peer.id != id);
        self.has_absent_member = false;
    }
}

impl Model {
    /// Returns the incarnation at which a lost peer died.
    pub(super) fn lost_at(&self, id: NodeId) -> Option<Incarnation> {
        self.lost.peers.iter().find(|peer| peer.id == id).map(|peer| peer.incarnation)
    }

    /// Handles a member that has left, or is about to be removed.
    pub(super) fn forget_lost_peer(&mut self, id: NodeId) {
        self.lost.remove(id);
        self.saved_absences.waiting.remove(&id);
    }

    /// Handles a change of a member's record.
    pub(super) fn update_lost_peers(&mut self, id: NodeId) {
        let member = &self.members[&id];
        let peers = &mut self.lost.peers;
        if member.state.status() != Status::Dead {
            self.lost.has_absent_member =
                member.may_return_unnoticed() && !member.is_at(self.address);
            if member.is_absence_saved() {
                return;
            }
            self.saved_absences.waiting.remove(&id);
            return peers.retain(|peer| peer.id != id && !member.is_at(peer.address));
        }
        let Some(info) = &member.info else { return };
        let incarnation = member.incarnation;
        peers.retain(|peer| peer.id != id);
        peers.push(LostPeer { id, address: info.address, incarnation, since: self.now });
        if peers.len() > self.limits.lost_peers {
            let last = peers.iter().map(|peer| peer.id).max_by_key(|id| sample_order(*id));
            self.lost.remove(last.expect("a lost peer"));
            self.note("Reconnect pings: a sample of the lost peers is kept");
        }
    }

    pub(super) fn check_lost_peers(&mut self, node: &NodeView<'_>, is_timeout: bool) {
        // The snapshot does not show the expiry of a peer that still has its tombstone.
        let has_expired_any = node.stats.lost_peers_expired > self.stats.lost_peers_expired;
        self.lost.peers.retain(|peer| {
            let is_kept = node.saved.contains(&peer.id);
            let is_expired = self.now - peer.since >= DAY;
            assert!(is_kept || is_expired, "Reconnect pings: {} is forgotten", peer.id.number());
            is_kept && !(is_expired && has_expired_any)
        });
        let interval = micros(self.config.reconnect_interval);
        self.lost.has_absent_member &= !has_expired_any;
        let has_target = !self.lost.peers.is_empty() || self.lost.has_absent_member;
        if interval == 0 || !has_target || !self.is_probing() {
            self.lost.ping_by = None;
            return;
        }
        let mut unclaimed = self.sent.iter().filter(|sent| !sent.is_expected);
        if is_timeout && unclaimed.any(|sent| matches!(sent.message, Some(Message::Ping(_)))) {
            let has_dead = !self.lost.peers.is_empty();
            self.note(if has_dead {
                "Reconnect pings"
            } else {
                "Reconnect pings: an absent member"
            });
            self.lost.ping_by = None;
        }
        let longest = interval
            .max(50 * MILLISECOND * self.limits.rows as Micros)
            .max(micros(self.config.tuning_values().max_join_retry) / 4);
        let is_due = *self.lost.ping_by.get_or_insert(self.now + longest * 3 / 2) <= self.now;
        let could_send = is_timeout && self.had_free_slot();
        assert!(!(is_due && could_send), "Reconnect pings: a ping is missing");
    }
}

fn sample_order(id: NodeId) -> u64 {
    NodeId::new(LOCAL.id().sort_key() ^ id.sort_key()).sort_key()
}
