//! The probe cycle: direct pings, indirect probes (ping-req), and suspecting a target that does not
//! ack (SWIM section 3.1).
//!
//! Selection of the next probe target (probe rotation), and of the relays for an indirect probe.
//!
//! Witnesses: members that have acked recently, and are therefore good relays for indirect probes.
//!
//! The member table may be full of members that have crashed, so randomly chosen relays might all
//! stay silent. A target is suspected only if some relay responds (witness rule), so a dozen silent
//! members could disable the failure detector. To prevent this, some relays are drawn from the
//! witnesses.

use crate::address::Address;
use crate::config::MAX_INDIRECT_PROBES;
use crate::member::{Accuser, NodeId, RecordVersion, Status};
use crate::merge::Accusers;
use crate::node::Node;
use crate::node::decisions::Decision;
use crate::node::detection::prober::{
    AckSource, MatchedProbeAck, Probe, ProbeAction, ProbeFailure, first_ping_seq,
    is_first_stage_seq,
};
use crate::node::detection::{FailureDetector, extra_wait_if_unstable};
use crate::node::packets::outbox::OutgoingPacket;
use crate::node::packets::receive::PacketContext;
use crate::rng::Rng;
use crate::storage::{Counter, Limits, List, Storage};
use crate::table::{MemberRecord, MemberTable, Row, RowId};
use crate::time::{CompactDuration, Instant};
use crate::wire::{
    Ack, Digest, Introduction, Message, Nack, NackReason, Ping, PingRequest, Receiver,
};

impl<A: Address, S: Storage> Node<A, S> {
    pub(in crate::node) fn step_probe(&mut self) {
        // Any remaining steps run in the next call, which is due immediately.
        let max_packets = usize::from(self.config.indirect_probes).saturating_add(2);
        for _ in 0..=self.detector.prober.max_probes() {
            if !self.outbox.can_fit(max_packets) {
                return;
            }
            match self.detector.prober.poll_action(self.now) {
                None => return,
                Some(ProbeAction::Start) => self.start_probe(),
                Some(ProbeAction::NextStage { target, seq }) => {
                    self.start_indirect_probe_stage(target, seq)
                }
                Some(ProbeAction::Failed { target, failure }) => {
                    self.handle_probe_failure(target, failure)
                }
            }
        }
    }

    /// Starts the next protocol period and pings its probe target.
    fn start_probe(&mut self) {
        // A node that has not joined yet must not impose its own period number on the cluster.
        if !self.is_alone() {
            self.detector.prober.period_sync.advance();
        }
        self.detector.prober.schedule_next(self.config.probe_interval, self.now);
        self.age_partial_view();
        let has_partial_view = self.has_partial_view();
        let row = self.detector.next_target(has_partial_view, &mut self.table, &mut self.rng);
        let Some(target) = row.and_then(|row| self.table.record(row)?.record_version()) else {
            // A node that is alone has no one to probe. Count a good probe anyway, so that its
            // unstable flag can clear, unless the cause is an isolation.
            if !self.is_isolated() {
                self.record_good_probe();
            }
            return;
        };
        let seq = self.random_seq();
        if !self.detector.prober.add(self.new_probe(target, seq)) {
            return self.stats.probes_skipped.inc();
        }
        let seq = first_ping_seq(seq);
        let digest = self.digest(seq);
        self.send_first_ping(target.id, seq, digest);
        self.ask_for_address(target.id);
        self.ask_for_member_count();
    }

    /// Probes a member immediately, in addition to the regular probe of this period. Returns
    /// whether the probe was started, which requires a member that is live and awake.
    pub(in crate::node) fn start_unscheduled_probe(&mut self, target: NodeId) -> bool {
        let record = self.table.find_record(target).filter(|it| it.is_live() && !it.is_asleep());
        let Some(version) = record.and_then(MemberRecord::record_version) else { return false };
        let seq = self.derive_ping_seq(version.id, self.now);
        if !self.detector.prober.add_unscheduled(self.new_probe(version, seq)) {
            return false;
        }
        self.stats.probes_unscheduled.inc();
        self.send_first_ping(version.id, first_ping_seq(seq), None);
        true
    }

