//! Address validation: pings the address that a node advertises before that address is added to the
//! table or gossiped (compare QUIC, RFC 9000, section 8.2).

use crate::address::{Address, as_decoded_by_peers};
use crate::amplification::{Allowance, AmplificationBudget, Payer};
use crate::contacts::address_validation::{
    AddressAdvertisement, MAX_PINGS, ValidationAction, ValidationResult,
};
use crate::member::{NodeId, Status};
use crate::members::{Row, RowId};
use crate::merge::NodeInfo;
use crate::node::Node;
use crate::node::hardening::unverified_addresses::UpdateAdmission;
use crate::node::packets::outbox::{Body, OutgoingPacket};
use crate::node::packets::receive::PacketContext;
use crate::storage::{Counter, List, Storage};
use crate::wire::{
    Ack, Join, JoinReject, Message, ObservedAddress, RecordRequest, RejectReason, Update,
};

impl<A: Address, S: Storage> Node<A, S> {
    /// Decides whether an update may set its member's address. If it may not, this node pings the
    /// address to validate it, and the member sends its record again in the ack.
    ///
    /// - A record about a member other than the sender is accepted if it cannot have been forged.
    ///   The first node to receive that record has already validated the address. For records that
    ///   may be forged, see [`admit_unverified_update`](Self::admit_unverified_update).
    /// - Before a record [replaces a responsive member](Self::would_replace_live_member) with a
    ///   different process at another address, that member is pinged: by a validation or, if no
    ///   slot is free, by an unconfirmed suspicion. As a result, if two nodes share an ID, the one
    ///   that is already in the member table stays there if it acks in time.
    /// - The sender's own record is accepted if it changes nothing. If the packet comes from the
    ///   advertised address and no live member has the ID at another address, the record is treated
    ///   like a record about another member.
    #[cfg_attr(target_pointer_width = "32", inline(never))]
    pub(in crate::node) fn check_update_address(
        &mut self,
        update: &Update<'_, A>,
        found: Option<RowId>,
        context: &PacketContext<'_, A>,
    ) -> UpdateAdmission {
        let Some(info) = update.info else {
            return self.admit_unverified_update(update, found, context);
        };
        let is_first_hand = update.id == context.packet.header.sender;
        let is_confirmed = is_first_hand && self.is_address_verification_ack(info.address, context);
        let known = found.and_then(|row| self.table.row(row)).filter(|row| row.is_live());
        if (!is_first_hand || is_confirmed)
            && !known.is_some_and(|known| self.would_replace_live_member(known, &info))
        {
            if is_confirmed {
                return UpdateAdmission::Accepted;
            }
            return self.admit_unverified_update(update, found, context);
        }
        let holder = known.and_then(|row| row.address()).filter(|&at| at != info.address);
        let version_of_same_process = known
            .and_then(|row| row.record_version())
            .filter(|it| it.generation == info.generation);
        let is_old = version_of_same_process
            .is_some_and(|it| info.incarnation.serial_cmp(it.incarnation).is_lt());
        let is_unchanged = version_of_same_process.is_some()
            && holder.is_none()
            && known.is_some_and(|row| row.status() == Status::Alive);
        // Another member has admitted this process, so an earlier rejection no longer applies.
        if is_unchanged && is_first_hand {
            self.contacts.validations.forget_failure_from(update.id, context.from);
        }
        if is_unchanged || is_old {
            return UpdateAdmission::Accepted;
        }
        let is_from_there = is_first_hand
            && (context.from == info.address
                || as_decoded_by_peers(context.from) == Some(info.address));
        if is_from_there && holder.is_none() {
            self.contacts.validations.forget(update.id, context.from);
            return self.admit_unverified_update(update, found, context);
        }
        let run = (update.id, info.generation);
        if let Some(result) = self.contacts.validations.cached_result(run, info.address, self.now) {
            let is_valid = result == ValidationResult::Valid;
            if is_first_hand && !is_valid {
                self.contacts.validations.set_source(update.id, context.from);
            }
            return UpdateAdmission::accepted_if(is_valid);
        }
        // A node that has lost its ID sends no validation pings, so any address would fail.
        if self.has_lost_id() {
            return UpdateAdmission::Rejected;
        }
        let len = self.ping_len_for_record(&info).min(context.max_reply_len);
        let Some(allowance) = context.budget.take_pings(MAX_PINGS, len) else {
            self.stats.validations_full.inc();
            return UpdateAdmission::Rejected;
        };
        let has_slot = self.start_validation(update.id, &info, holder, allowance, context);
        // A node repeats its own record until it is admitted, but gossip soon ends. A suspicion
        // needs no slot and pings the member once. Without an ack, the next copy is accepted.
        if !has_slot
            && !is_first_hand
            && let Some(row) = found
        {
            self.start_unconfirmed_suspicion(row);
        }
        UpdateAdmission::Rejected
    }

