//! Refutation of records that report this node as suspect or dead, or that describe it incorrectly
//! (SWIM section 4.2).

use crate::address::Address;
use crate::amplification::Payer;
use crate::config::MAX_INCARNATION_SKEW;
use crate::member::{Incarnation, Status};
use crate::merge::{Accusers, MemberState, StateMergeAction};
use crate::node::Node;
use crate::node::decision::Decision;
use crate::node::packets::outbox::OutgoingPacket;
use crate::node::packets::receive::PacketContext;
use crate::storage::{Counter, Storage};
use crate::wire::Update;

impl<A: Address, S: Storage> Node<A, S> {
    /// Handles a record about this node that was received from another node, and returns whether
    /// this node refuted it. `is_from_table` is set if the record comes from the sender's table
    /// rather than from forwarded gossip.
    ///
    /// The node raises its incarnation to refute every record about itself that it did not write.
    /// In this way, a restarted node supersedes its previous process, and a node that has left
    /// confirms its departure.
    pub(in crate::node) fn handle_record_about_self(
        &mut self,
        update: &Update<'_, A>,
        context: &PacketContext<'_, A>,
        is_from_table: bool,
    ) -> bool {
        let sender = context.packet.header.sender;
        // The record describes the conflicting node, not this one.
        if self.is_from_conflicting_node(context) {
            return false;
        }
        let received = update.state.incarnation;
        let local = self.table.local_row();
        let foreign =
            update.info.filter(|info| info.cmp_content(&local.node_info_unchecked()).is_ne());
        let is_wrong = local.compute_merge(update).state != StateMergeAction::Keep
            || foreign.is_some_and(|info| info.incarnation.serial_cmp(local.incarnation).is_ge())
            || (is_from_table && received.is_half_range_apart(local.incarnation));
        if self.has_lost_id() {
            return false;
        }
        let needs_other_grace_period = self.record_accusation_against_self(&update.state);
        // If a member recognizes another node under this ID, the member keeps that node's record
        // however old the record is.
        let other = foreign.filter(|info| self.may_describe_conflicting_node(info));
        if let Some(info) = other.filter(|_| is_wrong || is_from_table) {
            self.check_reported_duplicate((info.generation, info.address), context);
        }
        if !is_wrong && needs_other_grace_period {
            self.raise_incarnation(self.incarnation());
        }
        if !is_wrong || !self.try_start_refutation(received, is_from_table) {
            return false;
        }
        self.record_refutation(update.state.status);
        self.raise_incarnation(received);
        self.send_refutation_to_accusers(&update.state.accusers);
        // While other members could not reach this node, it also missed their gossip.
        self.sync.sessions.schedule_session(self.now);
        self.log_decision(|node| Decision::Refuted {
            claimed: update.state.status,
            incarnation: node.incarnation(),
            accusers: node.accuser_ids(&update.state.accusers),
            by: sender,
        });
        true
    }

    /// Raises this node's incarnation above that of a competing record, so that the requester of
    /// this node's record replaces the other one.
    pub(in crate::node) fn supersede_competing_record(&mut self, competing: Option<Incarnation>) {
        let Some(competing) = competing else { return };
        let local = self.table.local_row().state();
        let is_needed = MemberState::new(competing, Status::Alive).cmp_precedence(&local).is_ge()
            || competing.is_half_range_apart(local.incarnation);
        if is_needed && self.try_start_refutation(competing, true) {
            self.raise_incarnation(competing);
        }
    }

    /// Returns whether this node may supersede the incarnation `received` now, and counts the
    /// refutation if so.
    fn try_start_refutation(&mut self, received: Incarnation, is_from_table: bool) -> bool {
        if self.is_incarnation_too_far_ahead(received, is_from_table) {
            return false;
        }
        if !self.detector.refutation.rate_limiter.try_acquire(self.now) {
            self.stats.refutations_deferred.inc();
            return false;
        }
        self.stats.refutations.inc();
        true
    }

    /// Returns whether a received incarnation of this node is too far ahead to refute in one step.
    ///
    /// Such an incarnation is ignored if it comes from gossip. If it comes from the sender's table,
    /// this node must supersede it, or the sender would ignore this node forever. The node then
    /// catches up in several jumps, each small enough for all members to accept.
    fn is_incarnation_too_far_ahead(&mut self, received: Incarnation, is_from_table: bool) -> bool {
        let local = self.incarnation();
        let is_far = received.distance_ahead_of(local) > MAX_INCARNATION_SKEW;
        if is_from_table && (is_far || received.is_half_range_apart(local)) {
            self.detector.refutation.set_incarnation_to_overtake(received);
            return true;
        }
        if is_far {
            self.stats.rejected_skew.inc();
        }
        is_far
    }

    /// If a peer has reported an incarnation for this node that is too high to overtake at once,
    /// raises the local incarnation by the next bounded step. See
    /// [`is_incarnation_too_far_ahead`](Self::is_incarnation_too_far_ahead).
    pub(in crate::node) fn jump_incarnation_if_due(&mut self) {
        if let Some(received) = self.detector.refutation.next_incarnation_jump(self.incarnation()) {
            self.stats.incarnation_jumps.inc();
            self.raise_incarnation(received);
        }
    }

    /// Sends the refutation directly to the accusers, because their suspicions time out first (R7).
    fn send_refutation_to_accusers(&mut self, accusers: &Accusers) {
        for &accuser in accusers.as_slice() {
            let accuser = self.table.member_by_accuser(accuser);
            let accuser = accuser.and_then(|row| Some((row.address()?, row.id)));
            let Some((to, id)) = accuser.filter(|&(to, _)| to != self.address()) else { continue };
            if !self.detector.refutation.replies.try_acquire(self.now) {
                self.stats.direct_refutations_skipped.inc();
                continue;
            }
            // Omit gossip, because the sender chose the accuser list and therefore the destination.
            let outgoing = OutgoingPacket::gossip(to, id).with_record(self.id()).without_gossip();
            self.enqueue(outgoing, Payer::Local);
        }
    }
}
