//! The section "Gossip".
//!
//! A packet's first update may be its subject, such as a correction, which need not count as a
//! transmission. So the model keeps a lower and an upper bound on the remaining transmissions.

use std::collections::BTreeMap;

use swim_protocol::wire::{DigestComparison, Message, Packet, Update};
use swim_protocol::{NodeId, Status};

use super::members::{Member, Record, State};
use super::{Input, Micros, Model, NodeView, Sent, Step, micros};
use crate::node::setup::{Addr, LOCAL};

/// A packet of this length may have no space for more piggybacked updates.
const FULL_PACKET_LEN: usize = 500;
const MAX_UPDATE_LEN: usize = 72;

/// Whether a change to the table is passed on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Spread {
    Gossiped,
    /// It depends on the state of anti-entropy.
    Optional,
    Silent,
}

#[derive(Default)]
pub struct Gossip {
    /// The latest time for the next round.
    pub round_by: Option<Micros>,
    at_least: BTreeMap<NodeId, u8>,
    at_most: BTreeMap<NodeId, u8>,
    /// Since when the node could have sent rounds, but has not.
    idle_since: Micros,
}

impl Model {
    /// **Piggybacking**
    pub(super) fn queue_gossip(&mut self, id: NodeId, spread: Spread) {
        if spread != Spread::Silent {
            self.gossip.at_most.insert(id, self.transmissions());
        }
        if spread == Spread::Gossiped {
            self.gossip.at_least.insert(id, self.transmissions());
        }
    }

    /// **Eager gossip**
    pub(super) fn expect_eager_round(&mut self) {
        // Four whole ticks lie between the ends of six intervals.
        if self.now - self.gossip.idle_since > 6 * micros(self.config.gossip_interval) {
            self.note("Eager gossip");
            self.gossip.round_by = Some(self.now);
        }
    }

    /// A peer whose digest differs may be sent recent tombstones again.
    pub(super) fn handle_digest(&mut self, result: DigestComparison) {
        if let DigestComparison::Differs { .. } = result {
            for id in self.ids(|member| !member.is_live()) {
                self.queue_gossip(id, Spread::Optional);
            }
        }
    }

    /// Returns how often an update is sent in a cluster of fewer than 100.
    fn transmissions(&self) -> u8 {
        (2 * self.config.retransmit_multiplier).max(self.config.gossip_nodes)
    }

    pub(super) fn check_gossip(
        &mut self,
        step: &Step<'_>,
        packets: &[Packet<'_, Addr>],
        node: &NodeView<'_>,
    ) {
        if node.local.incarnation != self.incarnation {
            self.queue_gossip(LOCAL.id(), Spread::Gossiped);
        }
        // Updates that must not be passed on still use up their transmissions.
        let is_alone = self.is_alone();
        self.gossip.at_least.retain(|id, _| match self.members.get(id) {
            _ if is_alone => false,
            Some(member) => {
                let is_withheld = member.is_stale && member.state.status() == Status::Alive;
                !is_withheld && !member.is_presumed_dead()
            }
            None => *id == LOCAL.id(),
        });
        let is_timeout = matches!(step.input, Input::Timeout);
        let has_round = is_timeout && self.check_round();
        for (index, packet) in packets.iter().enumerate() {
            self.check_piggybacking(self.sent[index], step.sent[index].0.len, packet, is_timeout);
        }

        let interval = micros(self.config.gossip_interval);
        let has_rounds =
            self.is_active && interval > 0 && self.members.values().any(Member::is_awake);
        if has_round || !has_rounds || matches!(step.input, Input::Rejoin) {
            self.gossip.idle_since = self.now;
            self.gossip.round_by = None;
        }
        if !has_rounds || self.gossip.at_least.is_empty() {
            self.gossip.round_by = None;
        } else {
            let round_by = *self.gossip.round_by.get_or_insert(self.now + interval);
            assert!(!is_timeout || round_by > self.now, "Gossip rounds: a round is missing");
        }
    }

    /// **Gossip rounds**. Returns whether the node has sent one.
    fn check_round(&mut self) -> bool {
        let window = micros(self.config.tuning_values().gossip_to_dead_time);
        let mut candidates = self.ids(|it| {
            let has_just_died = it.state.status() == Status::Dead && self.now - it.since <= window;
            it.is_awake() || (has_just_died && it.info.is_some())
        });
        let wanted = candidates.len().min(self.config.gossip_nodes.into());
        let mut count = 0;
        for sent in self.sent.iter_mut().filter(|it| !it.is_expected && it.message.is_none()) {
            let chosen = candidates.iter().position(|id| sent.is_addressed_to(*id));
            candidates.remove(chosen.expect("Gossip rounds: a target is awake, or has just died"));
            sent.has_gossip = true;
            count += 1;
        }
        if count > 0 {
            self.note("Gossip rounds");
            assert_eq!(count, wanted, "Gossip rounds: the number of targets");
        }
        count > 0
    }

    fn check_piggybacking(
        &mut self,
        sent: Sent,
        len: usize,
        packet: &Packet<'_, Addr>,
        is_timeout: bool,
    ) {
        use Message::*;
        if let Some(Page(_) | Welcome(_) | Sync(_) | SyncReply(_)) = sent.message {
            return;
        }
        if let Some(Busy(_)) = sent.message {
            return assert_eq!(packet.update_count, 0, "Table pull: a Busy carries updates");
        }
        let max_len = usize::from(self.config.max_datagram_len).min(FULL_PACKET_LEN);
        if sent.has_gossip && len + MAX_UPDATE_LEN <= max_len {
            for (id, left) in &self.gossip.at_least {
                let is_sent = packet.updates().any(|update| update.id == *id);
                let id = id.number();
                assert!(is_sent, "Piggybacking: {id} is left out, with {left} transmissions to go");
            }
        }
        let may_have_subject = !(sent.has_gossip && (is_timeout || sent.message.is_some()));
        for (index, update) in packet.updates().enumerate() {
            if let Some(left) = self.gossip.at_least.remove(&update.id).filter(|left| *left > 1) {
                self.gossip.at_least.insert(update.id, left - 1);
            }
            if update.id != LOCAL.id() && (index > 0 || !may_have_subject) {
                self.check_transmission(&update);
            }
        }
    }

    fn check_transmission(&mut self, update: &Update<'_, Addr>) {
        self.note("Piggybacking");
        let id = update.id.number();
        let left = self.gossip.at_most.entry(update.id).or_default();
        assert!(*left > 0, "Piggybacking: {id} is sent too often, or without a change");
        *left -= 1;
        let (sent, member) = (Record::from(update), &self.members[&update.id]);
        assert_eq!(
            (Some(sent.status), sent.incarnation, &sent.accusers, sent.has_host_response),
            (
                member.state.gossiped(),
                member.incarnation,
                &member.accusers,
                member.has_host_response
            ),
            "Merge: the state of {id} in gossip"
        );
        if sent.status == Status::Alive {
            assert!(!member.is_stale, "Stale rows: {id} is passed on");
            assert_eq!(sent.info, member.info, "Merge: the node info of {id} in gossip");
            let margin = micros(self.config.sleep_margin);
            let sleep_end = member.timer.filter(|_| member.state == State::Asleep);
            let sleep = sleep_end.map_or(0, |end| (end - margin - self.now).max(0));
            // The wire format rounds up to tenths of a second.
            assert!(
                (sleep..=sleep + 100_000).contains(&sent.sleep),
                "Sleep: the time left of {id}"
            );
        }
    }
}
