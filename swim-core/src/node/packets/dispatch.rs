//! Dispatches each incoming message to its handler, and handles pings and acks.
//!
//! This file is meant to be read alongside the papers. "SWIM" is Das, Gupta, Motivala (DSN 2002),
//! and "Lifeguard" is Dadgar, Phillips, Currey (DSN 2018). R1 to R17 are this project's own rules;
//! see [`detector`](crate::detector).
//!
//! Two kinds of messages are handled before dispatch. A `JoinReject` is accepted before the cluster
//! label is checked (`receive.rs`). An `Ack` that validates an address or votes on an ID conflict
//! is processed before the updates in its packet are merged (`updates.rs`).

use crate::address::Address;
use crate::amplification::Payer;
use crate::contacts::address_validation::{ValidationResult, ValidationStatus};
use crate::detector::probe_state::{AckSource, MatchedProbeAck};
use crate::member::Status;
use crate::merge::MemberState;
use crate::node::hardening::plausibility::SourceTrust;
use crate::node::packets::outbox::{Body, OutgoingPacket};
use crate::node::packets::receive::PacketContext;
use crate::node::swim::updates::UpdateOutcome;
use crate::node::{Lifecycle, Node};
use crate::storage::{Counter, Storage};
use crate::wire::{
    Ack, DigestComparison, Introduction, Join, KnownTargetState, Message, Nack, NackReason, Ping,
    Update,
};

impl<A: Address, S: Storage> Node<A, S> {
    /// Dispatches the message in a packet, after the packet's updates have been applied.
    #[cfg_attr(target_pointer_width = "32", inline(never))]
    pub(in crate::node) fn dispatch_message(
        &mut self,
        context: &PacketContext<'_, A>,
        outcome: UpdateOutcome,
    ) {
        let UpdateOutcome { learned, is_superseded, .. } = outcome;
        let Some(message) = context.packet.message else {
            return self.handle_gossip_only_packet(context, outcome);
        };
        match message {
            // Two nodes with the same ID decide which of them keeps it.
            Message::ConflictPing(claim) => self.handle_conflict_ping(claim, context),
            Message::ConflictAck(claim) => self.handle_conflict_ack(claim, context),
            // A node that has lost its ID must not reply on behalf of the winner.
            _ if self.has_lost_id() => self.refer_to_conflict_winner(message, context),
            // SWIM 3.1: a direct probe.
            Message::Ping(_) | Message::MonitorPing(_) | Message::RecordRequest(_) => {
                self.handle_ping(&message, is_superseded, context);
            }
            Message::Ack(ack) => self.handle_ack(ack, context),
            // SWIM 3.1: an indirect probe (ping-req).
            Message::PingRequest(request) => self.handle_ping_request(request, context),
            // Lifeguard IV-A: the relay is alive, but got no ack from the target.
            Message::Nack(nack) => self.handle_nack(nack, context),
            // SWIM 3.2: a node joins through any member.
            Message::Join(join) => self.handle_join(join, context, is_superseded),
            Message::Welcome(welcome) => {
                // Partial views compare no digests, so a member that restarted unnoticed may have
                // no other way to learn that it must supersede its previous process.
                if is_superseded {
                    self.reply_with_record(context.packet.header.sender, context);
                }
                self.handle_welcome(welcome, context);
            }
            // An unsolicited rejection. `process_datagram` has already handled the expected ones.
            Message::JoinReject(_) => {}
            Message::ObservedAddress(observed) => self.handle_unreachable_report(observed),
            // Anti-entropy (push/pull in memberlist) that transfers whole pages of the table.
            Message::Pull(pull) => self.handle_pull(pull, context),
            Message::Page(page) => self.handle_pull_response(page, learned),
            // Anti-entropy that transfers only the differences.
            Message::Sync(sync) => self.handle_sync_request(sync, context, learned),
            Message::SyncReply(reply) => self.handle_sync_reply(reply, context, learned),
            // The sync peer wants to verify this node's address first, or is busy.
            Message::Cookie(cookie) => self.retry_sync_with_cookie(cookie),
            Message::Busy(busy) => self.handle_sync_peer_busy(busy, learned),
        }
    }