    /// Returns whether a record would replace a `live` member with a different process at another
    /// address. Returns `false` if that member is asleep or has already missed an ack, because it
    /// is reported as suspect or is failing a probe. A hidden suspicion does not count.
    fn would_replace_live_member(&self, live: Row<'_, A>, info: &NodeInfo<'_, A>) -> bool {
        let is_superseded = live.node_info().is_some_and(|known| {
            known.generation != info.generation
                && known.address != info.address
                && info.cmp_precedence(&known).is_gt()
        });
        is_superseded
            && live.appears_responsive()
            && !self.detector.prober.is_probing_indirectly(live.id)
    }

    /// Returns the address that a node advertises, whether or not it has been validated. Returns
    /// `None` if the node is unknown.
    pub fn advertised_address(&self, id: NodeId) -> Option<A> {
        let advertised = self.contacts.validations.pending_address(id);
        advertised.or_else(|| self.table.address_of(id))
    }

    /// Starts validating the address that a packet advertises for the node `id`. Returns `false` if
    /// no validation slot is free.
    fn start_validation(
        &mut self,
        id: NodeId,
        info: &NodeInfo<'_, A>,
        holder: Option<A>,
        ping_allowance: Allowance,
        context: &PacketContext<'_, A>,
    ) -> bool {
        let is_first_hand = id == context.packet.header.sender;
        let join = match context.packet.message {
            Some(Message::Join(join)) if is_first_hand => Some(join.seq),
            _ => None,
        };
        let observed = if is_first_hand { context.from } else { info.address };
        // The packet's source may still get a reply. Any other address can use the allowance of its
        // pings, which are not sent if the ID is in use.
        let reply_allowance =
            if observed == context.from { Allowance::NONE } else { ping_allowance };
        let advertisement = AddressAdvertisement {
            id,
            incarnation: info.incarnation,
            generation: info.generation,
            advertised: info.address,
            observed,
            join,
            ping_len: self.ping_len_for_record(info),
            ping_allowance,
            reply_allowance,
            is_first_hand,
        };
        let seq = self.random_seq();
        let has_begun = self.contacts.validations.start(advertisement, holder, seq, self.now);
        if has_begun {
            self.run_validation_timers();
        } else {
            self.stats.validations_full.inc();
        }
        has_begun
    }

    /// Sends the validation pings that are due, and fails the validations that got no ack.
    pub(in crate::node) fn run_validation_timers(&mut self) {
        if self.contacts.validations.deadline() > self.now {
            return;
        }
        let interval = self.detector.ack_timeout_for_rtt(None, &self.config).timeout.div_by(2);
        let max_rtt = self.detector.any_member_ack_timeout(&self.config);
        while self.outbox.can_fit(1) {
            let action = self.contacts.validations.poll_action(
                interval,
                |id| self.detector.ack_timeout_for_id(id, &self.table, &self.config).path_rtt,
                max_rtt,
                self.now,
            );
            let Some(action) = action else { return };
            match action {
                ValidationAction::Ping { advertisement, target, seq, payer } => {
                    self.send_validation_ping(&advertisement, target, seq, payer);
                }
                ValidationAction::Failed(AddressAdvertisement {
                    id,
                    advertised,
                    join,
                    observed,
                    generation,
                    ..
                }) => {
                    // If a lost peer had this address, a NAT may still route the pings to its old
                    // process. Further pings would keep that mapping alive, so the failure is
                    // cached until the quiet period ends. See `docs/decisions/040-stale-flows.md`.
                    // If the packet came from that address, or from the process that was lost, the
                    // pings were just lost too.
                    let is_same_process = self.table.is_at_address(id, advertised)
                        && self.table.find_record(id).is_some_and(|it| it.generation == generation);
                    if advertised != observed
                        && !is_same_process
                        && let Some(end) =
                            self.contacts.lost_peers.start_quiet_period(advertised, self.now)
                    {
                        self.contacts.validations.extend_cached_result(id, end);
                    }
                    if join.is_some() {
                        self.send_validation_failure(id, observed, join);
                    }
                }
            }
        }
    }

