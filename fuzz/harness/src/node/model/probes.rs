//! The sections "Probes" and "Evidence from ICMP".

use swim_protocol::Capabilities;
use swim_protocol::encryption::EncryptionMode;
use swim_protocol::error::PacketError;
use swim_protocol::wire::{Header, Message, Nack, NackReason, Ping, PingRequest};
use swim_protocol::{Address, NodeId, Status};

use super::members::{Member, Record, State};
use super::timers::{MAX_TIME_TO_RESPOND, MILLISECOND, SECOND};
use super::{Micros, Model, sort_from};
use crate::node::packets::closed_port_mark;
use crate::node::replies::PING_BITS;
use crate::node::setup::{Addr, LOCAL};

const FLAPPING_FLAG: u8 = 1 << 6;

/// What an ICMP error shows of the packet that has caused it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Quote {
    /// The transport has no quotes.
    Unavailable,
    TooShort,
    /// A ping or a ping-req, which may be cut off before its target.
    Ping {
        seq: u32,
        target: Option<NodeId>,
    },
    /// Another packet, or one whose key the node no longer has.
    Other,
}

/// A probe. A failed one is kept for late acks.
#[derive(Default)]
pub struct Probe {
    /// When the current stage ends, or `None` if the probe has failed.
    pub step_at: Option<Micros>,
    seq: u32,
    pub target: NodeId,
    /// The incarnation of the node info that is probed.
    incarnation: Option<(u32, u16, u16)>,
    ack_timeout: Micros,
    min_duration: Micros,
    /// What replaces `min_duration` once a node has found the port closed.
    min_duration_if_closed: Micros,
    stage: usize,
    pinged_at: [Micros; 4],
    relays: Vec<Relay>,
    is_port_closed: bool,
    has_host_response: bool,
    is_address_reused: bool,
    is_postponed: bool,
    is_unscheduled: bool,
    repeats: u8,
}

struct Relay {
    id: NodeId,
    response: Option<Response>,
    reads_icmp: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Response {
    Nack,
    PortUnreachable,
    /// The relay's own port is unreachable, so the relay does not count.
    Exited,
}

impl Probe {
    pub(super) fn is_running(&self) -> bool {
        self.step_at.is_some()
    }

    fn has_seq(&self, seq: u32) -> bool {
        self.seq == seq & !PING_BITS
    }

    fn is_target_gone(&self) -> bool {
        self.is_address_reused || self.is_port_closed
    }

    fn is_target_paused(&self) -> bool {
        self.has_host_response && !self.is_address_reused && self.witnesses() == 0
    }

    /// Returns how many nodes have found the target's port closed.
    fn witnesses(&self) -> usize {
        let relays = self.relays.iter().filter(|it| it.response == Some(Response::PortUnreachable));
        relays.count() + usize::from(self.is_port_closed)
    }

    fn has_enough_witnesses(&self) -> bool {
        let readers = self.relays.iter().filter(|it| it.reads_icmp).count();
        let is_third_impossible = readers + usize::from(self.is_port_closed) == 2;
        self.witnesses() >= 3 - usize::from(is_third_impossible)
    }

    fn is_last_stage(&self) -> bool {
        self.stage == 3 || self.has_enough_witnesses()
    }

    fn counted_relays(&self) -> impl Iterator<Item = &Relay> + Clone {
        self.relays.iter().filter(|relay| relay.response != Some(Response::Exited))
    }

    /// Returns whether the probe was waiting for the relay.
    fn record_response(&mut self, id: NodeId, response: Response, now: Micros) -> bool {
        let mut pending = self.relays.iter_mut().filter(|relay| relay.response.is_none());
        let Some(relay) = pending.find(|relay| relay.id == id) else { return false };
        relay.response = Some(response);
        self.end_stage_if_decided(now);
        true
    }

    fn end_stage_if_decided(&mut self, now: Micros) {
        if self.has_enough_witnesses() || self.relays.iter().all(|relay| relay.response.is_some()) {
            self.end_stage_at(now);
        }
    }

