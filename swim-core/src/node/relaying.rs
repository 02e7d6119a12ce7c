//! Indirect probes: pinging a target for another member (SWIM section 3.1), and nacks (Lifeguard
//! section IV-A).

use crate::address::Address;
use crate::detector::relay::{Relay, RelayStep, RelayTiming};
use crate::member::NodeId;
use crate::node::outbox::Intent;
use crate::storage::{Counter, List, Storage};
use crate::time::Duration;
use crate::wire::{Ack, DigestResult, Message, Nack, Ping, PingRequest};

use super::Node;
use super::guard::SourceTrust;
use super::receive::PacketContext;

impl<A: Address, S: Storage> Node<A, S> {
    /// A member could not reach the target, and asks this node to ping it.
    pub(super) fn handle_ping_request(
        &mut self,
        request: PingRequest<A>,
        context: &PacketContext<'_, A>,
    ) {
        let PingRequest { number, target, known_state, .. } = request;
        if target == self.id() {
            let ack = Ack { number, unknown_node: false, digest_result: DigestResult::NotCompared };
            let trust = self.source_trust(context);
            return self.send_ack(ack, known_state, false, trust, context);
        }
        if self.local.sleep.is_asleep() {
            return self.stats.relays_refused.inc();
        }
        let corrected = self.correct_requester(&request, context);
        if self.table.member(target).is_some_and(|row| row.is_asleep()) {
            // No ping: a sleeping target does not answer, and the nack would accuse it.
            if corrected.is_none() {
                self.send_record(target, context);
            }
            return;
        }
        let address = corrected.unwrap_or(request.address);
        if !self.contacts.allowed.admits(&address) {
            self.stats.ignored_forbidden.inc();
            return self.stats.relays_refused.inc();
        }
        match self.relay_len_max(target, address, corrected.is_some(), context) {
            Some(len_max) => self.relay(&request, address, len_max, context),
            None => self.stats.relays_refused.inc(),
        }
    }

    /// If the requester's record of the target is outdated, sends the current record and returns
    /// the current address. Otherwise the requester would go on probing a member that has moved.
    ///
    /// The address can be outdated at the same incarnation: the requester may know that incarnation
    /// from an accusation only.
    fn correct_requester(
        &mut self,
        request: &PingRequest<A>,
        context: &PacketContext<'_, A>,
    ) -> Option<A> {
        let target = self.table.find_record(request.target).filter(|row| row.is_live())?;
        let (incarnation, address) = (target.record_id()?.incarnation, target.address()?);
        let known = request.known_state?;
        let has_moved = incarnation == known.incarnation && address != request.address;
        if !has_moved && incarnation.ahead_of(known.incarnation) == 0 {
            return None;
        }
        let len_max = self.source_trust(context).reply_len_max(context);
        let about = Some(request.target);
        self.post(Intent { about, len_max, ..context.reply(None) });
        Some(address)
    }

    /// Maximum length of a relayed ping, or `None` if it must not be sent. Prevents reflection: an
    /// unverified requester cannot make this node ping an arbitrary address with more bytes than
    /// the request has.
    fn relay_len_max(
        &self,
        target: NodeId,
        address: A,
        is_corrected: bool,
        context: &PacketContext<'_, A>,
    ) -> Option<u16> {
        let is_known = self.table.listens_at(target, address);
        match self.source_trust(context) {
            SourceTrust::Verified => Some(u16::MAX),
            SourceTrust::Member if is_known => Some(u16::MAX),
            SourceTrust::Member => Some(context.len_max),
            // The correction was the one reply that an unknown requester may cause.
            SourceTrust::Unknown => (is_known && !is_corrected).then_some(context.len_max),
        }
    }

    /// Pings the target at `address` for the requester. No packet to either is longer than
    /// `len_max`.
    fn relay(
        &mut self,
        request: &PingRequest<A>,
        address: A,
        len_max: u16,
        context: &PacketContext<'_, A>,
    ) {
        let relay = Relay {
            target: request.target,
            address,
            number: self.draw_number(),
            requester: context.from,
            request: request.number,
            known_state: request.known_state,
            len_max,
            requester_lacks_icmp: self.sender(context).is_some_and(|row| !row.reads_icmp()),
        };
        if let Some(running) = self.detector.relays.find(&relay) {
            self.stats.relays_repeated.inc();
            // One more ping, as requested, but only one for an unverified requester.
            if !running.is_limited() {
                self.ping_for(&running);
            }
            return;
        }
        let timing = self.relay_timing(&relay, request.nack_after_ms);
        if self.detector.relays.add(relay, timing, self.now) {
            self.stats.relays.inc();
            self.ping_for(&relay);
        } else {
            self.stats.relays_refused.inc();
        }
    }

