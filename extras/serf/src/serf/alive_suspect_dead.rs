//! Applies alive, suspect and dead messages to the member table, following memberlist's rules.

use std::net::SocketAddr;
use std::sync::Arc;

use swim_protocol::Instant;

use super::broadcast_queue::BroadcastSubject;
use super::event::{Event, MemberChange};
use super::member_table::{MemberRow, MemberTable};
use super::suspicion::SuspicionTimer;
use super::{Serf, encode_memberlist_message};
use crate::wire::memberlist::{Accusation, Message, Node, PROTOCOL_VERSIONS};
use crate::wire::stream::NodeState;

/// The highest incarnation that is accepted for a previously unknown member.
const MAX_INITIAL_INCARNATION: u32 = 1 << 30;
/// The maximum amount by which a single message can increase a member's incarnation.
const MAX_INCARNATION_JUMP: u32 = 1 << 20;

/// Returns whether `incarnation` is acceptable for a previously unknown member.
pub(super) fn is_valid_initial_incarnation(incarnation: u32) -> bool {
    (1..=MAX_INITIAL_INCARNATION).contains(&incarnation)
}

/// Returns whether `incarnation` is a plausible successor of `known`. A large jump is treated as
/// forged, because an attacker could otherwise use the highest possible incarnation, which a member
/// can never refute.
const fn is_plausible_incarnation(known: u32, incarnation: u32) -> bool {
    incarnation <= known.saturating_add(MAX_INCARNATION_JUMP)
}

impl Serf {
    /// Applies an alive message.
    pub(super) fn apply_alive(&mut self, node: Node<'_>, now: Instant) {
        let [first, last, ..] = node.versions;
        if first == 0 || last < first {
            return;
        }
        let known = self.members.get(node.name);
        if let Some(local) = known.filter(|row| row.is_local) {
            let has_other_meta = node.incarnation == local.incarnation && *node.meta != *local.meta;
            // Do not refute an alive message with a different address. It comes from another node
            // that joined later under the same name, and that node has to pick a new name.
            let is_same_address = local.address == node.address;
            if is_same_address && (node.incarnation > local.incarnation || has_other_meta) {
                self.refute(node.name, node.incarnation);
            }
            return;
        }
        let is_valid_initial = is_valid_initial_incarnation(node.incarnation);
        let is_accepted = match known.filter(|row| !row.is_expired(now)) {
            None => is_valid_initial,
            // A member that has left may rejoin at a different address.
            Some(row) if row.address != node.address => {
                is_valid_initial && row.state == NodeState::Left
            }
            Some(row) => {
                node.incarnation > row.incarnation
                    && is_plausible_incarnation(row.incarnation, node.incarnation)
            }
        };
        if is_accepted && (known.is_some() || self.reap_oldest_dead_if_full()) {
            self.record_alive_member(node, now);
        }
    }

    fn record_alive_member(&mut self, node: Node<'_>, now: Instant) {
        let name: Arc<str> = node.name.into();
        let recent = self.intents.take_buffered_intent(&name);
        let MemberTable(rows) = &mut self.members;
        let row = rows.entry(Arc::clone(&name)).or_insert_with(|| MemberRow {
            intent_time: recent.map_or(0, |(time, _)| time),
            ..MemberRow::new(node, NodeState::Dead, now)
        });
        let (was_live, is_same_meta) = (row.is_live(), *row.meta == *node.meta);
        let was_suspect = row.state == NodeState::Suspect;
        row.is_verified &= row.address == node.address;
        (row.address, row.is_ipv4_mapped, row.incarnation) =
            (node.address, node.is_ipv4_mapped, node.incarnation);
        (row.meta, row.versions) = (node.meta.into(), node.versions);
        row.set_state(NodeState::Alive, now);
        if !was_live {
            row.is_leaving = recent.is_some_and(|(_, is_leave)| is_leave);
        }
        let change = match (was_live, is_same_meta) {
            (false, _) => Some(MemberChange::Join),
            (true, false) => Some(MemberChange::Update),
            (true, true) => None,
        };
        self.events.extend(change.map(|change| Event::Member(change, row.to_member())));
        let (subject, message) =
            (BroadcastSubject::Member(name), encode_memberlist_message(&Message::Alive(node)));
        // A watchdog sends refutations directly to all members. Gossip alone can miss some members,
        // and those members would then report a false failure.
        if was_suspect && self.watchdog.is_some() {
            self.broadcast_urgent(subject, message);
        } else {
            self.broadcasts.push(subject, message);
        }
    }

    /// Reaps the oldest dead member if the table is full. Returns whether there is space for a new
    /// member.
    pub(super) fn reap_oldest_dead_if_full(&mut self) -> bool {
        if self.members.0.len() < self.max_members {
            return true;
        }
        let Some(name) = self.members.oldest_dead_member() else { return false };
        self.reap_member(&name);
        true
    }

    pub(super) fn reap_member(&mut self, name: &str) {
        if let Some(row) = self.members.0.remove(name) {
            self.events.push_back(Event::Member(MemberChange::Reap, row.to_member()));
        }
    }

