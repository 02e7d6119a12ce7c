//! ID conflict resolution. When two live nodes have the same ID, one keeps it and the other stops
//! taking part in the cluster.

use crate::address::Address;
use crate::contacts::id_conflict::{ContenderAck, WinnerCheckAction};
use crate::contacts::id_conflict_vote::{
    ConflictVote, Contender, MAX_VOTERS, MIN_SCORE, VoteAction,
};
use crate::member::{Incarnation, Status};
use crate::merge::NodeInfo;
use crate::node::packets::outbox::{OutgoingPacket, PacketContentKind};
use crate::node::packets::receive::PacketContext;
use crate::node::{Lifecycle, Node};
use crate::storage::{Counter, List, Storage};
use crate::time::Instant;
use crate::wire::{Ack, Message, Ping, Update};

/// The smallest length limit for a ping to a conflicting node, in bytes. This is enough for a ping
/// without metadata.
const MIN_CONFLICT_PING_LEN: u16 = 96;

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

    /// Returns whether a packet is addressed to a conflicting node.
    pub(in crate::node) fn is_for_conflicting_node(&self, outgoing: &OutgoingPacket<A>) -> bool {
        outgoing.contents == PacketContentKind::IdConflict
    }

    /// Returns when [`run_id_conflict_timers`](Self::run_id_conflict_timers) is next due.
    pub(in crate::node) fn id_conflict_deadline(&self) -> Instant {
        self.contacts.id_conflict.deadline()
    }

    /// Pings an address at which another node reportedly uses the local ID. The address may belong
    /// to a third party, so the ping is limited to `len`, the length of the packet that reported
    /// the duplicate ID. Only one such ping is in flight at a time.
    pub(in crate::node) fn ping_reported_duplicate(&mut self, opponent: (u16, A), len: u16) {
        if !self.contacts.allowed.allows(&opponent.1) {
            return self.stats.ignored_forbidden.inc();
        }
        if opponent.1 == self.address() {
            return;
        }
        let (seq, soon) = (self.random_seq(), (self.now, self.response_timeout()));
        if let Some(max_len) =
            self.contacts.id_conflict.handle_conflict_report(opponent, len, seq, soon)
        {
            self.send_conflict_ping(opponent.1, seq, max_len.max(MIN_CONFLICT_PING_LEN));
        }
    }

    /// Pings a conflicting node from which this node has received a ping or an ack.
    fn ping_conflicting_node(&mut self, opponent: (u16, A), max_len: u16) {
        let seq = self.random_seq();
        self.contacts.id_conflict.start_ping(
            opponent,
            seq,
            self.now.saturating_add(self.response_timeout()),
        );
        self.send_conflict_ping(opponent.1, seq, max_len.max(MIN_CONFLICT_PING_LEN));
    }

    fn send_conflict_ping(&mut self, opponent: A, seq: u32, max_len: u16) {
        let ping = Ping { seq, target: self.id(), known_state: None, digest: None };
        let (subject, contents) = (Some(self.id()), PacketContentKind::IdConflict);
        let outgoing = OutgoingPacket::new(opponent, Some(Message::Ping(ping)));
        self.enqueue(OutgoingPacket { subject, contents, max_len, ..outgoing });
    }

    /// Handles a ping from a node with the same ID, which is checking whether this node is alive.
    /// If the sender has lost the ID to a third node, the packet also names that winner, which this
    /// node may not know yet.
    pub(in crate::node) fn handle_conflict_ping(&mut self, context: &PacketContext<'_, A>) {
        if self.local.lifecycle != Lifecycle::Alive {
            return;
        }
        let id = self.id();
        let infos =
            context.packet.updates().filter(|update| update.id == id).filter_map(|it| it.info);
        let mut contenders = infos.map(|info| (info.generation, info.address));
        let Some(identity) = contenders.next() else { return };
        if !self.contacts.allowed.allows(&identity.1) {
            return self.stats.ignored_forbidden.inc();
        }
        let opponent = Contender { score: context.packet.header.period, identity };
        match self.local_contender().wins(&opponent) {
            Some(true) => {
                if self.contacts.id_conflict.record_win(identity.1, self.now) {
                    self.stats.conflicts.inc();
                }
            }
            // The conflicting node must prove its address before this node gives up the ID.
            Some(false) => self.ping_conflicting_node(identity, context.max_len),
            None => self.start_conflict_vote(identity),
        }
        if let Some(third) = contenders.next() {
            self.ping_reported_duplicate(third, context.max_len);
        }
    }

    fn local_contender(&self) -> Contender<A> {
        let NodeInfo { generation, address, .. } = self.local_info();
        Contender { score: self.conflict_score(), identity: (generation, address) }
    }

    /// Returns the score that this node reports to a conflicting node, to decide which of them
    /// keeps the ID. A leaving node reports the minimum, and so gives up its ID.
    pub(in crate::node) fn conflict_score(&self) -> u16 {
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
                    return self.ping_conflicting_node(opponent, MIN_CONFLICT_PING_LEN);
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
                self.send_local_record(to, Some(Message::Ping(ping)));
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
            None => !ack.unknown_node,
        };
        if let Some(vote) = &mut self.contacts.id_conflict.vote {
            vote.record_vote(ack.seq, is_for_local, self.now);
        }
    }

    /// Handles an ack from a conflicting node. Returns `false` if the ack matches no conflict ping.
    pub(in crate::node) fn handle_conflict_ack(
        &mut self,
        ack: &Ack,
        context: &PacketContext<'_, A>,
    ) -> bool {
        let theirs =
            ContenderAck { score: context.packet.header.period, given_up: ack.unknown_node };
        let local = self.local_contender();
        let outcome = self.contacts.id_conflict.handle_ack(ack.seq, local, theirs, self.now);
        match outcome {
            Some((_, Some(won))) => self.resolve_conflict(won),
            Some((opponent, None)) => self.start_conflict_vote(opponent),
            None => return false,
        }
        true
    }

    /// Resolves an ID conflict. Unless `won` is set, this node stops taking part in the cluster.
    pub(in crate::node) fn resolve_conflict(&mut self, won: bool) {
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
            self.send_conflict_ping(opponent, seq, u16::MAX);
        }
    }

    /// Replies to a message after this node has lost its ID. Nodes that use the same ID as this
    /// node get a normal reply, because they need to know that this node exists. Other nodes are
    /// sent the record of the node that won the ID, because they may know no other member.
    pub(in crate::node) fn reply_after_id_loss(
        &mut self,
        message: Message<A>,
        context: &PacketContext<'_, A>,
    ) {
        let is_conflicting = self.is_from_conflicting_node(context);
        match message {
            // The sender is responding to the winner's record that this node sent, so it already
            // knows the winner.
            Message::Ping(Ping { known_state: Some(known), .. })
                if !is_conflicting
                    && known.status == Status::Alive
                    && known.incarnation.distance_ahead_of(self.incarnation()) > 0 => {}
            Message::Ping(_) | Message::Join(_) if !is_conflicting => {
                self.introduce_to_sender(context);
            }
            Message::Ping(ping) => self.handle_ping(ping, false, context),
            // `unknown_node` would mean that the conflicting node has given up the ID too.
            Message::Ack(ack) if is_conflicting && !ack.unknown_node => {
                self.contacts.id_conflict.record_winner_ack(ack.seq)
            }
            _ => {}
        }
    }

    /// Returns the record of the node that won the ID, which this node sends to `to` after losing
    /// the conflict. The record has the lowest incarnation, so it replaces no other record and only
    /// prompts the recipient to contact the winner.
    pub(in crate::node) fn conflict_winner_record(&self, to: A) -> Option<Update<'_, A>> {
        let (generation, address) =
            self.contacts.id_conflict.conflicting_node_excluding_address(to)?;
        let incarnation = Incarnation::default();
        let info =
            NodeInfo { incarnation, generation, address, metadata: b"", ..self.local_info() };
        Some(Update::alive(self.id(), info))
    }

    /// Retransmits the ping to a conflicting node, or advances the vote. After losing the ID, pings
    /// the winner periodically. If the winner is gone, this node reclaims the ID and rejoins.
    pub(in crate::node) fn run_id_conflict_timers(&mut self) {
        if self.id_conflict_deadline() > self.now {
            return;
        }
        if let Some((opponent, seq)) =
            self.contacts.id_conflict.poll_retransmit(self.response_timeout(), self.now)
        {
            self.send_conflict_ping(opponent, seq, MIN_CONFLICT_PING_LEN);
        }
        if self.local.lifecycle == Lifecycle::Alive {
            return self.advance_conflict_vote();
        }
        let (seq, interval) = (self.random_seq(), self.config.reconnect_interval);
        match self.contacts.id_conflict.step_winner_check(seq, interval, self.now) {
            Some(WinnerCheckAction::Ping(opponent, seq)) => {
                self.send_conflict_ping(opponent, seq, u16::MAX)
            }
            Some(WinnerCheckAction::Gone(opponent)) => {
                self.rejoin(self.now);
                self.contacts.id_conflict.record_id_reclaimed(opponent);
            }
            None => {}
        }
    }
}
