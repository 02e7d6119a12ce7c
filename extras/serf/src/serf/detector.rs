//! Finds out which members do not answer: SWIM, section 3.1, with the health of Lifeguard.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::Instant;

use super::members::Row;
use super::proof::PROOF_INTERVAL;
use super::watchdog::Sign;
use super::{Serf, encode};
use crate::wire::memberlist::{Accusation, Message, NACKS, Ping};
use crate::wire::stream::State;

/// How often a member is probed.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// After this time without an answer, others are asked to ping the target.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// When a relay says that the target does not answer. memberlist waits 100 ms longer: then the
/// requester does not wait any more.
const NACK_TIMEOUT: Duration = Duration::from_millis(400);
/// Members that are asked to ping a silent target.
pub(super) const INDIRECT_PINGS: usize = 3;
/// Maximum number of pings for others that are in flight. Beyond it, requests are ignored.
const RELAYS_MAX: usize = 256;
/// The worst health: then a probe may take eight times as long.
const HEALTH_MAX: u32 = 7;

/// What the detector waits for.
#[derive(Debug)]
pub(super) struct Detector {
    probe_at: Instant,
    probe: Option<Probe>,
    /// The members to probe, in random order. The next one is the last.
    order: Vec<Arc<str>>,
    /// 0 if this member works well. Grows with each sign that it is slow itself.
    health: u32,
    relays: BTreeMap<u32, Relay>,
}

/// A ping that is not answered yet.
#[derive(Debug)]
struct Probe {
    sequence: u32,
    target: Arc<str>,
    sent_at: Instant,
    deadline: Instant,
    is_indirect: bool,
    /// Relays that have not said yet that they do not reach the target.
    silent_relays: u32,
}

/// A ping for another member.
#[derive(Debug)]
struct Relay {
    /// The number of the request.
    sequence: u32,
    requester: SocketAddr,
    wants_nack: bool,
    deadline: Instant,
}

impl Detector {
    pub(super) fn new(now: Instant) -> Self {
        let (probe, order, relays) = (None, Vec::new(), BTreeMap::new());
        Self { probe_at: now, probe, order, health: 0, relays }
    }

    pub(super) fn deadline(&self) -> Instant {
        let probe = self.probe.as_ref().map_or(self.probe_at, |probe| match probe.is_indirect {
            true => probe.deadline,
            false => probe.sent_at.after(PROBE_TIMEOUT),
        });
        self.relays.values().map(|relay| relay.deadline).fold(probe, Instant::min)
    }

    /// The number of the ping that is not answered yet.
    #[cfg(test)]
    pub fn probed(&self) -> Option<u32> {
        self.probe.as_ref().map(|probe| probe.sequence)
    }

    /// This member is slow, or its network is.
    pub(super) fn degrade(&mut self, signs: u32) {
        self.health = self.health.saturating_add(signs).min(HEALTH_MAX);
    }
}

impl Serf {
    /// This process has stood still. Answers that it did not read are not missing.
    pub(super) fn resume(&mut self, pause: Duration, now: Instant) {
        self.detector.probe = None;
        self.detector.relays.clear();
        if let Some(watchdog) = &mut self.watchdog {
            watchdog.reset();
        }
        let rows = self.members.0.values_mut();
        rows.flat_map(|row| &mut row.suspicion).for_each(|suspicion| suspicion.delay(pause));
        // The others may have declared this member dead.
        self.push_pull_at = now;
    }

    pub(super) fn run_detector(&mut self, now: Instant) {
        self.run_probe(now);
        self.run_relays(now);
        let is_due = |row: &&Row| row.suspicion.as_ref().is_some_and(|it| it.deadline() <= now);
        let due = self.members.others().filter(is_due).map(|row| Arc::clone(&row.name));
        for name in due.collect::<Vec<_>>() {
            self.report_death(&name, now);
        }
    }

