//! The failure detector: direct and indirect probes (SWIM, section 3.1), with Lifeguard's local
//! health awareness.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::Instant;

use super::address_verification::VERIFICATION_INTERVAL;
use super::member_table::MemberRow;
use super::peer_crash_watchdog::CrashEvidence;
use super::{Serf, encode_memberlist_message};
use crate::wire::memberlist::{Accusation, MIN_NACK_VERSION, Message, Ping};
use crate::wire::stream::NodeState;

/// The interval between probes.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for a direct ack before starting an indirect probe (ping-req).
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a relay waits for the target's ack before it sends a nack. memberlist waits 100 ms
/// longer, but a nack sent that late arrives after the requester has given up.
const NACK_TIMEOUT: Duration = Duration::from_millis(400);
/// The number of relays that are asked to ping an unresponsive target.
pub(super) const INDIRECT_PING_FANOUT: usize = 3;
/// The maximum number of pings in flight on behalf of other members. Further indirect ping requests
/// are ignored.
const MAX_RELAYED_PINGS: usize = 256;
/// The worst local health score, at which a probe may take eight times as long as usual.
const MAX_HEALTH_SCORE: u32 = 7;

/// The state of the failure detector: the current probe, and the pings relayed for other members.
#[derive(Debug)]
pub(super) struct FailureDetector {
    probe_at: Instant,
    probe: Option<PendingProbe>,
    /// The members that remain to be probed in this round, in random order. Targets are popped from
    /// the end.
    probe_order: Vec<Arc<str>>,
    /// Lifeguard's local health score. It is 0 when this member is healthy, and increases with each
    /// indication that this member itself is slow.
    health_score: u32,
    relays: BTreeMap<u32, RelayedPing>,
}

/// A probe that has not been acked yet.
#[derive(Debug)]
struct PendingProbe {
    sequence: u32,
    target: Arc<str>,
    sent_at: Instant,
    deadline: Instant,
    is_indirect: bool,
    /// The number of relays that have not sent a nack yet.
    missing_nacks: u32,
}

/// A ping that was sent on behalf of another member, as part of an indirect probe.
#[derive(Debug)]
struct RelayedPing {
    /// The sequence number of the requester's indirect ping.
    sequence: u32,
    requester: SocketAddr,
    wants_nack: bool,
    deadline: Instant,
}

impl FailureDetector {
    pub(super) fn new(now: Instant) -> Self {
        let (probe, probe_order, relays) = (None, Vec::new(), BTreeMap::new());
        Self { probe_at: now, probe, probe_order, health_score: 0, relays }
    }

    pub(super) fn deadline(&self) -> Instant {
        let probe = self.probe.as_ref().map_or(self.probe_at, |probe| match probe.is_indirect {
            true => probe.deadline,
            false => probe.sent_at.saturating_add(PROBE_TIMEOUT),
        });
        self.relays.values().map(|relay| relay.deadline).fold(probe, Instant::min)
    }

    /// Returns the sequence number of the probe that is awaiting an ack.
    #[cfg(test)]
    pub fn pending_probe_sequence(&self) -> Option<u32> {
        self.probe.as_ref().map(|probe| probe.sequence)
    }

    /// Worsens the local health score by `amount`, after evidence that this member or its network
    /// is slow.
    pub(super) fn degrade_local_health(&mut self, amount: u32) {
        self.health_score = self.health_score.saturating_add(amount).min(MAX_HEALTH_SCORE);
    }
}

impl Serf {
    /// Recovers after this process was stalled for `pause`. Cancels pending pings and extends
    /// suspicions, because acks may have arrived without being read.
    pub(super) fn resume_after_stall(&mut self, pause: Duration, now: Instant) {
        self.detector.probe = None;
        self.detector.relays.clear();
        if let Some(watchdog) = &mut self.watchdog {
            watchdog.discard_pending_pings();
        }
        let rows = self.members.0.values_mut();
        rows.flat_map(|row| &mut row.suspicion)
            .for_each(|suspicion| suspicion.extend_timeout(pause));
        // Start a push/pull now, because other members may have declared this member dead during
        // the stall.
        self.push_pull_at = now;
    }

    pub(super) fn handle_detector_timers(&mut self, now: Instant) {
        self.handle_probe_timers(now);
        self.expire_relayed_pings(now);
        let is_due =
            |row: &&MemberRow| row.suspicion.as_ref().is_some_and(|it| it.deadline() <= now);
        let due = self.members.remote_members().filter(is_due).map(|row| Arc::clone(&row.name));
        for name in due.collect::<Vec<_>>() {
            self.declare_and_broadcast_dead(&name, now);
        }
    }