    /// Responds to a ping with an ack (SWIM 3.1), which also reports whether the two tables'
    /// digests match. `is_superseded` comes from the packet's [`UpdateOutcome`].
    #[cfg_attr(target_pointer_width = "32", inline(never))]
    fn handle_ping(
        &mut self,
        message: &Message<A>,
        is_superseded: bool,
        context: &PacketContext<'_, A>,
    ) {
        let Some(ping) = message.as_ping() else { return };
        if ping.target != self.id() {
            self.stats.pings_misdirected.inc();
            if let Message::Ping(_) = message {
                self.handle_misdirected_ping(ping, context);
            }
            return;
        }
        let digest_result =
            match ping.digest.and_then(|theirs| Some((theirs, self.digest(ping.seq)?))) {
                Some((theirs, local)) if theirs == local => DigestComparison::Equal,
                Some((_, digest)) => DigestComparison::Differs {
                    digest,
                    cookie: self.crypto.secret.address_cookie(context.from, self.now),
                },
                None => DigestComparison::NotCompared,
            };
        let ack = Ack { digest_result, ..Ack::new(ping.seq) };
        let trust = self.source_trust(context);
        let mut reply = if trust >= SourceTrust::Member
            && !is_superseded
            && self.are_mutual_records_current(&ping, context)
        {
            context.build_reply(Message::Ack(ack))
        } else {
            self.notify_sender_if_unreachable(&ping, context);
            self.build_correcting_ack(ack, ping.known_state, is_superseded, trust, context)
        };
        match message {
            Message::MonitorPing(_) => self.omit_gossip_for_monitor(&mut reply),
            Message::RecordRequest(request) => {
                self.supersede_competing_record(request.supersede);
                reply.subject = Some(self.id());
            }
            _ => {}
        }
        self.enqueue(reply, trust.charge_reply(context));
        match ping.digest {
            Some(_) if digest_result == DigestComparison::Equal => {
                self.handle_digest_match();
            }
            Some(digest) => {
                let is_member = trust >= SourceTrust::Member;
                self.compare_digest(digest, ping.seq, is_member.then(|| context.sync_peer(0)));
            }
            None => {}
        }
    }

    /// Handles a ping meant for a member that previously had this address, by sending a nack. The
    /// nack tells the sender that the target's process is gone from this address rather than merely
    /// paused (R14).
    fn handle_misdirected_ping(&mut self, ping: Ping, context: &PacketContext<'_, A>) {
        if ping.known_state.is_some_and(|known| known.status.is_live()) {
            let nack = Message::Nack(Nack { seq: ping.seq, reason: NackReason::WrongTarget });
            self.enqueue_reply(context.build_reply(nack), context);
        } else if self.may_be_from_other_cluster(context) {
            self.introduce_to_sender(context);
        }
    }

    /// Replies with this node's own record to a packet that was meant for another node. The sender
    /// is unknown to this node, but may still know this node.
    pub(in crate::node) fn introduce_to_sender(&mut self, context: &PacketContext<'_, A>) {
        let reply = OutgoingPacket::updates(context.from).with_record(self.id()).without_gossip();
        self.enqueue_reply(reply, context);
    }

    /// Returns whether the sender and this node have up-to-date records of each other, in which
    /// case the ack needs no record.
    fn are_mutual_records_current(&self, ping: &Ping, context: &PacketContext<'_, A>) -> bool {
        let local = KnownTargetState {
            incarnation: self.table.local_record().incarnation,
            status: Status::Alive,
        };
        self.local.lifecycle == Lifecycle::Alive
            && ping.known_state.is_none_or(|known| known == local)
            && self.sender_row(context).map(|sender| sender.incarnation)
                == Some(context.packet.header.incarnation)
    }

    /// Tells the sender of a ping which source address this node observes, if the sender was not
    /// admitted because its advertised address is unreachable.
    fn notify_sender_if_unreachable(&mut self, ping: &Ping, context: &PacketContext<'_, A>) {
        let (sender, from) = (context.packet.header.sender, context.from);
        if self.contacts.validations.status(sender, from)
            == ValidationStatus::Complete(ValidationResult::Unreachable)
            && self.sender_row(context).is_none_or(|row| !row.is_live())
        {
            self.send_validation_failure(sender, from, Some(ping.seq));
        }
    }