    fn end_stage_at(&mut self, end: Micros) {
        let least =
            if self.witnesses() > 0 { self.min_duration_if_closed } else { self.min_duration };
        let earliest = if self.is_last_stage() { self.pinged_at[0] + least } else { end };
        self.step_at = Some(end.max(earliest));
    }
}

impl Model {
    pub(super) fn run_probe_timers(&mut self) {
        let is_reconnecting =
            self.isolation.awaits_link && self.now < self.isolation.last_contact_at;
        // Like the node, leave any further steps to the next call.
        for _ in 0..=self.limits.probes {
            if self.is_deferred(usize::from(self.config.indirect_probes) + 2) {
                return;
            }
            match self.probes.iter().position(|it| it.step_at.is_some_and(|at| at <= self.now)) {
                Some(index) if is_reconnecting && self.probes[index].is_last_stage() => {
                    self.note("Sleep: the link gets time to come up");
                    self.probes[index].step_at = None;
                }
                Some(index) if self.is_outdated(&self.probes[index]) => {
                    let target = self.probes[index].target;
                    self.cancel_probes(target);
                    self.start_unscheduled_probe(target);
                }
                Some(index) if !self.probes[index].is_last_stage() => self.start_stage(index),
                Some(index) => self.fail_probe(index),
                None if self.now >= self.next_probe_at => self.start_period(),
                None => return,
            }
        }
    }

    pub(super) fn observe_period(&mut self, period: u16) {
        let is_later = period.wrapping_sub(self.latest_period).cast_signed() > 0;
        if self.latest_period == 0 || (period != 0 && is_later) {
            self.latest_period = period;
        }
    }

    /// **Probe rotation**
    fn start_period(&mut self) {
        self.next_probe_at = self.now + self.timers.probe_interval;
        self.update_backoff();
        self.age_partial_view();
        self.metadata.silent_periods += 1;
        let has_space = self.probes.iter().any(|it| !it.is_running() || it.is_unscheduled);
        if self.is_alone() {
            return;
        }
        let next = self.period.checked_add(1).unwrap_or(1);
        if self.latest_period == self.period {
            self.latest_period = next;
        }
        self.period = self.latest_period;
        if self.probes.len() == self.limits.probes && !has_space {
            return;
        }
        let mut ring = self.ids(Member::is_live);
        sort_from(LOCAL.id().sort_key(), &mut ring);
        let (period, others) = (u64::from(self.period), ring.len() as u64);
        let start = NodeId::new(period / others).sort_key() >> 32;
        let offset = ((start + period) % others) as usize;
        if self.period == next && !self.has_partial_view() && self.members[&ring[offset]].is_awake()
        {
            return self.start_probe("Probe rotation", ring[offset], false);
        }
        let mut unclaimed =
            self.sent.iter().filter(|it| !it.is_expected && !it.is_reconnect_ping());
        let pinged = unclaimed.find_map(|sent| {
            let Some(Message::Ping(ping)) = sent.message else { return None };
            self.members.get(&ping.target)?.is_awake().then_some(ping.target)
        });
        if let Some(target) = pinged {
            self.start_probe("Probe rotation: the shuffled list", target, false);
        } else {
            let has_sleeper = self.members.values().any(|it| it.state == State::Asleep);
            assert!(has_sleeper, "Probe rotation: the shuffled list names no member");
        }
    }

    /// **Witness rule**: a member has responded.
    pub(super) fn repeat_probe(&mut self) {
        let has_space = self.probes.len() < self.limits.probes
            || self.probes.iter().any(|it| !it.is_running() || it.is_unscheduled);
        if let Some((repeats, target)) = self.unwitnessed.take_if(|_| has_space) {
            self.start_probe("Witness rule: a repeat", target, false);
            self.probes.last_mut().expect("the repeat").repeats = repeats;
        }
    }

    /// Starts a probe outside the rotation. Only one runs at a time, and it leaves a slot free.
    pub(super) fn start_unscheduled_probe(&mut self, target: NodeId) {
        let running = self.probes.iter().filter(|probe| probe.is_running());
        let has_space = running.clone().count() + 1 < self.limits.probes;
        let is_awake = self.members.get(&target).is_some_and(Member::is_awake);
        if is_awake && has_space && running.clone().all(|probe| !probe.is_unscheduled) {
            self.start_probe("Probes: an unscheduled probe", target, true);
        }
    }