    fn handle_probe_timers(&mut self, now: Instant) {
        if let Some(probe) = &self.detector.probe {
            if now >= probe.deadline {
                self.fail_probe(now);
            } else if !probe.is_indirect && now >= probe.sent_at.saturating_add(PROBE_TIMEOUT) {
                self.start_indirect_probe();
            }
        }
        if self.detector.probe.is_none() && now >= self.detector.probe_at {
            self.detector.probe_at = now.saturating_add(PROBE_INTERVAL);
            self.start_next_probe(now);
        }
    }

    fn start_next_probe(&mut self, now: Instant) {
        let Some(target) = self.next_probe_target() else { return };
        let Some(row) = self.members.get(&target) else { return };
        let (address, is_verified, accusation) =
            (row.address, row.is_verified, self.encode_suspect_or_dead(row));
        let sequence = self.random.u32(..);
        let windows = self.detector.health_score.saturating_add(1);
        self.detector.probe = Some(PendingProbe {
            sequence,
            target: Arc::clone(&target),
            sent_at: now,
            deadline: now.saturating_add(PROBE_INTERVAL.saturating_mul(windows)),
            is_indirect: false,
            missing_nacks: 0,
        });
        let ping = encode_memberlist_message(&Message::Ping(self.build_ping(sequence, &target)));
        let messages: Vec<_> = [ping].into_iter().chain(accusation).collect();
        if is_verified {
            self.send_with_gossip(address, messages);
        } else {
            self.verifications.pings.insert(sequence, (address, now));
            self.send(address, &messages);
        }
    }

    /// Returns the next live member to probe. The probe order is reshuffled after each complete
    /// round.
    fn next_probe_target(&mut self) -> Option<Arc<str>> {
        for _ in 0..2 {
            while let Some(name) = self.detector.probe_order.pop() {
                if self.members.get(&name).is_some_and(|row| row.is_live() && !row.is_local) {
                    return Some(name);
                }
            }
            let live = self.members.live_remote_members().map(|row| Arc::clone(&row.name));
            self.detector.probe_order = live.collect();
            self.random.shuffle(&mut self.detector.probe_order);
        }
        None
    }

    fn start_indirect_probe(&mut self) {
        let Some(probe) = &mut self.detector.probe else { return };
        probe.is_indirect = true;
        let (sequence, target) = (probe.sequence, Arc::clone(&probe.target));
        // The relays also learn the sequence number and could send the ack themselves, so an ack no
        // longer proves that the target receives packets at its address.
        self.verifications.pings.remove(&sequence);
        let asked = self.send_indirect_pings(sequence, &target);
        if let Some(probe) = &mut self.detector.probe {
            probe.missing_nacks = asked;
        }
        self.ping_over_tcp(sequence, &target);
    }

    /// Asks random members to ping `target`, and returns how many were asked.
    pub(super) fn send_indirect_pings(&mut self, sequence: u32, target: &str) -> u32 {
        let Some(row) = self.members.get(target) else { return 0 };
        let address = row.address;
        let is_eligible = |row: &MemberRow| {
            row.state == NodeState::Alive
                && &*row.name != target
                && row.supports_version(MIN_NACK_VERSION)
        };
        let relays =
            self.members.choose_random(&mut self.random, INDIRECT_PING_FANOUT, is_eligible);
        let relays: Vec<_> = relays.iter().map(|row| row.address).collect();
        let ping = self.build_ping(sequence, target);
        let request = [encode_memberlist_message(&Message::IndirectPing {
            ping,
            target: address,
            wants_nack: true,
        })];
        relays.iter().for_each(|relay| self.send(*relay, &request));
        relays.len() as u32
    }

    fn fail_probe(&mut self, now: Instant) {
        let Some(probe) = self.detector.probe.take() else { return };
        // If the relays sent no nacks either, the fault is probably with this member rather than
        // with the target (Lifeguard, section IV-A).
        self.detector.degrade_local_health(if probe.is_indirect { probe.missing_nacks } else { 1 });
        let Some(row) = self.members.get(&probe.target) else { return };
        let (incarnation, from) = (row.incarnation, Arc::clone(&self.name));
        self.apply_suspect(Accusation { node: &probe.target, incarnation, from: &from }, now);
    }

