//! ID conflict resolution. When two live nodes have the same ID, one keeps it and the other stops
//! taking part in the cluster.

use crate::address::Address;
use crate::amplification::Payer;
use crate::contacts::id_conflict::{MAX_UNACKED_PINGS, WinnerCheckAction};
use crate::contacts::id_conflict_vote::{
    ConflictVote, Contender, MAX_VOTERS, MIN_SCORE, VoteAction,
};
use crate::member::Incarnation;
use crate::merge::NodeInfo;
use crate::node::hardening::request_padding::ack_len_with_record;
use crate::node::packets::outbox::{Body, OutgoingPacket};
use crate::node::packets::receive::PacketContext;
use crate::node::{Lifecycle, Node};
use crate::storage::{Counter, List, Storage};
use crate::time::Instant;
use crate::wire::{Ack, IdClaim, Introduction, Message, PacketWriter, Ping, Update};

impl<A: Address, S: Storage> Node<A, S> {
    /// Returns whether this node has lost its ID to another node.
    pub(in crate::node) fn has_lost_id(&self) -> bool {
        self.local.lifecycle == Lifecycle::IdLost
    }

    /// Returns whether a packet comes from a conflicting node, meaning another node with the local
    /// ID.
    pub(in crate::node) fn is_from_conflicting_node(&self, context: &PacketContext<'_, A>) -> bool {
        context.packet.header.sender == self.id()
    }

    /// Returns whether a record with the local ID may describe a conflicting node. Comparing
    /// generations is not enough, because two processes pick the same random generation with a
    /// probability of 1 in 65,536.
    #[cfg_attr(target_pointer_width = "32", inline(never))]
    pub(in crate::node) fn may_describe_conflicting_node(&self, info: &NodeInfo<'_, A>) -> bool {
        info.generation != self.table.local_record().generation || info.address != self.address()
    }

    /// Returns when [`run_id_conflict_timers`](Self::run_id_conflict_timers) is next due.
    pub(in crate::node) fn id_conflict_deadline(&self) -> Instant {
        self.contacts.id_conflict.deadline()
    }

    /// Pings the address in the packet's record about the local ID, if it has one.
    pub(in crate::node) fn check_duplicate_in_packet(&mut self, context: &PacketContext<'_, A>) {
        if let Some(info) = context.find_update(self.id()).and_then(|update| update.info) {
            self.check_reported_duplicate((info.generation, info.address), context);
        }
    }

    /// Pings an address at which another node reportedly uses the local ID. Only one such ping is
    /// in flight at a time.
    pub(in crate::node) fn check_reported_duplicate(
        &mut self,
        opponent: (u16, A),
        context: &PacketContext<'_, A>,
    ) {
        if !self.contacts.allowed.allows(&opponent.1) {
            return self.stats.ignored_forbidden.inc();
        }
        if opponent.1 != self.address()
            && self.contacts.id_conflict.should_check_report(opponent, self.now)
        {
            self.ping_within_budget(opponent, context);
        }
    }

    /// Pings a conflicting node, with as many retransmissions as the packet pays for.
    fn ping_within_budget(&mut self, opponent: (u16, A), context: &PacketContext<'_, A>) {
        let len = self.conflict_ping_len();
        for count in (1..=MAX_UNACKED_PINGS).rev() {
            if let Some(allowance) = context.budget.take_pings(count, len) {
                return self.ping_conflicting_node(opponent, Payer::Datagram(allowance), count);
            }
        }
    }

    fn conflict_ping_len(&self) -> u16 {
        self.ping_len_for_record(&self.claim_info())
    }

    fn ping_conflicting_node(&mut self, opponent: (u16, A), payer: Payer, count: u8) {
        let seq = self.random_seq();
        let timeout = self.now.saturating_add(self.response_timeout());
        self.contacts.id_conflict.start_ping(opponent, seq, payer, count, timeout);
        self.send_conflict_ping(opponent.1, seq, payer);
    }