    fn start_probe(&mut self, rule: &'static str, target: NodeId, is_unscheduled: bool) {
        if self.probes.len() == self.limits.probes {
            let failed = self.probes.iter().position(|probe| !probe.is_running());
            let unscheduled = self.probes.iter().position(|probe| probe.is_unscheduled);
            self.probes.remove(failed.or(unscheduled).expect("there is space"));
        }
        let ping = self.expect_probe_ping(rule, target);
        let seq = self.first_seq(ping);
        if let Some(ping) = ping
            && !is_unscheduled
        {
            let has_digest = self.config.tuning_values().anti_entropy && !self.has_partial_view();
            let members = ping.digest.map(|digest| digest.members as usize);
            assert_eq!(members, has_digest.then(|| self.live_count()), "Digests: the members");
        }
        let member = &self.members[&target];
        let ack_timeout = self.timers.member_ack_timeout(member);
        self.probes.push(Probe {
            step_at: Some(self.now + ack_timeout),
            seq,
            target,
            incarnation: member.info_incarnation(),
            ack_timeout,
            min_duration: self.timers.cautious_ack_timeout(member),
            min_duration_if_closed: if self.requires_key() { ack_timeout } else { 0 },
            pinged_at: [self.now; 4],
            is_unscheduled,
            ..Probe::default()
        });
        if member.has_capability(FLAPPING_FLAG) {
            self.expect_host_ping(target);
        }
    }

    /// **Probe stages**
    fn start_stage(&mut self, index: usize) {
        let (now, target) = (self.now, self.probes[index].target);
        let probe = &mut self.probes[index];
        probe.stage += 1;
        // The stored time saturates after a stall of 71 minutes.
        probe.pinged_at[probe.stage] = now.min(probe.pinged_at[0] + Micros::from(u32::MAX));
        self.expect_probe_ping("Probe stages", target);
        if self.postpone(index) {
            return;
        }
        let relays = self.expect_ping_requests(index);
        let member = &self.members[&target];
        let waits = relays.iter().map(|id| self.timers.stage_timeout(&self.members[id], member));
        let probe = &mut self.probes[index];
        probe.end_stage_at(now + waits.max().unwrap_or(self.timers.member_ack_timeout(member)));
        for id in relays {
            let reads_icmp = self.members[&id].has_capability(Capabilities::ICMP.bits());
            probe.relays.push(Relay { id, response: None, reads_icmp });
        }
        if member.is_at(self.address) {
            probe.is_address_reused = true;
        } else if member.has_host_response {
            probe.has_host_response = true;
        } else if !probe.has_host_response && !probe.is_target_gone() {
            if probe.stage > 1 {
                self.detect_congestion(target);
            }
            self.expect_host_ping(target);
        }
    }

    /// **Postponed probe**
    fn postpone(&mut self, index: usize) -> bool {
        let probe = &mut self.probes[index];
        let target = probe.target;
        let tolerance = self.timers.greater_tolerance(&self.members[&target]);
        let end = probe.pinged_at[0] + tolerance.min(MAX_TIME_TO_RESPOND);
        let is_flapping = self.members[&target].has_capability(FLAPPING_FLAG);
        if !is_flapping || !probe.is_target_paused() || self.now >= end {
            return false;
        }
        probe.stage -= 1;
        probe.step_at = Some(end);
        probe.has_host_response = false;
        probe.is_postponed = true;
        probe.is_unscheduled = false;
        let postponed = self.running_probes_of(target).filter(|at| self.probes[*at].is_postponed);
        if postponed.count() > 1 {
            self.probes.remove(index);
        }
        self.note("Postponed probe");
        true
    }

    /// **Relay selection**. Returns the relays that the node has chosen.
    fn expect_ping_requests(&mut self, index: usize) -> Vec<NodeId> {
        let probe = &self.probes[index];
        let target = probe.target;
        let prefers_other_subnets = probe.stage == 1 && !probe.is_port_closed;
        let mut candidates = self.ids(|it| matches!(it.state, State::Alive | State::Swept));
        candidates.retain(|id| *id != target && probe.relays.iter().all(|used| used.id != *id));
        let backoff = self.timers.backoff_for(self.members[&target].tolerance());
        let nack_after = self.timers.least_ack_timeout * (1 + self.timers.health / 2) + backoff;
        let request = Message::PingRequest(PingRequest {
            seq: probe.seq | probe.stage as u32,
            target,
            address: self.members[&target].address(),
            known_state: self.members[&target].stated(),
            nack_after_ms: (nack_after / MILLISECOND) as u32,
        });
        let mut relays = Vec::new();
        let mut count = candidates.len().min(self.config.indirect_probes.into());
        if !self.is_search_reliable(candidates.len()) {
            count = count.min(self.sent.iter().filter(|it| it.message == Some(request)).count());
        }
        for _ in 0..count {
            let sent = self.expect("Probe stages: ping-req", &|sent| sent.message == Some(request));
            let sent = sent.expect("Outbox: a stage waits for space");
            let chosen = candidates.iter().position(|id| sent.is_addressed_to(*id));
            let chosen = chosen.expect("Relay selection: a relay is new, alive and awake");
            relays.push(candidates.remove(chosen));
        }
        let subnets = [self.address.subnet(), self.members[&target].address().subnet()];
        let is_outside = |id: &NodeId| !subnets.contains(&self.members[id].address().subnet());
        let outside = candidates.iter().filter(|id| is_outside(id)).count();
        if prefers_other_subnets && outside > 0 && self.is_search_reliable(outside) {
            assert!(relays.iter().all(is_outside), "Relay selection: other subnets come first");
        }
        relays
    }

