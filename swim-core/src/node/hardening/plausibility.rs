//! Plausibility checks that decide which updates to ignore and how far to trust a source address.

use crate::address::Address;
use crate::address_predicate::AddressPredicate;
use crate::amplification::Payer;
use crate::config::MAX_INCARNATION_SKEW;
use crate::detector::refutation_limits::MAX_JUMP;
use crate::member::{NodeId, Status};
use crate::members::{Row, RowId};
use crate::merge::NodeInfo;
use crate::node::packets::receive::PacketContext;
use crate::node::{Lifecycle, Node};
use crate::storage::{Counter, Storage};
use crate::wire::{KnownTargetState, Message, Update};

/// How confident this node is that a reply to a packet reaches the real sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::node) enum SourceTrust {
    /// The source address may be spoofed, so a reply may hit a third party.
    Unknown,
    /// A cleartext datagram that carries a member's ID and comes from that member's address, with
    /// no update about the member in flight. An attacker can forge both the ID and the address.
    Member,
    /// Like `Member`, but the datagram is encrypted.
    Verified,
}

impl SourceTrust {
    /// Returns who pays for the reply to a packet. A reply may be longer than the packet only if
    /// the source address is verified.
    pub(in crate::node) fn charge_reply<A>(self, context: &PacketContext<'_, A>) -> Payer {
        match self {
            Self::Verified => Payer::Local,
            Self::Unknown | Self::Member => Payer::Datagram(context.budget.take_reply()),
        }
    }
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Restricts member addresses to those that `predicate` accepts. By default, all addresses are
    /// allowed.
    ///
    /// Packets from disallowed addresses are rejected, and nothing is sent to them. Records,
    /// requests, seeds and ID conflicts that refer to such an address are ignored. Call this before
    /// the first input, because members that are already known stay in the table until they die.
    pub fn set_address_filter(&mut self, predicate: AddressPredicate<A>) {
        self.contacts.allowed = predicate;
    }