    /// Builds an ack, together with a record that corrects the requester's table if necessary. If
    /// the requester has outdated records of both this node and itself, the ack carries this node's
    /// record (the buddy system, Lifeguard IV-C). `known_state` is this node's state in the
    /// requester's table.
    pub(in crate::node) fn build_correcting_ack(
        &mut self,
        mut ack: Ack,
        known_state: Option<KnownTargetState>,
        is_superseded: bool,
        trust: SourceTrust,
        context: &PacketContext<'_, A>,
    ) -> OutgoingPacket<A> {
        let reported = known_state.map(|known| MemberState::new(known.incarnation, known.status));
        let wrong =
            reported.filter(|known| known.cmp_precedence(&self.table.local_row().state()).is_ne());
        if let Some(wrong) = wrong {
            self.handle_record_about_self(&Update::from_state(self.id(), wrong), context, true);
        }
        let is_alive = self.local.lifecycle == Lifecycle::Alive;
        let header = &context.packet.header;
        let known = self.sender_row(context).map(|row| row.state());
        let outdated_sender = context.sender_id_if_needs_correction(known, is_superseded);
        let subject = if wrong.is_some() || !is_alive { Some(self.id()) } else { outdated_sender };
        if subject.is_some() && trust < SourceTrust::Verified {
            // The ack is no longer than the ping, and the record matters more than the digest.
            ack.digest_result = DigestComparison::NotCompared;
            // A sender whose ID is known at another address must also introduce itself, or its
            // digest would never be compared.
            if outdated_sender.is_some() || self.is_sender_id_used_elsewhere(context) {
                ack.introduction = Introduction::DisputedSender;
            }
        }
        if known.is_none_or(|known| header.incarnation.distance_ahead_of(known.incarnation) > 0) {
            ack.introduction = Introduction::UnknownSender;
        }
        OutgoingPacket { subject, ..context.build_reply(Message::Ack(ack)) }
    }

    /// Returns whether the sender's ID belongs to a live member at a different address.
    fn is_sender_id_used_elsewhere(&self, context: &PacketContext<'_, A>) -> bool {
        let sender = self.sender_row(context).filter(|row| row.is_live());
        sender.and_then(|row| row.address()).is_some_and(|address| address != context.from)
    }

    /// Handles a packet without a message, which is either gossip or a node introducing itself. If
    /// this node has a record of the sender that the sender must refute, replies with a ping,
    /// because a ping is the shortest packet that can tell the sender its recorded state.
    fn handle_gossip_only_packet(
        &mut self,
        context: &PacketContext<'_, A>,
        outcome: UpdateOutcome,
    ) {
        let target = context.packet.header.sender;
        if context.is_encrypted() && context.packet.is_key_hint() {
            self.handle_key_hint(context);
        }
        if self.local.lifecycle != Lifecycle::Alive {
            return;
        }
        let known = self.table.find_row(target).map(|row| row.state());
        // A dead member's record has no generation, so it cannot reveal an ID conflict. The sender
        // only needs to refute the death.
        if outcome.is_superseded && known.is_some_and(|known| known.status.is_live()) {
            return self.reply_with_record(target, context);
        }
        let is_outdated = outcome.has_known_record
            && context.sender_id_if_needs_correction(known, false).is_some();
        if let Some(known) = known.filter(|_| is_outdated) {
            let seq = self.random_seq();
            let ping = Ping { seq, target, known_state: Some(known.into()), digest: None };
            self.enqueue_reply(context.build_reply(Message::Ping(ping)), context);
        } else {
            // The packet gets no reply now, so it can pay for the report of a failed validation.
            let allowance = context.budget.take_reply();
            self.contacts.validations.defer_reply(target, context.from, allowance);
        }
    }

