//! Indirect probes (ping-req): pinging a target on behalf of another member (SWIM section 3.1), and
//! sending nacks (Lifeguard section IV-A).

use crate::address::Address;
use crate::amplification::{Allowance, Payer};
use crate::detector::relayed_probes::{RelayAction, RelayTiming, RelayedProbe};
use crate::member::{NodeId, Status};
use crate::node::Node;
use crate::node::hardening::plausibility::SourceTrust;
use crate::node::packets::outbox::OutgoingPacket;
use crate::node::packets::receive::PacketContext;
use crate::storage::{Counter, List, Storage};
use crate::time::Duration;
use crate::wire::{Ack, Message, Nack, NackReason, Ping, PingRequest};

impl<A: Address, S: Storage> Node<A, S> {
    /// Handles a ping-req from a member that could not reach the target itself.
    #[cfg_attr(target_pointer_width = "32", inline(never))]
    pub(in crate::node) fn handle_ping_request(
        &mut self,
        request: PingRequest<A>,
        context: &PacketContext<'_, A>,
    ) {
        let PingRequest { seq, target, known_state, .. } = request;
        if target == self.id() {
            let trust = self.source_trust(context);
            let ack = self.build_correcting_ack(Ack::new(seq), known_state, false, trust, context);
            return self.enqueue(ack, trust.charge_reply(context));
        }
        if self.local.sleep.is_asleep() {
            return self.stats.relays_rejected.inc();
        }
        let row = self.table.find_row(target);
        let is_asleep = row.is_some_and(|row| row.is_asleep());
        let may_be_fake = row.is_some_and(|it| it.status() != Status::Alive && it.may_be_spoofed());
        // The requester has missed a leave, and a nack would make it report a death.
        if let Some(row) = row
            && row.status() == Status::Left
            && known_state.is_some_and(|it| it.incarnation.serial_cmp(row.incarnation).is_le())
        {
            return self.reply_with_record(target, context);
        }
        // A sleeping target would not ack, and the resulting nack would count as an accusation.
        if is_asleep {
            return self.reply_with_record(target, context);
        }
        let corrected = self.correct_outdated_requester(&request, context);
        // Every member verifies a suspect through relays (R8). If this node has never reached the
        // suspect either, more pings would only add to a possible reflection attack.
        if !request.wants_nack() && may_be_fake {
            return self.stats.relays_unverified.inc();
        }
        let address = corrected.unwrap_or(request.address);
        if !self.contacts.allowed.allows(&address) {
            self.stats.ignored_forbidden.inc();
            return self.stats.relays_rejected.inc();
        }
        match self.charge_relayed_probe(target, address, context) {
            Some(payer) => self.start_relayed_probe(&request, address, payer, context),
            None => self.stats.relays_rejected.inc(),
        }
    }

    /// If the sender of a ping-req has an outdated record of the target, sends it the current
    /// record and returns the target's current address. Otherwise the requester would keep probing
    /// a member that has moved.
    ///
    /// The address can be outdated even at the same incarnation, because the requester may have
    /// learned that incarnation from an accusation, which carries no address.
    fn correct_outdated_requester(
        &mut self,
        request: &PingRequest<A>,
        context: &PacketContext<'_, A>,
    ) -> Option<A> {
        let target = self.table.find_record(request.target).filter(|row| row.is_live())?;
        let (incarnation, address) = (target.record_version()?.incarnation, target.address()?);
        let known = request.known_state?;
        let has_moved = incarnation == known.incarnation && address != request.address;
        if !has_moved && incarnation.distance_ahead_of(known.incarnation) == 0 {
            return None;
        }
        self.reply_with_record(request.target, context);
        Some(address)
    }

    /// Returns who pays for pinging the target and responding to the requester, or `None` if the
    /// request must be ignored.
    fn charge_relayed_probe(
        &self,
        target: NodeId,
        address: A,
        context: &PacketContext<'_, A>,
    ) -> Option<Payer> {
        let is_known = self.table.is_at_address(target, address);
        match self.source_trust(context) {
            SourceTrust::Verified => return Some(Payer::Local),
            // Even if the request is forged, all packets go to members.
            SourceTrust::Member if is_known => return Some(Payer::Local),
            SourceTrust::Member => {}
            SourceTrust::Unknown => {
                // A multi-homed member sends from another address, and a partial view often lists
                // neither the requester nor the target.
                let may_be_member = context.row.is_some() || self.has_partial_view();
                let may_ping = is_known || (may_be_member && address != context.from);
                if !may_ping {
                    return None;
                }
            }
        }
        let allowance = context.budget.take_reply();
        // If a correction has used up the reply, the result could not be sent.
        (allowance > Allowance::NONE).then_some(Payer::Datagram(allowance))
    }

    /// Pings the target at `address` on behalf of the requester.
    fn start_relayed_probe(
        &mut self,
        request: &PingRequest<A>,
        address: A,
        payer: Payer,
        context: &PacketContext<'_, A>,
    ) {
        let relay = RelayedProbe {
            target: request.target,
            address,
            seq: self.random_seq(),
            requester: context.from,
            request_seq: request.seq,
            known_state: request.known_state,
            payer,
            requester_lacks_icmp: self.sender_row(context).is_some_and(|row| !row.supports_icmp()),
        };
        if let Some(running) = self.detector.relays.find_duplicate(&relay) {
            self.stats.relays_duplicate.inc();
            // Ping again as requested, except that an unverified requester gets only one ping in
            // total.
            if !running.is_requester_unverified() {
                self.send_relayed_ping(&running);
            }
            return;
        }
        let timing = self.relay_timing(&relay, request.nack_after_ms);
        if self.detector.relays.add(relay, timing, self.now) {
            self.stats.relays.inc();
            self.send_relayed_ping(&relay);
        } else {
            self.stats.relays_rejected.inc();
        }
    }

