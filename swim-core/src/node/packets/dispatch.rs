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
use crate::contacts::address_validation::{ValidationResult, ValidationStatus};
use crate::detector::probe_state::{AckSource, MatchedProbeAck};
use crate::member::Status;
use crate::merge::MemberState;
use crate::node::hardening::plausibility::SourceTrust;
use crate::node::packets::outbox::{OutgoingPacket, PacketContentKind};
use crate::node::packets::receive::PacketContext;
use crate::node::swim::updates::UpdateOutcome;
use crate::node::{Lifecycle, Node};
use crate::storage::{Counter, Storage};
use crate::wire::{Ack, DigestComparison, Join, KnownTargetState, Message, Nack, Ping, Update};

impl<A: Address, S: Storage> Node<A, S> {
    /// Dispatches the message in a packet, after the packet's updates have been applied.
    #[cfg_attr(target_pointer_width = "32", inline(never))]
    pub(in crate::node) fn dispatch_message(
        &mut self,
        context: &PacketContext<'_, A>,
        outcome: UpdateOutcome,
    ) {
        let UpdateOutcome { learned, is_superseded, .. } = outcome;
        let is_conflicting = self.is_from_conflicting_node(context);
        // Do not reply, because the ping sent to the conflicting node has already used up the bytes
        // that this packet may trigger.
        if outcome.has_id_conflict
            && !is_conflicting
            && self.source_trust(context) < SourceTrust::Verified
        {
            return;
        }
        let Some(message) = context.packet.message else {
            return self.handle_gossip_only_packet(context, outcome);
        };
        if self.has_lost_id() {
            // This node has lost its ID, and must not reply on behalf of the winner.
            return self.reply_after_id_loss(message, context);
        }
        match message {
            // SWIM 3.1: a direct probe.
            Message::Ping(ping) => {
                if is_conflicting {
                    self.handle_conflict_ping(context);
                }
                self.handle_ping(ping, is_superseded, context);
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
    pub(in crate::node) fn handle_ping(
        &mut self,
        ping: Ping,
        is_superseded: bool,
        context: &PacketContext<'_, A>,
    ) {
        if ping.target != self.id() {
            self.stats.pings_misdirected.inc();
            return self.handle_misdirected_ping(ping, context);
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
        let ack = Ack { seq: ping.seq, unknown_node: false, digest_result };
        let trust = self.source_trust(context);
        if trust >= SourceTrust::Member
            && !is_superseded
            && self.are_mutual_records_current(&ping, context)
        {
            let max_len = trust.max_reply_len(context);
            let mut reply =
                OutgoingPacket { max_len, ..context.build_reply(Some(Message::Ack(ack))) };
            self.omit_gossip_for_monitor(&ping, &mut reply);
            self.enqueue(reply);
        } else {
            self.notify_sender_if_unreachable(&ping, context);
            self.send_ack(ack, ping.known_state, is_superseded, trust, context);
        }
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
            let nack = Message::Nack(Nack { seq: ping.seq, port_unreachable: true });
            self.enqueue(context.build_reply(Some(nack)));
        } else if self.may_be_from_other_cluster(context) {
            self.introduce_to_sender(context);
        }
    }

    /// Replies with this node's own record to a packet that was meant for another node. The sender
    /// is unknown to this node, but may still know this node.
    pub(in crate::node) fn introduce_to_sender(&mut self, context: &PacketContext<'_, A>) {
        let (subject, contents) = (Some(self.id()), PacketContentKind::NoGossip);
        self.enqueue(OutgoingPacket { subject, contents, ..context.build_reply(None) });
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

    /// Sends an ack, together with a record that corrects the requester's table if necessary. If
    /// the requester has outdated records of both this node and itself, the ack carries this node's
    /// record (the buddy system, Lifeguard IV-C). `known_state` is this node's state in the
    /// requester's table.
    pub(in crate::node) fn send_ack(
        &mut self,
        mut ack: Ack,
        known_state: Option<KnownTargetState>,
        is_superseded: bool,
        trust: SourceTrust,
        context: &PacketContext<'_, A>,
    ) {
        let reported = known_state.map(|known| MemberState::new(known.incarnation, known.status));
        let wrong =
            reported.filter(|known| known.cmp_precedence(&self.table.local_row().state()).is_ne());
        if let Some(wrong) = wrong {
            self.handle_record_about_self(&Update::from_state(self.id(), wrong), context, true);
        }
        let is_alive = self.local.lifecycle == Lifecycle::Alive;
        let header = &context.packet.header;
        let is_conflicting = self.is_from_conflicting_node(context);
        let known = self.sender_row(context).map(|row| row.state());
        // To a conflicting node, this flag means that this node has given up the ID.
        ack.unknown_node = if is_conflicting {
            !is_alive
        } else {
            known.is_none_or(|known| header.incarnation.distance_ahead_of(known.incarnation) > 0)
        };
        let outdated_sender = context.sender_id_if_needs_correction(known, is_superseded);
        let subject = if wrong.is_some() || !is_alive || is_conflicting {
            Some(self.id())
        } else {
            outdated_sender
        };
        let max_len = trust.max_reply_len(context);
        if subject.is_some() && max_len < u16::MAX {
            // Drop the digest, because the record matters more. If the record still does not fit,
            // `unknown_node` makes the sender introduce itself in a longer packet, which allows a
            // longer reply. A sender whose ID is known at another address must also introduce
            // itself, or its digest would never be compared.
            ack.digest_result = DigestComparison::NotCompared;
            ack.unknown_node |= !is_conflicting
                && (outdated_sender.is_some() || self.is_sender_id_used_elsewhere(context));
        }
        let contents = if is_conflicting {
            PacketContentKind::IdConflict
        } else {
            PacketContentKind::WithGossip
        };
        self.enqueue(OutgoingPacket {
            subject,
            contents,
            max_len,
            ..context.build_reply(Some(Message::Ack(ack)))
        });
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
            let max_len = self.source_trust(context).max_reply_len(context);
            self.enqueue(OutgoingPacket {
                max_len,
                ..context.build_reply(Some(Message::Ping(ping)))
            });
        } else {
            // The packet gets no reply now, so it can pay for the report of a failed validation.
            self.contacts.validations.grant_failure_reply_budget(
                target,
                context.from,
                context.max_len,
            );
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

    /// Handles an ack to a ping that was not sent for failure detection.
    fn handle_non_probe_ack(&mut self, ack: Ack, context: &PacketContext<'_, A>) {
        let sender = context.packet.header.sender;
        if self.is_from_conflicting_node(context) && self.handle_conflict_ack(&ack, context) {
            return;
        }
        if self.handle_reconnect_ack(ack.seq, sender) {
            if self.local.lifecycle == Lifecycle::Leaving {
                return self.send_local_record(context.from, None);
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
            // The welcome that responds to a join request lists some of the target's members.
            let is_exchange = self.poll_exchange(ack, target, context.from);
            let message = is_exchange.then_some(Message::Join(Join { seq: ack.seq }));
            if (ack.unknown_node || is_exchange) && self.local.lifecycle == Lifecycle::Alive {
                let subject = Some(self.id());
                self.enqueue(OutgoingPacket {
                    message,
                    subject,
                    ..OutgoingPacket::gossip(context.from, target)
                });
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