    fn expect_probe_ping(&mut self, rule: &'static str, target: NodeId) -> Option<Ping> {
        let member = &self.members[&target];
        self.expect_ping(rule, target, member.address(), member.stated(), true)
    }

    /// **Host ping**
    fn expect_host_ping(&mut self, target: NodeId) {
        let address = self.members[&target].address();
        let closed_port = address.closed_port().expect("every host has one");
        if self.config.host_pings && closed_port != address {
            self.expect_ping("Host ping", target, closed_port, None, false);
        }
    }

    /// **Witness rule**, **Relays as accusers**, **Silence credit** and **Direct notification**
    fn fail_probe(&mut self, index: usize) {
        self.probes[index].step_at = None;
        let probe = &self.probes[index];
        let (target, repeats) = (probe.target, probe.repeats);
        let asked = probe.counted_relays().count();
        let nackers = probe.counted_relays().filter(|relay| relay.response.is_some());
        let nacks = nackers.clone().count();
        let (witnesses, is_marked) = (probe.witnesses(), probe.has_enough_witnesses());
        let mut suspicion = Record {
            accusers: nackers.take(3).map(|relay| relay.id.into()).collect(),
            has_host_response: probe.is_target_paused(),
            ..Record::default()
        };
        if is_marked {
            suspicion.accusers.insert(closed_port_mark());
        }
        let stages = self.now - probe.pinged_at[1];
        let credit = self.timers.silence_credit(&self.members[&target], stages, nacks < asked);
        self.excess_failures += 1;
        if self.excess_failures >= 3 && self.sweep.is_none() {
            self.start_sweep();
            if let Some(sweep) = &mut self.sweep {
                sweep.is_after_failures = true;
            }
        }
        let is_silent = asked > 0 && nacks == 0;
        let lacks_witness = is_silent && repeats < 5;
        if is_silent {
            self.timers.worsen_health();
        }
        if lacks_witness || self.isolation.is_isolated {
            self.events.silent_probes += 1;
            if self.events.silent_probes >= 4 {
                self.warn_of_failing_probes();
            }
        }
        if lacks_witness {
            self.note("Witness rule: no suspicion");
            if self.members[&target].state.status() == Status::Alive {
                self.unwitnessed = self.unwitnessed.max(Some((repeats + 1, target)));
            }
            return;
        }
        if self.isolation.is_isolated {
            return;
        }
        if witnesses == 0 && self.is_holding_down(&self.members[&target]) {
            return self.note("Hold-down");
        }
        if self.accuse(target, suspicion, credit) {
            self.expect("Direct notification", &|sent| {
                sent.message.is_none()
                    && sent.is_addressed_to(target)
                    && sent.first_update == Some(target)
            });
            if credit > 0 {
                self.note("Silence credit");
            }
            if witnesses > 0 {
                self.note(if is_marked { "Closed port: enough witnesses" } else { "Closed port" });
                self.record_closed_port(target);
            }
        }
    }

