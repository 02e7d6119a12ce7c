//! Address validation: pings the address that a node advertises before that address is added to the
//! table or gossiped (compare QUIC, RFC 9000, section 8.2).

use crate::address::{Address, as_decoded_by_peers};
use crate::contacts::address_validation::{
    AddressAdvertisement, MAX_PINGS, ValidationAction, ValidationResult,
};
use crate::member::{Incarnation, NodeId, Status};
use crate::members::{Row, RowId};
use crate::merge::NodeInfo;
use crate::node::Node;
use crate::node::hardening::unverified_addresses::UpdateAdmission;
use crate::node::packets::outbox::{OutgoingPacket, PacketContentKind};
use crate::node::packets::receive::PacketContext;
use crate::storage::{Counter, List, Storage};
use crate::wire::{
    Ack, Join, JoinReject, KnownTargetState, Message, ObservedAddress, Ping, RejectReason, Update,
};

/// How long a validation ping must be, in bytes, for its ack to have space for a member's record
/// without metadata. An ack to an unverified address is never longer than its ping.
const VALIDATION_PING_BASE_LEN: u16 = 100;

/// Returns how long a validation ping must be for its ack to have space for the member's record,
/// capped at `max_len`.
fn validation_ping_len<A>(info: &NodeInfo<'_, A>, max_len: u16) -> u16 {
    let metadata_len = u16::try_from(info.metadata.len()).unwrap_or(u16::MAX);
    VALIDATION_PING_BASE_LEN.saturating_add(metadata_len).min(max_len)
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Decides whether an update may set its member's address. If it may not, this node pings the
    /// address to validate it, and the member sends its record again in the ack.
    ///
    /// - A record about a member other than the sender is accepted if it cannot have been forged.
    ///   The first node to receive that record has already validated the address. For records that
    ///   may be forged, see [`admit_unverified_update`](Self::admit_unverified_update). Before a
    ///   record replaces a live member with a different process at another address, the live member
    ///   is pinged. As a result, if two nodes share an ID, the one that is already in the member
    ///   table stays there.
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
        let known = known.and_then(|row| Some((row.status(), row.node_info()?)));
        let holder = known.map(|(_, known)| known.address).filter(|&at| at != info.address);
        let same_generation = known.filter(|(_, known)| known.generation == info.generation);
        let is_old = same_generation
            .is_some_and(|(_, known)| info.incarnation.serial_cmp(known.incarnation).is_lt());
        let is_unchanged = same_generation.is_some_and(|(status, known)| {
            status == Status::Alive && known.address == info.address
        });
        if is_unchanged {
            self.contacts.validations.confirm_reachable(update.id, info.address);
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
            if is_first_hand {
                self.contacts.validations.set_source(update.id, context.from);
            }
            return UpdateAdmission::accepted_if(result == ValidationResult::Valid);
        }
        let validation_ping_len = validation_ping_len(&info, context.max_len);
        if !self
            .contacts
            .new_member_limiter
            .try_reserve_verification_bytes(validation_ping_len.saturating_mul(MAX_PINGS.into()))
        {
            self.stats.validations_full.inc();
            return UpdateAdmission::Rejected;
        }
        let has_begun = self.start_validation(update.id, &info, holder, context);
        if has_begun || is_first_hand {
            return UpdateAdmission::Rejected;
        }
        // There is no free validation slot for pinging the live member, so treat the record like
        // any other third-party record. Rejecting the record would let an attacker block address
        // changes by occupying all slots.
        self.admit_unverified_update(update, found, context)
    }

    /// Returns whether a record would replace a `live` member with a different process at another
    /// address. Returns `false` if that member is currently failing a probe.
    fn would_replace_live_member(&self, live: Row<'_, A>, info: &NodeInfo<'_, A>) -> bool {
        let would_replace_live_member = live.node_info().is_some_and(|known| {
            known.generation != info.generation
                && known.address != info.address
                && info.cmp_precedence(&known).is_gt()
        });
        would_replace_live_member && !self.detector.prober.is_probing_indirectly(live.id)
    }

    /// Returns the address that a node advertises, whether or not it has been validated. Returns
    /// `None` if the node is unknown.
    pub fn advertised_address(&self, id: NodeId) -> Option<A> {
        let advertised = self.contacts.validations.pending_address(id);
        advertised.or_else(|| self.table.find_record(id).and_then(|row| row.address()))
    }

    /// Starts validating the address that a packet advertises for the node `id`. Returns `false` if
    /// no validation slot is free.
    fn start_validation(
        &mut self,
        id: NodeId,
        info: &NodeInfo<'_, A>,
        holder: Option<A>,
        context: &PacketContext<'_, A>,
    ) -> bool {
        let is_first_hand = id == context.packet.header.sender;
        let join = match context.packet.message {
            Some(Message::Join(join)) if is_first_hand => Some(join.seq),
            _ => None,
        };
        let (observed, len) = if is_first_hand {
            (context.from, context.max_len)
        } else {
            (info.address, validation_ping_len(info, context.max_len))
        };
        // The packet's source may still get a reply, so it has no budget yet. Any other address can
        // use the bytes reserved for its pings, which are not sent if the ID is in use.
        let reply_budget = if observed == context.from { 0 } else { len };
        let advertisement = AddressAdvertisement {
            id,
            incarnation: info.incarnation,
            generation: info.generation,
            advertised: info.address,
            observed,
            join,
            len,
            reply_budget,
            is_first_hand,
        };
        let seq = self.random_seq();
        let has_begun = self.contacts.validations.start(advertisement, holder, seq, self.now);
        match has_begun {
            true => self.run_validation_timers(),
            false => self.stats.validations_full.inc(),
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
        while self.outbox.can_fit(1)
            && let Some(step) = self.contacts.validations.poll_action(interval, max_rtt, self.now)
        {
            match step {
                ValidationAction::Ping { advertisement, target, seq } => {
                    self.send_validation_ping(&advertisement, target, seq);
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

    /// Pings the advertised address, or the address of the member that currently holds the ID.
    ///
    /// A member includes its record in an ack only as a refutation. To obtain the record, the ping
    /// deliberately claims that the target is suspect or has an outdated incarnation. A ping to the
    /// current holder of the ID reports the advertised incarnation. A ping to the advertising node
    /// reports the incarnation in the table, or an outdated incarnation if the table has none.
    fn send_validation_ping(
        &mut self,
        advertisement: &AddressAdvertisement<A>,
        target: A,
        seq: u32,
    ) {
        let AddressAdvertisement { id, incarnation, advertised, len, .. } = *advertisement;
        let known = self
            .table
            .find_record(id)
            .and_then(|row| row.record_version())
            .map(|it| it.incarnation);
        let known_state = match known.filter(|known| known.serial_cmp(incarnation).is_ge()) {
            _ if target != advertised => KnownTargetState { incarnation, status: Status::Suspect },
            Some(incarnation) => KnownTargetState { incarnation, status: Status::Suspect },
            None => {
                let incarnation = Incarnation::new(incarnation.number().wrapping_sub(1));
                KnownTargetState { incarnation, status: Status::Alive }
            }
        };
        let ping = Ping { seq, target: id, known_state: Some(known_state), digest: None };
        let outgoing = OutgoingPacket::new(target, Some(Message::Ping(ping)));
        // The advertised address may belong to a third party, so send no more bytes than were
        // received.
        let max_len = if target == advertised { len } else { u16::MAX };
        self.enqueue(OutgoingPacket { contents: PacketContentKind::NoGossip, max_len, ..outgoing });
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
            let context = PacketContext { max_len: advertisement.len, ..*context };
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
        self.contacts.validations.grant_failure_reply_budget(id, from, context.max_len);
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
        let Some((failure, max_len)) = self.contacts.validations.take_failure_reply(id, observed)
        else {
            return;
        };
        let is_id_in_use = failure == ValidationResult::IdInUse;
        let message = match seq {
            Some(seq) if is_id_in_use => {
                self.stats.join_rejects_sent.inc();
                Some(Message::JoinReject(JoinReject { seq, reason: RejectReason::IdInUse }))
            }
            Some(seq) => Some(Message::ObservedAddress(ObservedAddress { seq, address: observed })),
            None => None,
        };
        self.enqueue(OutgoingPacket {
            subject: is_id_in_use.then_some(id),
            contents: PacketContentKind::NoGossip,
            max_len,
            ..OutgoingPacket::new(observed, message)
        });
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