    fn new_probe(&self, target: RecordVersion, seq: u32) -> Probe {
        let ack = self.detector.ack_timeout_for_id(target.id, &self.table, &self.config);
        Probe::new((target, seq), ack.timeout, self.now)
    }

    fn send_first_ping(&mut self, target: NodeId, seq: u32, digest: Option<Digest>) {
        let Some(row) = self.table.find_row(target) else { return };
        let Some(address) = row.address() else { return };
        let known_state = Some(row.state().into());
        let is_unstable = row.is_unstable();
        self.stats.probes.inc();
        self.send_probe_ping(address, Ping { seq, target, known_state, digest });
        // A probe waits longer for an unstable member only if its host responds, so that a
        // host crash is detected as quickly as for any other member.
        if is_unstable {
            self.send_host_ping(address, target, seq);
        }
    }

    fn send_probe_ping(&mut self, address: A, ping: Ping) {
        self.enqueue(OutgoingPacket::new(address, Message::Ping(ping)));
    }

    /// Returns the record of a probe's target, or `None` if the member has since restarted, moved
    /// or raised its incarnation.
    pub(in crate::node) fn unchanged_target_record(
        &self,
        target: RecordVersion,
    ) -> Option<&MemberRecord<A>> {
        self.table.find_record(target.id).filter(|row| row.record_version() == Some(target))
    }

    /// Restarts a probe whose target's record has changed, because the result would apply to the
    /// old record. Returns whether the probe was outdated.
    fn restart_probe_if_outdated(&mut self, target: RecordVersion) -> bool {
        if self.unchanged_target_record(target).is_some() {
            return false;
        }
        self.stats.probes_discarded.inc();
        self.detector.prober.cancel_probes(target.id);
        self.start_unscheduled_probe(target.id);
        true
    }

    /// Starts the next stage of a probe after an ack timeout. Asks relays to ping the target (SWIM
    /// section 3.1), pings the target again, and pings a closed port on its host.
    fn start_indirect_probe_stage(&mut self, target: RecordVersion, seq: u32) {
        if self.restart_probe_if_outdated(target) || self.declare_dead_if_unreachable(target) {
            return;
        }
        let target = target.id;
        let Some(row) = self.table.find_row(target) else { return };
        let Some(address) = row.address() else { return };
        let known_state = Some(row.state().into());
        let ping = Ping { seq, target, known_state, digest: None };
        if self.detector.prober.postpone_probe_stage(
            seq,
            extra_wait_if_unstable(&row, &self.config),
            self.now,
        ) {
            // Ping again, because otherwise one lost packet would leave the target nothing to ack
            // during the extended wait.
            return self.send_probe_ping(address, ping);
        }
        let nack_after_ms = self.detector.nack_after_ms(&self.config);
        let request = PingRequest { seq, target, address, known_state, nack_after_ms };
        let wanted = self.config.indirect_probes.into();
        let relays = self.detector.select_relays(&request, wanted, &self.table, &mut self.rng);
        let wait = self.detector.stage_timeout(&row, &relays, &self.table, &self.config);
        let (has_host, is_local_address) =
            (row.accusers().has_host_response(), address == self.address());
        self.send_probe_ping(address, ping);
        let Some(probe) = self.detector.prober.find_by_seq_mut(seq) else { return };
        probe.step_at = Some(self.now.saturating_add(wait));
        if is_local_address {
            probe.is_address_reused = true;
        } else if has_host {
            probe.host_responded = true;
        } else if probe.needs_host_ping() {
            self.send_host_ping(address, target, seq);
        }
        if !relays.is_empty() && is_first_stage_seq(seq) {
            self.stats.probes_indirect.inc();
        }
        for &relay in &relays {
            let Some(relay) = self.table.record(relay) else { continue };
            if let Some(to) = relay.address()
                && self.outbox.can_fit(1)
                && let Some(probe) = self.detector.prober.find_by_seq_mut(seq)
                && probe.record_relay_request(relay.id.into(), relay.supports_icmp())
            {
                self.enqueue(OutgoingPacket::ping_request(to, relay.id, request));
            }
        }
    }