    fn run_probe(&mut self, now: Instant) {
        if let Some(probe) = &self.detector.probe {
            if now >= probe.deadline {
                self.fail_probe(now);
            } else if !probe.is_indirect && now >= probe.sent_at.after(PROBE_TIMEOUT) {
                self.ask_relays();
            }
        }
        if self.detector.probe.is_none() && now >= self.detector.probe_at {
            self.detector.probe_at = now.after(PROBE_INTERVAL);
            self.probe_next(now);
        }
    }

    fn probe_next(&mut self, now: Instant) {
        let Some(target) = self.next_target() else { return };
        let Some(row) = self.members.get(&target) else { return };
        let (address, is_proven, report) = (row.address, row.is_proven, self.report(row));
        let sequence = self.random.u32(..);
        let windows = self.detector.health.saturating_add(1);
        self.detector.probe = Some(Probe {
            sequence,
            target: Arc::clone(&target),
            sent_at: now,
            deadline: now.after(PROBE_INTERVAL.saturating_mul(windows)),
            is_indirect: false,
            silent_relays: 0,
        });
        let ping = encode(&Message::Ping(self.ping(sequence, &target)));
        let messages: Vec<_> = [ping].into_iter().chain(report).collect();
        if is_proven {
            self.send_with_gossip(address, messages);
        } else {
            self.proofs.pings.insert(sequence, (address, now));
            self.send(address, &messages);
        }
    }

    /// The next live member of the order; a new order begins when all had their turn.
    fn next_target(&mut self) -> Option<Arc<str>> {
        for _ in 0..2 {
            while let Some(name) = self.detector.order.pop() {
                if self.members.get(&name).is_some_and(|row| row.is_live() && !row.is_local) {
                    return Some(name);
                }
            }
            let live = self.members.live_others().map(|row| Arc::clone(&row.name));
            self.detector.order = live.collect();
            self.random.shuffle(&mut self.detector.order);
        }
        None
    }

    fn ask_relays(&mut self) {
        let Some(probe) = &mut self.detector.probe else { return };
        probe.is_indirect = true;
        let (sequence, target) = (probe.sequence, Arc::clone(&probe.target));
        // Relays know the number too, so it proves nothing any more.
        self.proofs.pings.remove(&sequence);
        let asked = self.send_indirect_pings(sequence, &target);
        if let Some(probe) = &mut self.detector.probe {
            probe.silent_relays = asked;
        }
        self.ping_over_tcp(sequence, &target);
    }

    /// Asks random members to ping another one. Returns their number.
    pub(super) fn send_indirect_pings(&mut self, sequence: u32, target: &str) -> u32 {
        let Some(row) = self.members.get(target) else { return 0 };
        let address = row.address;
        let is_fit =
            |row: &Row| row.state == State::Alive && &*row.name != target && row.speaks(NACKS);
        let relays = self.members.random(&mut self.random, INDIRECT_PINGS, is_fit);
        let relays: Vec<_> = relays.iter().map(|row| row.address).collect();
        let ping = self.ping(sequence, target);
        let request = [encode(&Message::IndirectPing { ping, target: address, wants_nack: true })];
        relays.iter().for_each(|relay| self.send(*relay, &request));
        relays.len() as u32
    }

    fn fail_probe(&mut self, now: Instant) {
        let Some(probe) = self.detector.probe.take() else { return };
        // Lifeguard, section IV-A: if even relays are silent, this member may be cut off.
        self.detector.degrade(if probe.is_indirect { probe.silent_relays } else { 1 });
        let Some(row) = self.members.get(&probe.target) else { return };
        let (incarnation, from) = (row.incarnation, Arc::clone(&self.name));
        self.apply_suspect(Accusation { node: &probe.target, incarnation, from: &from }, now);
    }

