//! Admission of unverified addresses, which were learned from a cleartext packet and have not acked
//! a ping yet.
//!
//! Any host can send a cleartext record, and the address in it may belong to a third party. This is
//! true even of the sender's own record, because the source address can be spoofed. Once a member
//! is in the table, the whole cluster sends it probes, gossip and layer packets. The node therefore
//! pings the address first, and merges the record that comes back in the ack (decision 10).

use crate::address::Address;
use crate::amplification::Payer;
use crate::member::NodeId;
use crate::members::RowId;
use crate::merge::NodeInfo;
use crate::node::hardening::plausibility::SourceTrust;
use crate::node::packets::outbox::OutgoingPacket;
use crate::node::packets::receive::PacketContext;
use crate::node::{Lifecycle, Node};
use crate::storage::{Counter, List, Storage};
use crate::wire::{Message, RecordRequest, Update};

/// The minimum number of probe intervals between two admissions of a new member without a ping.
const PROBE_INTERVALS_PER_UNVERIFIED_ADMISSION: u32 = 10;

/// The number of outbox slots that address verification pings must leave free, so that the received
/// packet can still be answered.
const RESERVED_OUTBOX_SLOTS: usize = 3;

/// The result of checking the address in an update, which decides whether the update may be merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) enum UpdateAdmission {
    Rejected,
    Accepted,
    /// The update is accepted, but the member may be fake, so its row is marked as unverified.
    AcceptedUnverified,
}

impl UpdateAdmission {
    pub(in crate::node) const fn accepted_if(is_accepted: bool) -> Self {
        if is_accepted { Self::Accepted } else { Self::Rejected }
    }
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Decides whether to admit a record whose address may be unverified, and pings the address if
    /// the record is rejected. Call this only for a record about a member other than the sender, or
    /// for the sender's own record if it came from the advertised address. `found` is the member's
    /// row index.
    pub(in crate::node) fn admit_unverified_update(
        &mut self,
        update: &Update<'_, A>,
        found: Option<RowId>,
        context: &PacketContext<'_, A>,
    ) -> UpdateAdmission {
        // A partial view adds a member only after hearing from it directly. It hears of few deaths,
        // so partial views would otherwise pass dead members on to each other forever. A sleeping
        // member cannot respond, but its record stops circulating when the sleep ends.
        let is_new_neighbor = found.is_none() && self.has_partial_view();
        let is_first_hand = update.id == context.packet.header.sender;
        if is_new_neighbor && !update.asleep.is_zero() && !self.may_be_forged_off_path(context) {
            return UpdateAdmission::AcceptedUnverified;
        }
        if (is_first_hand || !is_new_neighbor) && !self.may_be_forged_off_path(context) {
            return UpdateAdmission::Accepted;
        }
        let known = found.and_then(|row| self.table.row(row));
        let is_live = known.is_some_and(|row| row.is_live());
        // A dead member that has never acked may be fake. Its address is treated as new, because
        // otherwise every forged record would revive it.
        let is_established = is_live || known.is_some_and(|row| row.is_address_verified());
        let Some(info) = update.info else {
            // A suspicion at a later incarnation would also revive a dead member. Ignoring it is
            // safe, because a real member refutes it.
            let may_revive = update.state.status.is_live()
                && !is_established
                && known.is_some_and(|row| row.has_node_info());
            return UpdateAdmission::accepted_if(!may_revive);
        };
        let is_outdated = known.is_some_and(|row| !row.compute_merge(update).info_replaced);
        let keeps_address = known.is_some_and(|row| row.address() == Some(info.address));
        if is_outdated || (is_established && keeps_address) {
            return UpdateAdmission::Accepted;
        }
        // Never change a live member's address without verification, because at a wrong address the
        // member would appear dead.
        if !is_live
            && (!is_new_neighbor || !update.asleep.is_zero())
            && self.try_admit_without_ping(update.id, info.address, context)
        {
            return UpdateAdmission::AcceptedUnverified;
        }
        // The reply to this packet goes to its source address and may already use up the
        // anti-amplification budget. The source is therefore pinged only to verify the sender's own
        // record, and the reply is then charged to the ping budget.
        if !is_first_hand {
            if info.address != context.from {
                // Distance is symmetric, so a new neighbor probably wants to list this node too.
                let subject = is_new_neighbor.then(|| self.id());
                self.ping_unverified_address(update.id, &info, info.address, subject, context);
            }
        } else if context.budget.take_pings(1, context.max_reply_len).is_some() {
            self.ping_unverified_address(update.id, &info, context.from, None, context);
        }
        UpdateAdmission::Rejected
    }