    /// Sends the host ping, to a closed port on the target's host. A host that is up responds with
    /// an ICMP error.
    fn send_host_ping(&mut self, address: A, target: NodeId, seq: u32) {
        let closed_port = address.closed_port().filter(|port| *port != address);
        if let Some(closed_port) = closed_port.filter(|_| self.config.host_pings)
            && self.allowed.allows(&closed_port)
        {
            let ping = Ping { seq, target, known_state: None, digest: None };
            let ping = OutgoingPacket::new(closed_port, Message::Ping(ping));
            self.enqueue(ping.without_gossip());
        }
    }

    /// Handles a probe that got no ack by suspecting its target. If no relay responded either, this
    /// node's own network may be at fault, so the target is not suspected (witness rule).
    fn handle_probe_failure(&mut self, target: RecordVersion, failure: ProbeFailure) {
        if self.restart_probe_if_outdated(target) {
            return;
        }
        self.stats.probes_failed.inc();
        let relays_silent = failure.relays_requested > 0 && failure.nacks == 0;
        if relays_silent {
            self.record_silent_relays(failure.silence);
        }
        self.count_failed_probe();
        let may_suspect = !relays_silent && !self.is_isolated();
        self.log_decision(|node| Decision::ProbeFailed {
            member: target.id,
            relays: failure.relays_requested,
            nacks: failure.nacks,
            nacked_by: node.accuser_ids(&failure.nackers),
            host_responded: failure.host_responded,
            suspects: may_suspect,
        });
        if !may_suspect {
            self.detector.witnesses.record_probe_without_response(self.now);
            return self.stats.suspicions_withheld.inc();
        }
        // Relays as accusers: their nacks count as confirmations.
        let mut accusers = Accusers::single(Accuser::from(self.id())).union(&failure.nackers);
        if failure.host_responded {
            accusers.record_host_response();
        }
        let credit = self.detector.suspicion_timeout_reduction(&failure, &self.config);
        if let Some(address) = self.mark_suspect(target, accusers, credit) {
            // Direct notification: the suspect need not wait for gossip.
            let outgoing = OutgoingPacket::gossip(address, target.id).with_record(target.id);
            self.enqueue(outgoing);
        }
    }

    /// Cancels all probes, because this node was not running to receive their acks.
    pub(in crate::node) fn cancel_all_probes(&mut self) {
        self.stats.probes_discarded.inc_by(self.detector.cancel_all_probes());
    }