    /// A relay nacks after its own timeout for the target, which the requester cannot know, or
    /// later if the requester is in bad health. The second ping is early enough for an answer. For
    /// an unverified requester it pings once only.
    fn relay_timing(&self, relay: &Relay<A>, nack_after_ms: u32) -> RelayTiming {
        let requested = Duration::from_millis(nack_after_ms.into());
        let path =
            self.table.find_record(relay.target).and_then(|row| self.detector.paths.path(row));
        let time = self.detector.answer_time_over(path, &self.config);
        let repeats = !relay.is_limited();
        RelayTiming {
            again_after: repeats.then(|| time.timeout.saturating_sub(time.path).part(2)),
            nack_after: match requested {
                Duration::ZERO => requested,
                _ => requested.max(time.timeout),
            },
            lifetime: self.answer_wait(),
        }
    }

    fn ping_for(&mut self, relay: &Relay<A>) {
        let Relay { target, address, number, known_state, .. } = *relay;
        let ping = Message::Ping(Ping { number, target, known_state, digest: None });
        let intent = Intent::new(address, Some(ping));
        self.post(Intent { len_max: relay.len_max, ..intent });
    }

    /// Repeats relayed pings, and nacks those that were not answered in time.
    pub(super) fn step_relays(&mut self) {
        while self.outbox.has_room_for(1)
            && let Some(step) = self.detector.relays.step(self.now)
        {
            match step {
                RelayStep::PingAgain(relay) => self.ping_for(&relay),
                RelayStep::Nack(relay) => self.send_nack(&relay, false),
            }
        }
    }

    /// Tells the requester that the target has answered.
    pub(super) fn forward_ack(&mut self, relay: &Relay<A>) {
        let ack = Ack {
            number: relay.request,
            unknown_node: false,
            digest_result: DigestResult::NotCompared,
        };
        self.answer_requester(relay, Message::Ack(ack));
    }

    /// Tells the requester that the target did not answer, or that its host reported the port as
    /// unreachable.
    pub(super) fn send_nack(&mut self, relay: &Relay<A>, port_unreachable: bool) {
        let nack = Nack { number: relay.request, port_unreachable };
        self.answer_requester(relay, Message::Nack(nack));
    }

    /// Answers a requester. If the target has raised its incarnation since the request, its record
    /// goes with the answer: the answer may be about a process that has restarted.
    fn answer_requester(&mut self, relay: &Relay<A>, message: Message<A>) {
        let target = self.table.find_record(relay.target).filter(|row| row.is_live());
        let current = target.and_then(|row| row.record_id()).map(|record| record.incarnation);
        let is_outdated = current
            .zip(relay.known_state)
            .is_some_and(|(current, known)| current.ahead_of(known.incarnation) > 0);
        let intent = Intent::new(relay.requester, Some(message));
        let about = is_outdated.then_some(relay.target);
        self.post(Intent { len_max: relay.len_max, about, ..intent });
    }

    /// A relay of one of this node's probes is alive, but got no ack from the target. Or another
    /// node has the address of the target now.
    pub(super) fn handle_nack(&mut self, nack: Nack, context: &PacketContext<'_, A>) {
        let sender = context.packet.header.sender;
        let Nack { number, port_unreachable } = nack;
        let is_refused = port_unreachable && !self.config.distrust_icmp;
        let Some(target) = self.detector.prober.nack(number, sender, is_refused, self.now) else {
            let is_of_successor =
                port_unreachable && self.note_successor(number, sender, context.from);
            if !is_of_successor {
                self.stats.acks_unexpected.inc();
            }
            return;
        };
        // A relay that trusts ICMP errors nacks at once, so the probe may end before the answer of
        // the host arrives. The error stands for that answer (R14).
        if port_unreachable
            && self.config.distrust_icmp
            && let Some(probe) = self.detector.prober.find_mut(number)
        {
            probe.host_answers = true;
        }
        self.stats.nacks_received.inc();
        self.detector.witnesses.note(sender);
        self.declare_dead_if_unreachable(target);
    }

    /// Sends the record of a member, in no more bytes than the packet had.
    pub(super) fn send_record(&mut self, id: NodeId, context: &PacketContext<'_, A>) {
        self.post(Intent { about: Some(id), ..context.reply(None) });
    }
}