    /// Returns whether an off-path attacker, who receives none of the cluster's packets, could have
    /// sent this packet.
    fn may_be_forged_off_path(&self, context: &PacketContext<'_, A>) -> bool {
        #[cfg(feature = "internals")]
        if self.contacts.new_member_limiter.trusts_unverified {
            return false;
        }
        // A response to this node's own request comes from a peer that has verified its address.
        // Pinging the addresses in its rows would lose members that are asleep or that this node
        // can reach only through relays.
        !context.is_encrypted() && !self.contacts.new_member_limiter.is_requested
    }

    /// Returns whether a new or dead member is admitted without a ping. Admitting the member may
    /// count against the rate limit on unverified members.
    fn try_admit_without_ping(
        &mut self,
        id: NodeId,
        address: A,
        context: &PacketContext<'_, A>,
    ) -> bool {
        if self.is_catching_up() {
            return true;
        }
        let is_sender_record = id == context.packet.header.sender;
        if !is_sender_record && self.source_trust(context) < SourceTrust::Member {
            return false;
        }
        // A seed with no other members must admit the sender immediately, or `handle_join` would
        // reject the join request.
        if is_sender_record && self.is_alone() {
            return true;
        }
        // A lost peer has returned at its old address. Admit it without a ping, or all members
        // would ping it at once after a partition. If the peer dies again without acking, it is
        // still unverified and does not return to the lost peer list.
        if self.contacts.lost_peers.had_address(id, address) {
            return true;
        }
        // Admit an occasional member, so that news of a single join is not delayed and spreads even
        // if the member has since crashed.
        let interval =
            self.config.probe_interval.saturating_mul(PROBE_INTERVALS_PER_UNVERIFIED_ADMISSION);
        self.contacts.new_member_limiter.try_admit_unverified(interval, self.now)
    }

    /// Returns whether a packet is the ack to the ping that this node sent to verify `address`.
    pub(in crate::node) fn is_address_verification_ack(
        &self,
        address: A,
        context: &PacketContext<'_, A>,
    ) -> bool {
        let Some(Message::Ack(ack)) = context.packet.message else { return false };
        !context.is_encrypted() && self.crypto.secret.is_valid_cookie(ack.seq, address, self.now)
    }

    /// Returns whether this node has just joined, woken up, reached a lost peer, or received many
    /// rows in a sync. Most gossip is then new to the node, and verifying it with pings would
    /// double the traffic while a cluster starts up.
    fn is_catching_up(&self) -> bool {
        // Without anti-entropy, or without other members, a node never counts as converged.
        self.config.anti_entropy && !self.is_alone() && !self.sync.sessions.is_converged
    }

    /// Pings an unverified address to request the member's record. The node keeps no state and does
    /// not retransmit the ping. If the ping is lost, the node still learns of a real member
    /// eventually: through repeated gossip, through the member introducing itself, or through
    /// anti-entropy.
    fn ping_unverified_address(
        &mut self,
        target: NodeId,
        info: &NodeInfo<'_, A>,
        to: A,
        subject: Option<NodeId>,
        context: &PacketContext<'_, A>,
    ) {
        let has_capacity = self.outbox.can_fit(RESERVED_OUTBOX_SLOTS.saturating_add(1));
        if !has_capacity || self.local.lifecycle != Lifecycle::Alive {
            return self.stats.unverified_updates_dropped.inc();
        }
        let len = self.ping_len_for_record(info);
        // With short IDs and addresses, a ping is more than four times as long as the record that
        // triggers it, so the budget can run out.
        let Some(allowance) = context.budget.take_pings(1, len) else {
            return self.stats.unverified_updates_dropped.inc();
        };
        self.stats.unverified_address_pings.inc();
        let seq = self.crypto.secret.address_cookie(info.address, self.now);
        let request = Message::RecordRequest(RecordRequest { seq, target, supersede: None });
        let outgoing = OutgoingPacket { subject, ..OutgoingPacket::new(to, request) };
        self.enqueue(outgoing.padded_to(len), Payer::Datagram(allowance));
    }
}