    /// Applies a suspect message.
    pub(super) fn apply_suspect(&mut self, accusation: Accusation<'_>, now: Instant) {
        let members = self.members.0.len();
        let Accusation { node, incarnation, from } = accusation;
        let Some(row) = self.members.get_mut(node) else { return };
        if incarnation < row.incarnation || !is_plausible_incarnation(row.incarnation, incarnation)
        {
            return;
        }
        if row.is_local {
            return self.refute(node, incarnation);
        }
        let should_gossip = match &mut row.suspicion {
            Some(suspicion) => suspicion.confirm(from),
            None if row.state == NodeState::Alive => {
                row.set_state(NodeState::Suspect, now);
                row.incarnation = incarnation;
                row.suspicion = Some(SuspicionTimer::new(from, members, now));
                true
            }
            None => false,
        };
        if should_gossip {
            let message = encode_memberlist_message(&Message::Suspect(accusation));
            self.broadcasts.push(BroadcastSubject::Member(node.into()), message);
        }
    }

    /// Applies a dead message, which means that a member has failed or left.
    pub(super) fn apply_dead(&mut self, accusation: Accusation<'_>, now: Instant) {
        if self.try_mark_dead(accusation, now) {
            let message = encode_memberlist_message(&Message::Dead(accusation));
            self.broadcasts.push(BroadcastSubject::Member(accusation.node.into()), message);
        }
    }

    /// Declares an unresponsive member dead and notifies all members directly, because memberlist's
    /// limited retransmissions can miss some of them.
    pub(super) fn declare_and_broadcast_dead(&mut self, node: &str, now: Instant) {
        let Some(row) = self.members.get(node) else { return };
        let (incarnation, from) = (row.incarnation, Arc::clone(&self.name));
        if self.try_mark_dead(Accusation { node, incarnation, from: &from }, now) {
            self.broadcast_dead(node, &from);
        }
    }

    /// Broadcasts a dead message for `node`. If `from` equals `node`, the message means that the
    /// member has left.
    pub(super) fn broadcast_dead(&mut self, node: &str, from: &str) {
        let Some(row) = self.members.get(node) else { return };
        let accusation = Accusation { node, incarnation: row.incarnation, from };
        self.broadcast_urgent(
            BroadcastSubject::Member(node.into()),
            encode_memberlist_message(&Message::Dead(accusation)),
        );
    }

    /// Marks a member as dead or left, or refutes the message if it is about a local member.
    /// Returns whether a live member was marked.
    fn try_mark_dead(&mut self, accusation: Accusation<'_>, now: Instant) -> bool {
        let Accusation { node, incarnation, from } = accusation;
        let Some(row) = self.members.get_mut(node) else { return false };
        if incarnation < row.incarnation || !is_plausible_incarnation(row.incarnation, incarnation)
        {
            return false;
        }
        if row.is_local {
            self.refute(node, incarnation);
            return false;
        }
        if !row.is_live() {
            return false;
        }
        row.set_state(if node == from { NodeState::Left } else { NodeState::Dead }, now);
        row.incarnation = incarnation;
        let change = if row.is_leaving { MemberChange::Leave } else { MemberChange::Failed };
        self.events.push_back(Event::Member(change, row.to_member()));
        true
    }

    /// Refutes a suspect, dead or outdated alive message by announcing an incarnation higher than
    /// `reported`.
    fn refute(&mut self, name: &str, reported: u32) {
        if self.leave.is_none() {
            self.detector.degrade_local_health(1);
            self.announce_new_incarnation(name, reported);
        }
    }

    /// Raises a local member's incarnation above both its current value and `reported`, and
    /// broadcasts an alive message.
    pub(super) fn announce_new_incarnation(&mut self, name: &str, reported: u32) {
        let Some(row) = self.members.get_mut(name) else { return };
        if !is_plausible_incarnation(row.incarnation, reported) {
            return;
        }
        row.incarnation = row.incarnation.max(reported).saturating_add(1);
        self.broadcast_alive(name);
    }

    /// Broadcasts an alive message for a local member.
    pub(super) fn broadcast_alive(&mut self, name: &str) {
        let Some(row) = self.members.get(name) else { return };
        let message = encode_memberlist_message(&Message::Alive(row.to_wire_node()));
        self.broadcast_urgent(BroadcastSubject::Member(name.into()), message);
    }

    /// Adds and announces a member that this process represents: either this member or a mirrored
    /// one.
    pub(super) fn add_local_member(
        &mut self,
        name: Arc<str>,
        address: SocketAddr,
        meta: Arc<[u8]>,
        now: Instant,
    ) {
        let (is_ipv4_mapped, versions) = (false, PROTOCOL_VERSIONS);
        let incarnation = self.members.0.remove(&name).map_or(0, |row| row.incarnation);
        let node =
            Node { name: &name, address, is_ipv4_mapped, incarnation, meta: &meta, versions };
        let row = MemberRow {
            is_local: true,
            is_verified: true,
            ..MemberRow::new(node, NodeState::Alive, now)
        };
        self.members.0.insert(Arc::clone(&name), row);
        self.announce_new_incarnation(&name, 0);
    }
}