    /// Returns whether an ack responds to a probe.
    pub(super) fn handle_probe_ack(&mut self, seq: u32, sender: NodeId) -> bool {
        let Some(index) = self.probes.iter().position(|it| it.has_seq(seq)) else { return false };
        let probe = &self.probes[index];
        let is_direct = sender == probe.target;
        let is_relayed = probe.relays.iter().any(|relay| relay.id == sender);
        let is_too_late = !probe.is_running()
            && self.now - probe.pinged_at[0] > (14 * probe.ack_timeout).max(10 * SECOND);
        if is_too_late || !(is_direct || is_relayed) {
            return false;
        }
        let probe = self.probes.remove(index);
        self.unwitnessed.take_if(|it| it.1 == probe.target);
        if is_direct {
            self.events.silent_probes = 0;
            self.check_exchange();
        }
        // The ack of a process that was paused says nothing about the path.
        let was_paused = probe.is_postponed || (probe.has_host_response && !probe.is_running());
        let sample = (is_direct && !was_paused)
            .then(|| self.now - probe.pinged_at[(seq & PING_BITS) as usize])
            .filter(|&sample| sample <= self.now - self.stall_ended_at);
        self.detect_on_time_ack(probe.target, seq & PING_BITS == 0, sample);
        if let Some(sample) = sample {
            if probe.is_running() {
                self.detect_late_ack(sender, sample);
            }
            let member = self.members.get_mut(&sender).expect("a probed member");
            self.timers.record_rtt(member, sample);
        }
        if probe.is_running() {
            self.timers.health = (self.timers.health - 1).max(0);
        }
        match self.excess_failures {
            0 => {}
            1 if self.sweep.is_some_and(|sweep| sweep.is_after_failures) => self.stop_sweep(),
            _ => self.excess_failures -= 1,
        }
        if is_direct || !self.is_outdated(&probe) {
            self.restart_suspicion(probe.target);
        }
        true
    }

    pub(super) fn handle_nack(&mut self, nack: Nack, header: &Header, from: Addr) {
        if nack.reason == NackReason::WrongTarget {
            return self.handle_other_process(nack.seq, header.sender, from);
        }
        let Some(probe) = self.probes.iter_mut().find(|it| it.has_seq(nack.seq)) else { return };
        let is_closed = nack.reason == NackReason::PortUnreachable && !self.config.distrust_icmp;
        let response = if is_closed { Response::PortUnreachable } else { Response::Nack };
        if probe.is_running() && probe.record_response(header.sender, response, self.now) {
            self.record_contact(header);
            self.events.silent_probes = 0;
        }
    }

    /// Handles a response to a probe from a process other than its target.
    fn handle_other_process(&mut self, seq: u32, sender: NodeId, from: Addr) {
        let Some(probe) = self.probes.iter_mut().find(|probe| probe.has_seq(seq)) else { return };
        let is_reused = sender != probe.target && self.members[&probe.target].is_at(from);
        probe.is_address_reused |= is_reused && !self.config.distrust_icmp;
    }

    /// Handles a packet that shows another program at the address of a probe's target.
    pub(super) fn detect_other_program(
        &mut self,
        from: Addr,
        error: PacketError,
        message: Option<Message<Addr>>,
    ) {
        use PacketError::*;
        let is_trusted = !self.requires_key() && !self.config.distrust_icmp;
        match (error, message) {
            (SentBySelf | LocalId, Some(Message::Ping(ping))) => {
                self.handle_other_process(ping.seq, LOCAL.id(), from);
            }
            (Malformed(_) | OtherCluster | UnknownKey(_), _) if is_trusted => {
                let mut running = self.probes.iter_mut().filter(|probe| probe.is_running());
                if let Some(probe) = running.find(|it| self.members[&it.target].is_at(from)) {
                    probe.is_address_reused = true;
                }
            }
            _ => {}
        }
    }

    /// Handles an ICMP error, and returns whether it passes the check of its quote.
    pub(super) fn handle_port_unreachable(&mut self, address: Addr, quote: Quote) -> bool {
        if self.record_host_response(address, quote) {
            return true;
        }
        let is_staying = self.is_active && !self.departure.is_leave_pending();
        if is_staying && self.config.host_pings && self.is_seed_address(address) {
            self.record_response_of_seed_host(address);
        }
        let is_for_probe = match quote {
            Quote::Unavailable => true,
            Quote::TooShort if self.requires_key() => {
                self.note("Evidence from ICMP: with a key, a short quote is rejected");
                return false;
            }
            Quote::TooShort => {
                self.note("Evidence from ICMP: without a key, a short quote counts");
                true
            }
            Quote::Ping { seq, .. } => {
                self.probes.iter().any(|it| it.has_seq(seq))
                    || self.relayed.iter().any(|it| it.seq == seq)
            }
            Quote::Other => return false,
        };
        let overdue = self.find_overdue(address, quote);
        if self.is_active && !self.config.distrust_icmp {
            if let Some(id) = overdue {
                self.note(match self.members[&id].state {
                    State::CrossChecking => "Closed port: a cross-check ping",
                    State::Swept => "Closed port: a ping of a sweep",
                    _ => "Closed port: a last-chance ping",
                });
                self.record_closed_port(id);
            }
            if is_for_probe {
                self.pass_closed_port_to_probes(address);
            }
        }
        is_for_probe || overdue.is_some()
    }