    /// Requests the record of the node at the advertised address, or of the member that currently
    /// holds the ID.
    fn send_validation_ping(
        &mut self,
        advertisement: &AddressAdvertisement<A>,
        to: A,
        seq: u32,
        payer: Payer,
    ) {
        let AddressAdvertisement { id, incarnation, advertised, ping_len, .. } = *advertisement;
        // Whichever of the two nodes acks must supersede the record of the other.
        let supersede = if to == advertised {
            let known = self.table.find_record(id).and_then(|row| row.record_version());
            known.map(|it| it.incarnation).filter(|known| known.serial_cmp(incarnation).is_ge())
        } else {
            Some(incarnation)
        };
        let request = Message::RecordRequest(RecordRequest { seq, target: id, supersede });
        self.enqueue(OutgoingPacket::new(to, request).padded_to(ping_len), payer);
    }

    /// Handles the ack to a validation ping. This runs before the record in the same packet is
    /// merged.
    pub(in crate::node) fn handle_validation_ack(
        &mut self,
        ack: Ack,
        context: &PacketContext<'_, A>,
    ) {
        let sender = context.packet.header.sender;
        let sender_record = context.find_update(sender);
        let address = sender_record.and_then(|update| update.info).map(|info| info.address);
        let outcome = self.contacts.validations.handle_ack(ack.seq, sender, address, self.now);
        if let Some((advertisement, Some(ValidationResult::IdInUse))) = outcome {
            let AddressAdvertisement { id, observed, join, .. } = advertisement;
            self.send_validation_failure(id, observed, join);
        }
    }

    /// Returns whether this ack has validated an address. If a join request was waiting for that
    /// validation, responds to the request now.
    pub(in crate::node) fn finish_join_if_validated(
        &mut self,
        ack: &Ack,
        context: &PacketContext<'_, A>,
    ) -> bool {
        let Some(advertisement) = self.contacts.validations.take_validated_advertisement(ack.seq)
        else {
            return false;
        };
        if let Some(seq) = advertisement.join {
            // The source address of the ack may be spoofed, unlike the address that was pinged.
            let from = advertisement.advertised;
            let max_reply_len = advertisement.reply_allowance.max_len();
            let budget = AmplificationBudget::for_deferred_reply(advertisement.reply_allowance);
            let context = PacketContext { from, max_reply_len, budget, ..*context };
            self.handle_join(Join { seq }, &context, false);
        }
        true
    }

    /// Returns whether a joining node may be sent a welcome. If validation has failed, replies with
    /// the reason.
    pub(in crate::node) fn check_join_admission(
        &mut self,
        join: Join,
        context: &PacketContext<'_, A>,
    ) -> bool {
        let (id, from) = (context.packet.header.sender, context.from);
        if !self.contacts.validations.is_pending_or_failed(id, from) {
            return true;
        }
        self.contacts.validations.defer_reply(id, from, context.budget.take_reply());
        self.send_validation_failure(id, from, Some(join.seq));
        false
    }

    /// If the address advertised by the node `id` failed validation, sends the reason to that
    /// node's source address, `observed`. `seq` is the sequence number of the join or ping that the
    /// report responds to.
    ///
    /// A node whose ID is in use gets the record of the member that holds the ID. A node whose
    /// advertised address is unreachable learns which source address this node observes.
    pub(in crate::node) fn send_validation_failure(
        &mut self,
        id: NodeId,
        observed: A,
        seq: Option<u32>,
    ) {
        let Some((failure, allowance)) = self.contacts.validations.take_failure_reply(id, observed)
        else {
            return;
        };
        let is_id_in_use = failure == ValidationResult::IdInUse;
        let body = match seq {
            Some(seq) if is_id_in_use => {
                self.stats.join_rejects_sent.inc();
                Body::Message(Message::JoinReject(JoinReject {
                    seq,
                    reason: RejectReason::IdInUse,
                }))
            }
            Some(seq) => {
                Body::Message(Message::ObservedAddress(ObservedAddress { seq, address: observed }))
            }
            None => Body::Updates,
        };
        let subject = is_id_in_use.then_some(id);
        let report = OutgoingPacket { body, subject, ..OutgoingPacket::updates(observed) };
        self.enqueue(report.without_gossip(), Payer::Datagram(allowance));
    }

    /// Handles a peer's report that it cannot reach the address that this node advertises.
    pub(in crate::node) fn handle_unreachable_report(&mut self, observed: ObservedAddress<A>) {
        let ObservedAddress { seq, address } = observed;
        // A temporary source port is not an address that this node could advertise.
        let is_reply =
            self.contacts.seeds.pending_request(seq).is_some_and(|it| !it.uses_new_port())
                || self.detector.prober.find_by_seq(seq).is_some();
        if is_reply && address != self.address() {
            self.contacts.validations.record_local_unreachable(self.address(), address);
        }
    }
}
