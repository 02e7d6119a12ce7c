//! The rule **Nacks**: what the node does as a relay.

use swim_protocol::wire::{Ack, Message, Nack, NackReason, Packet, Ping, PingRequest};
use swim_protocol::{NodeId, Status};

use super::members::State;
use super::timers::{MILLISECOND, SECOND};
use super::{Micros, Model, rank};
use crate::node::setup::{Addr, LOCAL, is_address_allowed};

#[derive(Clone, Copy)]
pub struct RelayedPing {
    /// The sequence number of the node's own pings.
    pub seq: u32,
    requester: Addr,
    is_requester_listed: bool,
    /// The seconds in the timestamp of an encrypted request.
    sent_at: Option<u64>,
    arrived_at: Micros,
    /// The request, with the address that is pinged.
    request: PingRequest<Addr>,
    second_ping_at: Option<Micros>,
    nack_at: Option<Micros>,
    expires_at: Micros,
}

impl RelayedPing {
    pub fn delay(&mut self, by: Micros) {
        self.second_ping_at.iter_mut().chain(&mut self.nack_at).for_each(|at| *at += by);
        self.expires_at += by;
    }

    pub fn deadline(&self) -> Option<Micros> {
        self.second_ping_at.into_iter().chain(self.nack_at).min()
    }

    /// Returns whether the request was 0.9 s older on arrival than one that arrives `now`.
    fn seems_replayed(&self, fresh_sent_at: Option<u64>, now: Micros) -> bool {
        self.sent_at.zip(fresh_sent_at).is_some_and(|(own, fresh)| {
            let sent_earlier = (fresh as Micros - own as Micros) * SECOND;
            sent_earlier - (now - self.arrived_at) >= 900 * MILLISECOND
        })
    }

    /// Returns whose share the request uses. All unlisted requesters have one share together.
    fn share(&self) -> Option<Addr> {
        self.is_requester_listed.then_some(self.requester)
    }
}

impl Model {
    pub(super) fn handle_ping_request(
        &mut self,
        mut request: PingRequest<Addr>,
        sender: NodeId,
        requester: Addr,
        sent_at: Option<u64>,
    ) {
        if request.target == LOCAL.id() {
            if let Some(known) = request.known_state {
                self.handle_own_state(known.incarnation, known.status, sender);
            }
            return;
        }
        if self.is_asleep() {
            return;
        }
        let target = self.members.get(&request.target);
        let known = request.known_state.map(|known| rank(known.incarnation));
        if let Some(target) = target {
            let has_left = known.is_some_and(|known| known <= rank(target.incarnation));
            if target.state == State::Asleep || (target.state == State::Left && has_left) {
                return;
            }
            if target.is_live() && known.is_some() && known <= target.info_incarnation() {
                request.address = target.address();
            }
        } else if let Some(known) = request.known_state
            && self.remembers_leave(request.target, known.incarnation)
        {
            return;
        }
        if !is_address_allowed(&request.address) {
            return;
        }
        let duplicate = self.relayed.iter().find(|it| {
            (it.requester, it.request.seq, it.request.target)
                == (requester, request.seq, request.target)
        });
        if let Some(&RelayedPing { request, .. }) = duplicate {
            self.expect_relayed_ping(request);
            return;
        }
        let is_requester_listed = self.members.get(&sender).is_some_and(|it| it.is_at(requester));
        if !self.free_relay_slot(is_requester_listed.then_some(requester), sent_at) {
            return;
        }
        let target = self.members.get(&request.target);
        let rtt = target.and_then(|target| self.timers.rtt(target));
        let ack_timeout = self.timers.ack_timeout(rtt, target.map_or(u8::MAX, |it| it.tolerance()));
        let interval = self.timers.probe_interval;
        let requested = Micros::from(request.nack_after_ms) * MILLISECOND;
        let id_check_wait = if request.target == sender { 2 * rtt.unwrap_or(0) } else { 0 };
        let wait = requested.max(ack_timeout).max(id_check_wait);
        let nack_after = (requested > 0).then_some(wait.min(9 * interval));
        let ping = self.expect_relayed_ping(request);
        let seq = self.first_seq(ping);
        self.relayed.push(RelayedPing {
            seq,
            requester,
            is_requester_listed,
            sent_at,
            arrived_at: self.now,
            request,
            second_ping_at: Some(self.now + (ack_timeout - rtt.unwrap_or(0)).max(0) / 2),
            nack_at: nack_after.map(|wait| self.now + wait),
            expires_at: self.now + interval.max(nack_after.unwrap_or(0)),
        });
    }