    pub(super) fn handle_ack(&mut self, sequence: u32, now: Instant) {
        if let Some((address, sent_at)) = self.verifications.pings.remove(&sequence)
            && now.saturating_duration_since(sent_at) < VERIFICATION_INTERVAL
        {
            self.mark_verified(address, now);
        }
        if let Some(relay) = self.detector.relays.remove(&sequence) {
            self.send(
                relay.requester,
                &[encode_memberlist_message(&Message::Ack { sequence: relay.sequence })],
            );
        }
        if self.detector.probe.take_if(|probe| probe.sequence == sequence).is_some() {
            self.detector.health_score = self.detector.health_score.saturating_sub(1);
        }
        self.handle_watchdog_ack(sequence, now);
    }

    pub(super) fn handle_nack(&mut self, sequence: u32, now: Instant) {
        if let Some(probe) = self.detector.probe.as_mut().filter(|it| it.sequence == sequence) {
            probe.missing_nacks = probe.missing_nacks.saturating_sub(1);
        }
        self.handle_crash_evidence(sequence, CrashEvidence::Nack, now);
    }

    pub(super) fn handle_ping(&mut self, from: SocketAddr, ping: Ping<'_>) {
        if !self.members.get(ping.node).is_some_and(|row| row.is_local) {
            return;
        }
        let mut messages =
            vec![encode_memberlist_message(&Message::Ack { sequence: ping.sequence })];
        let Some((name, source)) =
            ping.source.filter(|(_, source)| self.is_member_address(*source))
        else {
            // Send the ack to the packet's actual sender. The source address inside the ping does
            // not belong to a member, and could be forged.
            return self.send(from, &messages);
        };
        if !self.is_verified_address(source) {
            return self.send(source, &messages);
        }
        // If the sender is considered suspect or dead, tell it so that it can refute immediately.
        messages.extend(self.members.get(name).and_then(|row| self.encode_suspect_or_dead(row)));
        self.send_with_gossip(source, messages);
    }

    /// Encodes a suspect or dead message for a member in one of those states, or returns `None`
    /// otherwise.
    fn encode_suspect_or_dead(&self, row: &MemberRow) -> Option<Vec<u8>> {
        let accusation =
            Accusation { node: &row.name, incarnation: row.incarnation, from: &self.name };
        match row.state {
            NodeState::Suspect => Some(encode_memberlist_message(&Message::Suspect(accusation))),
            NodeState::Dead => Some(encode_memberlist_message(&Message::Dead(accusation))),
            NodeState::Alive | NodeState::Left => None,
        }
    }

    /// Handles an indirect ping request by pinging the target. The target must be a known member,
    /// or else an attacker could make this node send packets to any address.
    pub(super) fn handle_indirect_ping(
        &mut self,
        from: SocketAddr,
        ping: Ping<'_>,
        target: SocketAddr,
        wants_nack: bool,
        now: Instant,
    ) {
        let source = ping.source.map(|(_, source)| source).filter(|it| self.is_member_address(*it));
        if self.detector.relays.len() >= MAX_RELAYED_PINGS || !self.is_member_address(target) {
            return;
        }
        let sequence = if self.is_verified_address(target) {
            let sequence = self.random.u32(..);
            let ping =
                encode_memberlist_message(&Message::Ping(self.build_ping(sequence, ping.node)));
            self.send(target, &[ping]);
            Some(sequence)
        } else {
            self.send_verification_ping(target, now)
        };
        let Some(sequence) = sequence else { return };
        let relay = RelayedPing {
            sequence: ping.sequence,
            requester: source.unwrap_or(from),
            wants_nack,
            deadline: now.saturating_add(NACK_TIMEOUT),
        };
        self.detector.relays.insert(sequence, relay);
    }

    fn expire_relayed_pings(&mut self, now: Instant) {
        let mut nacks = Vec::new();
        self.detector.relays.retain(|_, relay| {
            let is_expired = relay.deadline <= now;
            nacks.extend(
                (is_expired && relay.wants_nack).then_some((relay.requester, relay.sequence)),
            );
            !is_expired
        });
        for (requester, sequence) in nacks {
            self.send(requester, &[encode_memberlist_message(&Message::Nack { sequence })]);
        }
    }

    pub(super) fn build_ping<'a>(&'a self, sequence: u32, node: &'a str) -> Ping<'a> {
        let local = self.members.get(&self.name);
        let source = local.map(|row| (&*self.name, row.address));
        Ping { sequence, node, source }
    }
}