    pub(super) fn handle_ack(&mut self, sequence: u32, now: Instant) {
        if let Some((address, sent_at)) = self.proofs.pings.remove(&sequence)
            && now.since(sent_at) < PROOF_INTERVAL
        {
            self.prove(address, now);
        }
        if let Some(relay) = self.detector.relays.remove(&sequence) {
            self.send(relay.requester, &[encode(&Message::Ack { sequence: relay.sequence })]);
        }
        if self.detector.probe.take_if(|probe| probe.sequence == sequence).is_some() {
            self.detector.health = self.detector.health.saturating_sub(1);
        }
        if let Some(watchdog) = &mut self.watchdog {
            watchdog.forget(sequence);
        }
    }

    pub(super) fn handle_nack(&mut self, sequence: u32, now: Instant) {
        if let Some(probe) = self.detector.probe.as_mut().filter(|it| it.sequence == sequence) {
            probe.silent_relays = probe.silent_relays.saturating_sub(1);
        }
        self.handle_sign(sequence, Sign::Nack, now);
    }

    pub(super) fn answer_ping(&mut self, from: SocketAddr, ping: Ping<'_>) {
        if !self.members.get(ping.node).is_some_and(|row| row.is_local) {
            return;
        }
        let mut answer = vec![encode(&Message::Ack { sequence: ping.sequence })];
        let Some((name, source)) = ping.source.filter(|(_, source)| self.is_member_at(*source))
        else {
            // No packet goes to an address that only the packet names.
            return self.send(from, &answer);
        };
        if !self.is_proven_at(source) {
            return self.send(source, &answer);
        }
        // A member that is alive after all learns of the report, so that it can refute at once.
        answer.extend(self.members.get(name).and_then(|row| self.report(row)));
        self.send_with_gossip(source, answer);
    }

    /// What this member says of another one that does not answer.
    fn report(&self, row: &Row) -> Option<Vec<u8>> {
        let accusation =
            Accusation { node: &row.name, incarnation: row.incarnation, from: &self.name };
        match row.state {
            State::Suspect => Some(encode(&Message::Suspect(accusation))),
            State::Dead => Some(encode(&Message::Dead(accusation))),
            State::Alive | State::Left => None,
        }
    }

    /// Pings the target of another member, if it is a member too: otherwise any packet could be
    /// sent from here to any address.
    pub(super) fn relay_ping(
        &mut self,
        from: SocketAddr,
        ping: Ping<'_>,
        target: SocketAddr,
        wants_nack: bool,
        now: Instant,
    ) {
        let source = ping.source.map(|(_, source)| source).filter(|it| self.is_member_at(*it));
        if self.detector.relays.len() >= RELAYS_MAX || !self.is_member_at(target) {
            return;
        }
        let sequence = if self.is_proven_at(target) {
            let sequence = self.random.u32(..);
            let ping = encode(&Message::Ping(self.ping(sequence, ping.node)));
            self.send(target, &[ping]);
            Some(sequence)
        } else {
            self.ask_for_proof(target, now)
        };
        let Some(sequence) = sequence else { return };
        let relay = Relay {
            sequence: ping.sequence,
            requester: source.unwrap_or(from),
            wants_nack,
            deadline: now.after(NACK_TIMEOUT),
        };
        self.detector.relays.insert(sequence, relay);
    }

    fn run_relays(&mut self, now: Instant) {
        let mut nacks = Vec::new();
        self.detector.relays.retain(|_, relay| {
            let is_late = relay.deadline <= now;
            nacks
                .extend((is_late && relay.wants_nack).then_some((relay.requester, relay.sequence)));
            !is_late
        });
        for (requester, sequence) in nacks {
            self.send(requester, &[encode(&Message::Nack { sequence })]);
        }
    }

    pub(super) fn ping<'a>(&'a self, sequence: u32, node: &'a str) -> Ping<'a> {
        let own = self.members.get(&self.name);
        let source = own.map(|row| (&*self.name, row.address));
        Ping { sequence, node, source }
    }
}