    /// Returns the retransmission and nack timing for a relayed ping.
    ///
    /// The relay times the nack by its own ack timeout for the target, which the requester has no
    /// way of knowing. A requester with poor local health may ask for a later nack. The second ping
    /// is sent early enough for its ack to arrive before the nack is due. For an unverified
    /// requester, the relay pings only once.
    fn relay_timing(&self, relay: &RelayedProbe<A>, nack_after_ms: u32) -> RelayTiming {
        let requested = Duration::from_millis(nack_after_ms.into());
        let time = self.detector.ack_timeout_for_id(relay.target, &self.table, &self.config);
        let repeats = !relay.is_requester_unverified();
        RelayTiming {
            retry_after: repeats.then(|| time.timeout.saturating_sub(time.path_rtt).div_by(2)),
            nack_after: match requested {
                Duration::ZERO => requested,
                _ => requested.max(time.timeout),
            },
            lifetime: self.response_timeout(),
        }
    }

    fn send_relayed_ping(&mut self, relay: &RelayedProbe<A>) {
        let RelayedProbe { target, address, seq, known_state, .. } = *relay;
        let ping = Message::Ping(Ping { seq, target, known_state, digest: None });
        self.enqueue(OutgoingPacket::new(address, ping), relay.payer);
    }

    /// Retransmits relayed pings, and sends nacks for those that were not acked in time.
    pub(in crate::node) fn run_relayed_probe_timers(&mut self) {
        while self.outbox.can_fit(1)
            && let Some(step) = self.detector.relays.poll_action(self.now)
        {
            match step {
                RelayAction::PingAgain(relay) => self.send_relayed_ping(&relay),
                RelayAction::Nack(relay) => self.send_nack(&relay, NackReason::Timeout),
            }
        }
    }

    /// Forwards the target's ack to the requester.
    pub(in crate::node) fn forward_ack(&mut self, relay: &RelayedProbe<A>) {
        self.reply_to_requester(relay, Message::Ack(Ack::new(relay.request_seq)));
    }

    /// Tells the requester that the target did not ack, or that its host reported "port
    /// unreachable".
    pub(in crate::node) fn send_nack(&mut self, relay: &RelayedProbe<A>, reason: NackReason) {
        let nack = Nack { seq: relay.request_seq, reason };
        self.reply_to_requester(relay, Message::Nack(nack));
    }

    /// Sends an ack or a nack to the requester. If the target's incarnation is newer than the one
    /// in the request, its record is included, because the result may be about a restarted process.
    fn reply_to_requester(&mut self, relay: &RelayedProbe<A>, message: Message<A>) {
        let target = self.table.find_record(relay.target).filter(|row| row.is_live());
        let current = target.and_then(|row| row.record_version()).map(|record| record.incarnation);
        let is_outdated = current
            .zip(relay.known_state)
            .is_some_and(|(current, known)| current.distance_ahead_of(known.incarnation) > 0);
        let outgoing = OutgoingPacket::new(relay.requester, message);
        let subject = is_outdated.then_some(relay.target);
        self.enqueue(OutgoingPacket { subject, ..outgoing }, relay.payer);
    }

    /// Handles a nack for one of this node's probes. Either a relay is alive but got no ack from
    /// the target, or another node now has the target's address.
    pub(in crate::node) fn handle_nack(&mut self, nack: Nack, context: &PacketContext<'_, A>) {
        let sender = context.packet.header.sender;
        let Nack { seq, reason } = nack;
        if reason == NackReason::WrongTarget {
            let is_expected = self.handle_reply_from_reused_address(seq, sender, context.from);
            return self.stats.acks_unexpected.inc_if(!is_expected);
        }
        let port_unreachable = reason == NackReason::PortUnreachable;
        let is_port_closed = port_unreachable && !self.config.distrust_icmp;
        let Some(target) = self.detector.prober.handle_nack(seq, sender, is_port_closed, self.now)
        else {
            return self.stats.acks_unexpected.inc();
        };
        // A relay that trusts ICMP errors nacks immediately, so the probe may finish before the
        // target's host responds to this node. Treat the relay's ICMP error as evidence that the
        // host is up (R14).
        if port_unreachable
            && self.config.distrust_icmp
            && let Some(probe) = self.detector.prober.find_by_seq_mut(seq)
        {
            probe.host_responded = true;
        }
        self.stats.nacks_received.inc();
        self.record_contact(context);
        self.detector.witnesses.record_response(sender);
        self.declare_dead_if_unreachable(target);
    }

    /// Replies with a member's record.
    pub(in crate::node) fn reply_with_record(
        &mut self,
        id: NodeId,
        context: &PacketContext<'_, A>,
    ) {
        self.enqueue_reply(OutgoingPacket::updates(context.from).with_record(id), context);
    }
}