    pub(in crate::node) fn handle_probe_ack(
        &mut self,
        acked: MatchedProbeAck,
        ack: &Ack,
        context: &PacketContext<'_, A>,
    ) {
        let target = acked.target.id;
        if let AckSource::Target(rtt) = acked.ack_source {
            if let Some(rtt) = rtt {
                self.detector.record_rtt(target, rtt, &mut self.table);
            }
            // Witness rule: later probes pick a member that has acked recently as one of their
            // relays.
            self.detector.witnesses.record_response(target);
            self.detector.last_acked = Some(target);
            self.follow_up_probe_ack(ack, context);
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

    /// Sends this node's record to the target of a probe that lacks it, or starts an exchange.
    fn follow_up_probe_ack(&mut self, ack: &Ack, context: &PacketContext<'_, A>) {
        let target = context.packet.header.sender;
        let is_exchange = self.poll_exchange(ack, target, context.from);
        let Some(to) = self.follow_up_address(context) else { return };
        if !self.is_alive() {
            return;
        }
        if is_exchange {
            // The welcome that responds to a join request lists some of the target's members.
            let join = self.build_join(to, ack.seq);
            self.enqueue(OutgoingPacket { receiver: Receiver::Member(target), ..join });
        } else if ack.introduction == Introduction::UnknownSender {
            self.enqueue(OutgoingPacket::gossip(to, target).with_record(self.id()));
        }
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
        // host is up.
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
}

/// The member table rows of the relays selected for one stage of a probe.
pub(super) type SelectedRelays = heapless::Vec<RowId, MAX_INDIRECT_PROBES>;

impl<A: Address, L: Limits> FailureDetector<A, L> {
    /// Returns the member table row of the member to probe in this protocol period. The
    /// cluster-wide period number determines how far ahead of the local node that member is in the
    /// sorted member list. If the local node has a partial view, or if
    /// that member is asleep, the target is the next member in a shuffled list instead (SWIM,
    /// section 4.3).
    fn next_target<S: Storage>(
        &self,
        has_partial_view: bool,
        table: &mut MemberTable<A, S>,
        rng: &mut Rng,
    ) -> Option<RowId> {
        let offset = self.prober.period_sync.probe_target_offset(table.live_count());
        let rotated = offset
            .filter(|_| !has_partial_view)
            .and_then(|offset| table.nth_live_row_after_local(offset));
        rotated
            .filter(|&row| is_awake(table, row))
            .or_else(|| table.next_probe_target(rng).filter(|&row| is_awake(table, row)))
    }

    /// Selects up to `wanted` relays that the probe has not used yet.
    ///
    /// Relays outside the subnets of both the local node and the target are preferred, so that a
    /// single broken switch cannot make all of them fail and accuse the target. After the first
    /// stage, one relay is a member that has acked recently (witness rule), because the other
    /// relays could all be dead.
    ///
    /// If the target's port is unreachable, members that can confirm this by receiving ICMP errors
    /// take priority over all others, for exit detection.
    fn select_relays<S: Storage>(
        &self,
        request: &PingRequest<A>,
        wanted: usize,
        table: &MemberTable<A, S>,
        rng: &mut Rng,
    ) -> SelectedRelays {
        let endpoint_subnets = [table.local_address().subnet(), request.address.subnet()];
        let mut relays = SelectedRelays::new();
        if wanted > 0
            && !is_first_stage_seq(request.seq)
            && let Some(witness) = self.select_recently_acked_relay(request, table)
        {
            let _ = relays.push(witness);
        }
        let prefers_icmp =
            self.prober.find_by_seq(request.seq).is_some_and(Probe::is_port_unreachable);
        for (require_icmp, require_other_subnet) in
            [(true, true), (true, false), (false, true), (false, false)]
        {
            if require_icmp && !prefers_icmp {
                continue;
            }
            let is_candidate = |row: &Row<'_, A>| {
                let is_in_other_subnet = row
                    .address()
                    .is_some_and(|address| !endpoint_subnets.contains(&address.subnet()));
                row.status() == Status::Alive
                    && (row.supports_icmp() || !require_icmp)
                    && (is_in_other_subnet || !require_other_subnet)
                    && self.is_eligible_relay(request, row.id)
                    && relays.iter().all(|&selected| {
                        table.record(selected).is_none_or(|selected| selected.id != row.id)
                    })
            };
            let missing = wanted.saturating_sub(relays.len());
            for &row in &table.pick_random::<MAX_INDIRECT_PROBES>(missing, false, rng, is_candidate)
            {
                // The push cannot fail, because at most `missing` rows are picked.
                let _ = relays.push(row);
            }
        }
        relays
    }

    /// Returns the row of a live member that has acked recently and that the probe has not used as
    /// a relay yet.
    fn select_recently_acked_relay<S: Storage>(
        &self,
        request: &PingRequest<A>,
        table: &MemberTable<A, S>,
    ) -> Option<RowId> {
        let is_alive = |row: &RowId| {
            table.record(*row).is_some_and(|row| row.status() == Status::Alive && !row.is_asleep())
        };
        let witnesses = self.witnesses.iter().filter(|&id| self.is_eligible_relay(request, id));
        { witnesses }.find_map(|id| table.find_row_index(id).filter(is_alive))
    }

    fn is_eligible_relay(&self, request: &PingRequest<A>, id: NodeId) -> bool {
        let probe = self.prober.find_by_seq(request.seq);
        id != request.target && !probe.is_some_and(|probe| probe.has_used_relay(id.into()))
    }
}

fn is_awake<A: Address, S: Storage>(table: &MemberTable<A, S>, row: RowId) -> bool {
    table.row(row).is_some_and(|row| !row.is_asleep())
}

/// Maximum number of witnesses kept.
const MAX_WITNESSES: usize = 8;

/// Number of consecutive probes without any response after which the application is notified.
const MAX_SILENT_PROBES: u8 = 4;

/// Minimum interval between two events reporting that all probes are failing.
const EVENT_INTERVAL: CompactDuration = CompactDuration::from_secs(300);

/// The members that most recently responded to a probe or request from the local node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReachabilityWitnesses {
    ids: [Option<NodeId>; MAX_WITNESSES],
    next: u8,
    /// Number of consecutive probes to which neither the target nor any relay responded.
    silent_probes: u8,
    /// Whether an `AllProbesFailing` event is waiting to be polled.
    pub has_pending_event: bool,
    quiet_until: Instant,
}

impl ReachabilityWitnesses {
    /// Records that the member `id` has responded with a valid sequence number. A new witness
    /// replaces the oldest entry.
    pub(crate) fn record_response(&mut self, id: NodeId) {
        self.silent_probes = 0;
        if self.ids.contains(&Some(id)) {
            return;
        }
        if self.ids.get(usize::from(self.next)).is_none() {
            self.next = 0;
        }
        if let Some(slot) = self.ids.get_mut(usize::from(self.next)) {
            *slot = Some(id);
        }
        self.next = self.next.saturating_add(1);
    }