    /// Matches an ack to its ping by sequence number and sender, and handles it accordingly.
    #[cfg_attr(target_pointer_width = "32", inline(never))]
    fn handle_ack(&mut self, ack: Ack, context: &PacketContext<'_, A>) {
        let (seq, sender) = (ack.seq, context.packet.header.sender);
        if let Some(acked) = self.detector.prober.handle_ack(seq, sender, self.now) {
            // SWIM 3.1: the target of a probe is alive.
            self.handle_probe_ack(acked, &ack, context);
            self.handle_digest_result(&ack, context);
        } else if let Some(relay) = self.detector.relays.handle_ack(seq, sender) {
            // SWIM 3.1: this node pinged the target on behalf of another member.
            self.forward_ack(&relay);
        } else if self.is_suspect_verification_ack(seq, sender) {
            // R8: the suspect acked one of the verification pings that are sent before it is
            // declared dead.
            self.restart_suspicion(sender);
        } else if !self.handle_sweep_ack(seq, sender) {
            return self.handle_non_probe_ack(ack, context);
        }
        self.record_contact(context);
    }

    /// Returns where to send the packets that an ack triggers: its sender's address in the table.
    /// The sequence number does not prove the ack's source address, which may be spoofed.
    pub(in crate::node) fn follow_up_address(&self, context: &PacketContext<'_, A>) -> Option<A> {
        self.table.address_of(context.packet.header.sender)
    }

    /// Handles an ack to a ping that was not sent for failure detection.
    fn handle_non_probe_ack(&mut self, ack: Ack, context: &PacketContext<'_, A>) {
        let sender = context.packet.header.sender;
        if self.handle_reconnect_ack(ack.seq, sender) {
            if self.local.lifecycle == Lifecycle::Leaving {
                return self.reply_with_record(self.id(), context);
            }
            self.record_contact(context);
            // After a partition, each side is missing the updates that the other side has seen.
            self.sync.sessions.record_rows_from_inbound_sync(
                usize::MAX,
                self.sync_backoff(),
                &mut self.rng,
                self.now,
            );
            return self.handle_digest_result(&ack, context);
        }
        // A ping to an unverified address uses a cookie as its sequence number. The record in the
        // ack has already been merged, and the cookie verifies that record's address.
        let verifies_address = self.verify_source_by_cookie(ack.seq, context);
        if verifies_address {
            return;
        }
        if !self.finish_join_if_validated(&ack, context)
            && !self.is_ack_for_monitor(sender, ack.seq)
        {
            self.stats.acks_unexpected.inc();
        }
    }

    fn handle_probe_ack(
        &mut self,
        acked: MatchedProbeAck,
        ack: &Ack,
        context: &PacketContext<'_, A>,
    ) {
        let target = acked.target.id;
        if let AckSource::Target(rtt) = acked.ack_source {
            self.detector.record_ack(target, rtt, &mut self.table);
            // R4: later probes pick a member that has acked recently as one of their relays.
            self.detector.witnesses.record_response(target);
            // Remember the source address of the ack for reconnecting. Unlike the addresses in the
            // table, it cannot be changed by forged records.
            self.contacts.reconnect.last_ack = Some((target, context.from));
            // An ack at the listed incarnation shows that the listed process uses this second
            // address. A process that was rejected there must not be held against it.
            if acked.target.incarnation == context.packet.header.incarnation
                && self.is_sender_id_used_elsewhere(context)
            {
                self.contacts.validations.forget_failure_from(target, context.from);
            }
            // The welcome that responds to a join request lists some of the target's members.
            let is_exchange = self.poll_exchange(ack, target, context.from);
            let join = Body::Message(Message::Join(Join { seq: ack.seq }));
            let body = if is_exchange { join } else { Body::Updates };
            let is_asked = ack.introduction != Introduction::NotNeeded;
            if (is_asked || is_exchange)
                && self.local.lifecycle == Lifecycle::Alive
                && let Some(to) = self.follow_up_address(context)
            {
                let outgoing = OutgoingPacket::gossip(to, target).with_record(self.id());
                self.enqueue(OutgoingPacket { body, ..outgoing }, Payer::Local);
            }
        }
        self.record_acked_probe(acked);
        if acked.late {
            self.stats.acks_late.inc();
        } else {
            self.stats.probes_acked.inc();
            // Lifeguard IV-A: a successful probe improves the local health.
            self.detector.health.improve();
        }
        self.count_acked_probe();
        // An ack forwarded by a relay may come from the previous process of a restarted member.
        if acked.ack_source != AckSource::Relay
            || self.unchanged_target_record(acked.target).is_some()
        {
            self.restart_suspicion(target);
        }
    }
}