    /// **Host ping**. Returns whether an error responds to one.
    fn record_host_response(&mut self, address: Addr, quote: Quote) -> bool {
        let mut is_host_ping = false;
        for probe in &mut self.probes {
            let is_quoted = match quote {
                Quote::Unavailable | Quote::TooShort => true,
                Quote::Ping { seq, .. } => probe.has_seq(seq),
                Quote::Other => false,
            };
            let port = self.members[&probe.target].address();
            if is_quoted && port != address && port.closed_port() == Some(address) {
                probe.has_host_response = true;
                is_host_ping = true;
            }
        }
        if is_host_ping && quote == Quote::TooShort {
            self.note("Host ping: a short quote counts");
        }
        is_host_ping
    }

    /// Returns the member that an error concerns, among those that are pinged outside a probe
    /// because they have missed an ack.
    fn find_overdue(&self, address: Addr, quote: Quote) -> Option<NodeId> {
        let mut members = self.ids(|it| it.is_at(address));
        sort_from(0, &mut members);
        members.into_iter().find(|&id| {
            let since = match self.members[&id].state {
                State::CrossChecking | State::LastChance(_) => Some(self.members[&id].since),
                State::Swept => self.sweep_repeats_since(),
                _ => None,
            };
            since.is_some_and(|since| match quote {
                Quote::Ping { seq, target } => {
                    target == Some(id) && self.ping_series.get(&(id, since)) == Some(&seq)
                }
                _ => true,
            })
        })
    }

    fn pass_closed_port_to_probes(&mut self, address: Addr) {
        let now = self.now;
        let first = self.probes.iter().find(|it| {
            it.is_running() && !self.is_outdated(it) && self.members[&it.target].is_at(address)
        });
        let probed = first.into_iter().flat_map(|it| self.running_probes_of(it.target));
        for index in probed.collect::<Vec<_>>() {
            self.probes[index].is_port_closed = true;
            self.probes[index].end_stage_if_decided(now);
        }
        self.nack_relayed_pings(address);
        for probe in self.probes.iter_mut().filter(|probe| probe.is_running()) {
            let mut pending = probe.relays.iter().filter(|relay| relay.response.is_none());
            let found =
                pending.find(|it| self.members.get(&it.id).is_some_and(|it| it.is_at(address)));
            let Some(&Relay { id, .. }) = found else { continue };
            probe.record_response(id, Response::Exited, now);
            return self.start_unscheduled_probe(id);
        }
    }

    /// Lets the probes of an alive member go on for its new node info, unless it has refuted,
    /// restarted or moved since they began.
    pub(super) fn continue_probes(
        &mut self,
        target: NodeId,
        incarnation: Option<(u32, u16, u16)>,
        alive_since: Micros,
    ) {
        for probe in self.probes.iter_mut().filter(|it| it.target == target && it.is_running()) {
            if alive_since < probe.pinged_at[0] && probe.incarnation != incarnation {
                probe.incarnation = incarnation;
                self.rules.insert("Probes: a new record does not restart one");
            }
        }
    }

    pub(super) fn cancel_probes(&mut self, target: NodeId) {
        self.unwitnessed.take_if(|it| it.1 == target);
        self.probes.retain(|probe| probe.target != target);
    }

    /// Returns the indexes of the running probes of a member's current node info.
    fn running_probes_of(&self, target: NodeId) -> impl Iterator<Item = usize> {
        (0..self.probes.len()).filter(move |index| {
            let probe = &self.probes[*index];
            probe.target == target && probe.is_running() && !self.is_outdated(probe)
        })
    }

    fn is_outdated(&self, probe: &Probe) -> bool {
        self.members[&probe.target].info_incarnation() != probe.incarnation
    }

    fn requires_key(&self) -> bool {
        self.encryption == Some(EncryptionMode::Require)
    }
}