    fn send_conflict_ping(&mut self, opponent: A, seq: u32, payer: Payer) {
        let ping = Message::ConflictPing(IdClaim { seq, score: self.conflict_score() });
        self.enqueue(OutgoingPacket::new(opponent, ping), payer);
    }

    /// Writes the records that follow a conflict ping or ack. Returns `None` if they do not fit.
    pub(in crate::node) fn write_id_claim(
        &mut self,
        outgoing: &OutgoingPacket<A>,
        writer: &mut PacketWriter<'_>,
    ) -> Option<()> {
        writer.write_update(&Update::alive(self.id(), self.claim_info())).then_some(())?;
        self.stats.updates_sent.inc();
        if !matches!(outgoing.body, Body::Message(Message::ConflictPing(_))) {
            return Some(());
        }
        // The winner must learn of a third node with the ID, and of members that know only this
        // node.
        if self.contacts.id_conflict.winner_identity().is_some_and(|(_, at)| at == outgoing.to) {
            self.write_id_conflict_winner(outgoing.to, writer);
            // This table is no longer updated, and must not bring back forgotten members.
            if self.now.duration_since(self.detector.last_contact_at) < self.tombstone_timeout() {
                self.write_member_sample(writer);
            }
        }
        writer.pad_to_at_least(ack_len_with_record(&self.claim_info()));
        Some(())
    }