    /// Records a probe that ended without a response from the target or any relay.
    fn record_probe_without_response(&mut self, now: Instant) {
        self.silent_probes = self.silent_probes.saturating_add(1);
        if self.silent_probes >= MAX_SILENT_PROBES {
            self.report_all_probes_failing(now);
        }
    }

    /// Queues an `AllProbesFailing` event, unless there was one recently.
    pub(crate) fn report_all_probes_failing(&mut self, now: Instant) {
        if now >= self.quiet_until {
            (self.has_pending_event, self.quiet_until) = (true, now.saturating_add(EVENT_INTERVAL));
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = NodeId> {
        self.ids.iter().copied().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_members_are_kept_once_each() {
        let mut witnesses = ReachabilityWitnesses::default();
        for number in [1, 2, 2, 1, 3] {
            witnesses.record_response(NodeId::new(number));
        }
        assert!(witnesses.iter().eq([1, 2, 3].map(NodeId::new)));
        for number in 4..=10 {
            witnesses.record_response(NodeId::new(number));
        }
        assert!(witnesses.iter().eq([9, 10, 3, 4, 5, 6, 7, 8].map(NodeId::new)));
    }

    #[test]
    fn silence_of_all_members_is_reported_once_in_five_minutes() {
        let mut witnesses = ReachabilityWitnesses::default();
        let mut silences = |count: usize, secs: u64| {
            (0..count)
                .for_each(|_| witnesses.record_probe_without_response(Instant::from_secs(secs)));
            let reported = core::mem::take(&mut witnesses.has_pending_event);
            witnesses.record_response(NodeId::new(1));
            (reported, witnesses.has_pending_event)
        };
        assert_eq!(silences(3, 10), (false, false), "packets get lost");
        assert_eq!(silences(4, 20), (true, false));
        assert_eq!(silences(9, 319), (false, false));
        assert_eq!(silences(4, 320), (true, false));
    }
}