    /// Returns how far the source address of a packet can be trusted.
    pub(in crate::node) fn source_trust(&self, context: &PacketContext<'_, A>) -> SourceTrust {
        let is_stable = |sender: &Row<'_, A>| {
            sender.is_alive_and_idle()
                || self
                    .table
                    .find_row_index(sender.id)
                    .is_some_and(|row| self.table.is_member_quiescent(row))
        };
        match self.sender_row(context) {
            Some(sender) if sender.address() == Some(context.from) && is_stable(&sender) => {
                if context.is_encrypted() {
                    SourceTrust::Verified
                } else {
                    SourceTrust::Member
                }
            }
            _ => SourceTrust::Unknown,
        }
    }

    /// Returns whether an update about another member is plausible enough to merge, and counts it
    /// in the statistics if not. `found` is the member's row index.
    pub(in crate::node) fn check_plausibility(
        &mut self,
        update: &Update<'_, A>,
        found: Option<RowId>,
        context: &PacketContext<'_, A>,
    ) -> bool {
        if self.skip_if_address_unreachable(update) {
            return false;
        }
        if update.info.is_some_and(|info| !self.contacts.allowed.allows(&info.address)) {
            self.stats.ignored_forbidden.inc();
            return false;
        }
        let status = update.state.status;
        let is_sender_record = update.id == context.packet.header.sender
            && matches!(status, Status::Alive | Status::Left);
        let known = found.and_then(|row| self.table.row(row));
        let (is_new, info) = (known.is_none(), known.and_then(|row| row.node_info()));
        if let Some(info) = info.filter(|_| !is_sender_record)
            && self.exceeds_incarnation_skew(&info, update)
        {
            self.stats.rejected_skew.inc();
            if context.carries_table_rows() {
                self.ping_member_at_both_addresses(update, context);
            }
            return false;
        }
        if is_new && !self.has_row_for(update) {
            return false;
        }
        if is_new && status.is_live() && !is_sender_record && self.is_dead_without_tombstone(update)
        {
            self.ping_resurrected_member(update, context);
            return false;
        }
        !is_new || status == Status::Suspect || self.try_admit_new_member(status.is_live(), context)
    }

    /// Returns whether the member is known to have died at this incarnation, although its tombstone
    /// is gone. A node that was stalled when the member died may still report it as alive.
    fn is_dead_without_tombstone(&self, update: &Update<'_, A>) -> bool {
        let died_at = self.contacts.lost_peers.incarnation_at_death(update.id);
        died_at.is_some_and(|died_at| update.state.incarnation.distance_ahead_of(died_at) == 0)
    }

    /// Pings a member that this node believes dead but another node reports as alive. If the member
    /// is alive, its ack refutes the death.
    fn ping_resurrected_member(&mut self, update: &Update<'_, A>, context: &PacketContext<'_, A>) {
        let Some(info) = update.info else { return };
        let known_state =
            KnownTargetState { incarnation: update.state.incarnation, status: Status::Dead };
        self.ping_to_settle_dispute(update.id, info.address, known_state, context);
    }

    /// Pings a member whose incarnation in a peer's table is implausible, both at the locally known
    /// address and at the address that the peer lists.
    ///
    /// One of the two records is wrong, and only the member itself can supersede it. The member may
    /// be at either address, so the ping to each address reports the state from the other table.
    fn ping_member_at_both_addresses(
        &mut self,
        listed: &Update<'_, A>,
        context: &PacketContext<'_, A>,
    ) {
        let Some(row) = self.table.find_row(listed.id) else { return };
        let listed_address = listed.info.map(|info| info.address);
        let pings = [(row.address(), listed.state), (listed_address, row.state())];
        for (address, state) in pings {
            if let Some(address) = address {
                self.ping_to_settle_dispute(listed.id, address, state.into(), context);
            }
        }
    }

    /// Tells a member of a `state` that a received packet contradicts, so that it supersedes both.
    fn ping_to_settle_dispute(
        &mut self,
        target: NodeId,
        address: A,
        state: KnownTargetState,
        context: &PacketContext<'_, A>,
    ) {
        let Some(allowance) = context.budget.take_pings(1, context.max_reply_len) else { return };
        let is_verified = self.source_trust(context) == SourceTrust::Verified;
        let payer = if is_verified { Payer::Local } else { Payer::Datagram(allowance) };
        if self.local.lifecycle == Lifecycle::Alive
            && self.detector.refutation.replies.try_acquire(self.now)
        {
            self.send_reconnect_ping((target, address), Some(state), payer);
        }
    }

    /// Returns whether a packet may come from another cluster. A packet may be foreign if its
    /// sender is unknown, it mentions no known member, and it does not name this node as its
    /// receiver. Another cluster may have reused a dead member's address, and contact with that
    /// address must not merge the two clusters.
    ///
    /// Two groups with no member in common merge only if one group is a standalone node, which has
    /// no other way to find its cluster. A node with a partial view skips this check, because it
    /// does not know most members. A seed that this node is trying to join is never foreign: if it
    /// has lost its ID, it responds with the record of the winner instead of a welcome.
    pub(in crate::node) fn may_be_from_other_cluster(
        &self,
        context: &PacketContext<'_, A>,
    ) -> bool {
        let packet = context.packet;
        let knows =
            |id| self.table.find_record(id).is_some() || self.contacts.lost_peers.contains(id);
        if packet.bound_to.is_some()
            || knows(packet.header.sender)
            || self.has_partial_view()
            || self.is_standalone()
            || packet.is_sender_standalone
            || self.contacts.seeds.has_pending_request_to(context.from)
        {
            return false;
        }
        let may_be_foreign = match packet.message {
            // See `introduce_to_sender`.
            None => context.find_update(packet.header.sender).is_some(),
            // The sender has another ID, so the ping was meant for another node.
            Some(Message::ConflictPing(_)) => true,
            Some(message) => message.as_ping().is_some_and(|ping| !knows(ping.target)),
        };
        may_be_foreign && !packet.updates().any(|update| knows(update.id))
    }

    /// Returns whether this node is alone and has no seeds.
    pub(in crate::node) fn is_standalone(&self) -> bool {
        self.is_alone() && !self.contacts.seeds.has_or_expects_seeds()
    }

    /// Returns whether a packet may add another unknown member to the table. Only packets from
    /// unknown sources are rate-limited.
    fn try_admit_new_member(&mut self, is_live: bool, context: &PacketContext<'_, A>) -> bool {
        if self.contacts.new_member_limiter.is_foreign {
            self.stats.ignored_foreign.inc();
            return false;
        }
        let is_admitted = self.contacts.new_member_limiter.is_requested
            || context.is_encrypted()
            || self.source_trust(context) >= SourceTrust::Member
            || self.contacts.new_member_limiter.try_admit(is_live, self.now);
        if !is_admitted {
            self.stats.ignored_new_members.inc();
        }
        is_admitted
    }

    /// Returns whether a received incarnation is implausibly far ahead of the incarnation in the
    /// member's own record. Only the member itself raises its incarnation, so a series of suspect
    /// or dead reports must not be able to push the incarnation ever higher. The limit is higher
    /// for an alive update, because it may refute an update that this node missed.
    fn exceeds_incarnation_skew(&self, info: &NodeInfo<'_, A>, update: &Update<'_, A>) -> bool {
        let max_raised = match update.state.status {
            Status::Alive => MAX_JUMP,
            _ => MAX_INCARNATION_SKEW,
        };
        let received = update.state.incarnation;
        received.distance_ahead_of(info.incarnation) > max_raised
            || received.is_half_range_apart(info.incarnation)
    }
}