    /// Returns the local record without its metadata, which a conflicting node does not need.
    fn claim_info(&self) -> NodeInfo<'_, A> {
        NodeInfo { metadata: b"", ..self.local_info() }
    }

    /// Handles the claim of a node with the same ID, and responds with this node's own.
    pub(in crate::node) fn handle_conflict_ping(
        &mut self,
        claim: IdClaim,
        context: &PacketContext<'_, A>,
    ) {
        if !self.is_from_conflicting_node(context) {
            return self.stats.pings_misdirected.inc();
        }
        if self.local.lifecycle == Lifecycle::Alive {
            self.contest_claim(claim.score, context);
        }
        let ack = Message::ConflictAck(IdClaim { score: self.conflict_score(), ..claim });
        self.enqueue_reply(context.build_reply(ack), context);
    }

    /// Compares a conflicting node's score with the local one. If that node has lost the ID to a
    /// third node, the packet also names that winner, which this node may not know yet.
    fn contest_claim(&mut self, score: u16, context: &PacketContext<'_, A>) {
        let id = self.id();
        let infos =
            context.packet.updates().filter(|update| update.id == id).filter_map(|it| it.info);
        let mut contenders = infos.map(|info| (info.generation, info.address));
        let Some(identity) = contenders.next() else { return };
        if !self.contacts.allowed.allows(&identity.1) {
            return self.stats.ignored_forbidden.inc();
        }
        match self.local_contender().wins(&Contender { score, identity }) {
            Some(true) => {
                if self.contacts.id_conflict.record_win(identity.1, self.now) {
                    self.stats.conflicts.inc();
                }
            }
            // The conflicting node must prove its address before this node gives up the ID.
            Some(false) => self.ping_within_budget(identity, context),
            None => {
                // The packet pays for the pings that will carry the result of the vote.
                if context.budget.take_pings(MAX_UNACKED_PINGS, self.conflict_ping_len()).is_some()
                {
                    self.start_conflict_vote(identity);
                }
            }
        }
        if let Some(third) = contenders.next() {
            self.check_reported_duplicate(third, context);
        }
    }

    fn local_contender(&self) -> Contender<A> {
        let NodeInfo { generation, address, .. } = self.local_info();
        Contender { score: self.conflict_score(), identity: (generation, address) }
    }

    /// Returns the score that this node reports to a conflicting node, to decide which of them
    /// keeps the ID. A leaving node reports the minimum, and so gives up its ID.
    fn conflict_score(&self) -> u16 {
        match self.local.lifecycle {
            Lifecycle::Alive => {
                let is_alone = self.is_alone() || self.local.sleep.is_asleep();
                self.contacts.id_conflict.score(is_alone, self.now)
            }
            _ => MIN_SCORE,
        }
    }

    /// Starts a vote among a sample of the members to decide which node keeps the ID.
    fn start_conflict_vote(&mut self, opponent: (u16, A)) {
        let (seq, others) = (self.random_seq(), self.table.live_count().saturating_sub(1));
        let voters = self.table.pick_random(MAX_VOTERS, false, &mut self.rng, |_| true);
        let vote = ConflictVote::new(opponent, seq, (others, voters), self.now);
        self.contacts.id_conflict.start_vote(vote, self.now);
    }

    /// Asks each voting member which of the two nodes with this ID it has in its table, by sending
    /// it a ping with this node's record. If the outbox fills up, the remaining voters are asked in
    /// the next round.
    fn advance_conflict_vote(&mut self) {
        let interval = self.detector.ack_timeout_for_rtt(None, &self.config).timeout;
        let (first_seq, pending_voters) =
            match self.contacts.id_conflict.step_vote(interval, self.now) {
                Some(VoteAction::PollVoters { seq, pending_voters }) => (seq, pending_voters),
                Some(VoteAction::SendScore(opponent)) => {
                    return self.ping_conflicting_node(opponent, Payer::Local, MAX_UNACKED_PINGS);
                }
                None => return,
            };
        for voter in 0..MAX_VOTERS {
            let row =
                self.contacts.id_conflict.voter_row(voter).filter(|&it| self.table.contains(it));
            let Some(row) = row.and_then(|row| self.table.record(row)) else { continue };
            let (target, address) = (row.id, row.address());
            if let Some(to) = address.filter(|_| pending_voters >> voter & 1 != 0)
                && self.outbox.can_fit(1)
            {
                let seq = first_seq.wrapping_add(voter as u32);
                let ping = Ping { seq, target, known_state: None, digest: None };
                let outgoing = OutgoingPacket::new(to, Message::Ping(ping));
                self.enqueue(outgoing.with_record(self.id()), Payer::Local);
            }
        }
    }

    /// Counts a voter's ack. If the voter recognizes another node under this ID, the ack contains
    /// that node's record.
    pub(in crate::node) fn count_conflict_vote(
        &mut self,
        ack: &Ack,
        context: &PacketContext<'_, A>,
    ) {
        let is_for_local = match context.find_update(self.id()) {
            // A suspicion does not identify which of the two nodes it is about. The voter is asked
            // again in the next round, after the refutation.
            Some(Update { info: None, .. }) => return,
            Some(Update { info: Some(info), .. }) => !self.may_describe_conflicting_node(&info),
            None => ack.introduction == Introduction::NotNeeded,
        };
        if let Some(vote) = &mut self.contacts.id_conflict.vote {
            vote.record_vote(ack.seq, is_for_local, self.now);
        }
    }

    /// Handles the claim with which a conflicting node responds to a ping.
    pub(in crate::node) fn handle_conflict_ack(
        &mut self,
        claim: IdClaim,
        context: &PacketContext<'_, A>,
    ) {
        let IdClaim { seq, score } = claim;
        if !self.is_from_conflicting_node(context) {
            return self.stats.acks_unexpected.inc();
        }
        if self.has_lost_id() {
            // A winner that has given up the ID too counts as gone.
            if score != MIN_SCORE
                && let Some(Update { info: Some(info), .. }) = context.find_update(self.id())
            {
                self.contacts.id_conflict.record_winner_ack(seq, info.generation);
            }
            return;
        }
        let local = self.local_contender();
        match self.contacts.id_conflict.handle_ack(seq, local, score, self.now) {
            Some((_, Some(won))) => self.resolve_conflict(won),
            Some((opponent, None)) => self.start_conflict_vote(opponent),
            None => self.stats.acks_unexpected.inc(),
        }
    }

    /// Resolves an ID conflict. Unless `won` is set, this node stops taking part in the cluster.
    fn resolve_conflict(&mut self, won: bool) {
        self.stats.conflicts.inc();
        if won {
            return;
        }
        self.outbox.reset();
        self.sync.sessions.cancel_all();
        self.cancel_sleep();
        match self.local.lifecycle {
            Lifecycle::Leaving => self.finish_leave(),
            Lifecycle::Left => {}
            Lifecycle::Alive | Lifecycle::IdLost => self.give_up_id(),
        }
    }

    fn give_up_id(&mut self) {
        self.local.lifecycle = Lifecycle::IdLost;
        self.contacts.id_conflict.record_loss(self.config.reconnect_interval, self.now);
        // Keep contacting seeds that have not responded yet. Those seeds may know no other member,
        // so they must be told about the node that won the ID.
        self.contacts.seeds.stop_retrying_responsive_seeds();
        // Members that know only this node must learn about the winner immediately.
        if let Some((_, opponent)) = self.contacts.id_conflict.winner_identity() {
            let seq = self.random_seq();
            self.send_conflict_ping(opponent, seq, Payer::Local);
        }
    }

    /// Replies to a message after this node has lost its ID, with the record of the node that has
    /// won it. The sender may know no other member.
    pub(in crate::node) fn refer_to_conflict_winner(
        &mut self,
        message: Message<A>,
        context: &PacketContext<'_, A>,
    ) {
        let may_refer = match message.as_ping() {
            Some(_) => {
                self.contacts.id_conflict.try_start_referral(self.config.probe_timeout, self.now)
            }
            None => matches!(message, Message::Join(_)),
        };
        if may_refer {
            self.introduce_to_sender(context);
        }
    }

    /// Writes the record of the node that won the ID, unless that node is the receiver `to`. The
    /// record has the lowest incarnation, so it replaces no other record and only prompts the
    /// receiver to contact the winner.
    pub(in crate::node) fn write_id_conflict_winner(
        &self,
        to: A,
        writer: &mut PacketWriter<'_>,
    ) -> bool {
        let winner = self.contacts.id_conflict.conflicting_node_excluding_address(to);
        let Some((generation, address)) = winner else { return false };
        let incarnation = Incarnation::default();
        let info = NodeInfo { incarnation, generation, address, ..self.claim_info() };
        writer.write_update(&Update::alive(self.id(), info))
    }

    /// Retransmits the ping to a conflicting node, or advances the vote. After losing the ID, pings
    /// the winner periodically. If the winner is gone, this node reclaims the ID and rejoins.
    pub(in crate::node) fn run_id_conflict_timers(&mut self) {
        if self.id_conflict_deadline() > self.now {
            return;
        }
        if let Some((opponent, seq, payer)) =
            self.contacts.id_conflict.poll_retransmit(self.response_timeout(), self.now)
        {
            self.send_conflict_ping(opponent, seq, payer);
        }
        if self.local.lifecycle == Lifecycle::Alive {
            return self.advance_conflict_vote();
        }
        let (seq, interval) = (self.random_seq(), self.config.reconnect_interval);
        match self.contacts.id_conflict.step_winner_check(seq, interval, self.now) {
            Some(WinnerCheckAction::Ping(opponent, seq)) => {
                self.send_conflict_ping(opponent, seq, Payer::Local)
            }
            Some(WinnerCheckAction::Gone(opponent)) => {
                self.rejoin(self.now);
                self.contacts.id_conflict.record_id_reclaimed(opponent);
            }
            None => {}
        }
    }
}

/// Returns whether a message is part of an exchange between two nodes with the same ID.
pub(in crate::node) fn is_id_claim<A>(message: Option<Message<A>>) -> bool {
    matches!(message, Some(Message::ConflictPing(_) | Message::ConflictAck(_)))
}
