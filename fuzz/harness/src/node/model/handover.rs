//! What the node tells a process that waits for an ID, and the rule **Handover**.

use swim_protocol::wire::{Header, IdStatus, KnownTargetState, Message, Packet};
use swim_protocol::{Stats, Status};

use super::{Model, Sent};
use crate::node::setup::{Addr, LOCAL};

#[derive(Default)]
pub struct Handover {
    /// The source and the sequence number of the last query for the node's own ID.
    last_query: Option<(Addr, u32)>,
    /// Whether a packet has named a rival. The model does not follow the ID check, during which the
    /// node treats such queries differently.
    may_be_checking: bool,
}

impl Model {
    /// A server that sleeps is about to exit, so it does not defend its ID.
    pub(super) fn is_stopped(&self) -> bool {
        self.sleep_until.is_some() && self.limits.is_server()
    }

    pub(super) fn claims_id(&self) -> bool {
        self.is_active && !self.is_stopped()
    }

    pub(super) fn watch_for_rivals(&mut self, packet: &Packet<'_, Addr>) {
        let mut own = packet.updates().filter(|it| it.id == LOCAL.id()).filter_map(|it| it.info);
        self.handover.may_be_checking |= own.any(|info| info.address != self.address)
            || matches!(packet.message, Some(Message::Challenge(it)) if it.holder.is_some());
    }

    pub(super) fn handle_id_query(&mut self, seq: u32, header: &Header, from: Addr) {
        if header.sender == LOCAL.id() {
            return self.handle_query_of_rival(seq, header, from);
        }
        let Some(holder) = self.members.get(&header.sender) else { return };
        if !self.is_active || holder.is_presumed_dead() || (holder.is_stale && holder.is_live()) {
            return;
        }
        let (rule, status) = if holder.is_stopped() {
            ("Handover: the ID of a stopped member is free", Status::Left)
        } else if self.is_down(holder) {
            ("Handover: the ID of a long-time suspect is free", Status::Left)
        } else {
            ("ID query", holder.state.status())
        };
        let state = Some(KnownTargetState { incarnation: holder.incarnation, status });
        let response = Some(Message::IdStatus(IdStatus { seq, state }));
        self.expect(rule, &|sent| (sent.to, sent.message) == (from, response));
    }

    fn handle_query_of_rival(&mut self, seq: u32, header: &Header, from: Addr) {
        self.linger_for_rival();
        let is_echo = header.incarnation.generation() == self.incarnation.generation()
            && header.incarnation <= self.incarnation;
        if is_echo || self.handover.may_be_checking {
            return;
        }
        let status = if self.claims_id() { Status::Alive } else { Status::Left };
        self.expect("ID query", &|sent| is_id_status(sent, (from, seq), status));
        if self.is_active {
            self.handover.last_query = Some((from, seq));
        }
    }

    /// Call this when the node begins to leave or to sleep.
    pub(super) fn hand_over_id(&mut self) {
        if self.handover.may_be_checking {
            return;
        }
        if !self.claims_id()
            && let Some(query) = self.handover.last_query.take()
        {
            let rule = if self.is_active { "Handover: a server stops" } else { "Handover" };
            self.expect(rule, &|sent| is_id_status(sent, query, Status::Left));
        }
        let mut unclaimed = self.sent.iter().filter(|sent| !sent.is_expected);
        let has_status = unclaimed.any(|sent| matches!(sent.message, Some(Message::IdStatus(_))));
        assert!(!has_status, "Handover: the node keeps its ID, or no process waits for it");
    }

    /// Checks that a stopped server does not supersede another process with its ID.
    pub(super) fn check_successor_is_spared(&mut self, packet: &Packet<'_, Addr>, after: &Stats) {
        let records = packet.updates().filter(|it| it.id == LOCAL.id());
        let stated = packet.message.and_then(|it| it.as_ping()?.known_state);
        let claims = records.map(|it| it.state.incarnation).chain(stated.map(|it| it.incarnation));
        let generations: Vec<_> = claims.map(|it| it.generation()).collect();
        let is_about_others =
            !generations.is_empty() && !generations.contains(&self.incarnation.generation());
        if self.is_stopped() && is_about_others {
            self.note("Handover: a stopped server spares its successor");
            assert_eq!(after.refutations, self.stats.refutations, "Handover: the node refutes");
        }
    }

    /// Returns whether a packet announces a sleep of a process that has been superseded.
    pub(super) fn is_from_stopping_process(&self, packet: &Packet<'_, Addr>) -> bool {
        let sender = packet.header.sender;
        let Some(member) = self.members.get(&sender) else { return false };
        let mut own = packet.updates().filter(|update| update.id == sender).peekable();
        !matches!(packet.message, Some(Message::Join(_)))
            && own.peek().is_some()
            && own.all(|it| !it.asleep.is_zero() && it.state.incarnation < member.incarnation)
    }
}

fn is_id_status(sent: &Sent, query: (Addr, u32), status: Status) -> bool {
    matches!(sent.message, Some(Message::IdStatus(it))
        if (sent.to, it.seq) == query && it.state.is_some_and(|state| state.status == status))
}