    /// Returns whether a request gets a slot, which it may take from one that seems replayed.
    fn free_relay_slot(&mut self, share: Option<Addr>, sent_at: Option<u64>) -> bool {
        let used = self.relayed.iter().filter(|relayed| relayed.share() == share).count();
        let is_share_used = used >= self.limits.relayed.div_ceil(3);
        if !is_share_used && self.relayed.len() < self.limits.relayed {
            return true;
        }
        let replay = self.relayed.iter().position(|it| {
            (!is_share_used || it.share() == share) && it.seems_replayed(sent_at, self.now)
        });
        if let Some(index) = replay {
            self.note("Nacks: a fresh request displaces a replay");
            self.relayed.swap_remove(index);
            return true;
        }
        self.note(if is_share_used {
            "Nacks: the requester has used its share"
        } else {
            "Nacks: too many requests"
        });
        false
    }

    pub(super) fn run_relay_timers(&mut self) {
        let now = self.now;
        while !self.is_deferred(1) {
            let due = self.relayed.iter_mut().find(|it| it.deadline().is_some_and(|at| at <= now));
            let Some(due) = due else { return self.relayed.retain(|it| it.expires_at > now) };
            due.second_ping_at = None;
            let is_nack_due = due.nack_at.take_if(|at| *at <= now).is_some();
            let relayed = *due;
            if is_nack_due {
                self.expect_nack(&relayed, NackReason::Timeout);
            } else {
                self.expect_relayed_ping(relayed.request);
            }
        }
    }

    /// Returns whether an ack responds to a relayed ping.
    pub(super) fn handle_relayed_ack(&mut self, seq: u32, packet: &Packet<'_, Addr>) -> bool {
        let sender = packet.header.sender;
        let found = self.relayed.iter().position(|it| (it.seq, it.request.target) == (seq, sender));
        let Some(index) = found else { return false };
        let RelayedPing { requester, request, .. } = self.relayed.swap_remove(index);
        let ack = Message::Ack(Ack::new(request.seq));
        let record = packet.updates().find(|update| update.id == sender);
        if record.is_some_and(|it| it.state.status == Status::Left) {
            let is_forwarded = self.sent.iter().any(|sent| sent.message == Some(ack));
            assert!(!is_forwarded, "Nacks: the ack of a leaving target is forwarded");
            return true;
        }
        self.expect("Nacks: forwarded ack", &|sent| {
            (sent.to, sent.message) == (requester, Some(ack))
        });
        true
    }

    /// Passes "port unreachable" on to the requesters of pings to `address`.
    pub(super) fn nack_relayed_pings(&mut self, address: Addr) {
        while let Some(index) = self.relayed.iter().position(|it| it.request.address == address) {
            let relayed = self.relayed.swap_remove(index);
            self.expect_nack(&relayed, NackReason::PortUnreachable);
        }
    }

    fn expect_relayed_ping(&mut self, request: PingRequest<Addr>) -> Option<Ping> {
        let PingRequest { target, address, known_state, .. } = request;
        self.expect_ping("Nacks: relayed ping", target, address, known_state, false)
    }

    fn expect_nack(&mut self, relayed: &RelayedPing, reason: NackReason) {
        let nack = Message::Nack(Nack { seq: relayed.request.seq, reason });
        self.expect("Nacks", &|sent| (sent.to, sent.message) == (relayed.requester, Some(nack)));
    }
}
