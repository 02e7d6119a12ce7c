//! Filters incoming membership updates, merges them into the table, and reacts to the resulting
//! changes.
//!
//! Passes inputs to a member's state machine (`table/phase.rs`), and carries out its actions.
//!
//! Plausibility checks that decide which updates to ignore.

pub(crate) mod refutation;

use crate::address::{Address, AddressPredicate};
use crate::crypto::secret::HashDomain;
use crate::member::{Accuser, Incarnation, NodeId, Status};
use crate::merge::{Accusers, MemberState, NodeInfo, StateMergeAction};
use crate::node::Node;
use crate::node::anti_entropy::session::MIN_ROWS_TO_DIVERGE;
use crate::node::decisions::Decision;
use crate::node::packets::outbox::{OutgoingPacket, padded_ping_len};
use crate::node::packets::receive::PacketContext;
use crate::storage::{Counter, List, Storage};
use crate::table::{Action, ApplyResult, Facts, Input, Row, RowChange, RowId};
use crate::time::CompactDuration;
use crate::wire::{KnownTargetState, Message, Ping, Update};

/// The delay before the forced removal of a member is gossiped a second time, as a multiple of the
/// pause tolerance. A later repeat is unnecessary, because a member that was partitioned for longer
/// gets suspected, and syncs its table when it refutes.
const REMOVAL_REGOSSIP_FACTOR: u32 = 2;

/// How much longer a tombstone is kept if the application has not yet polled its event.
const TOMBSTONE_REAP_RETRY_DELAY: CompactDuration = CompactDuration::from_secs(1);

impl<A: Address, S: Storage> Node<A, S> {
    /// Merges all updates in a packet into the table (SWIM section 4.1), and returns how many
    /// were new.
    pub(in crate::node) fn apply_updates(&mut self, context: &PacketContext<'_, A>) -> usize {
        let packet = context.packet;
        if packet.update_count == 0 {
            return 0;
        }
        // Rows copied from a peer's table are gossiped only if there are few of them. Larger
        // batches spread through further anti-entropy.
        let is_gossiped =
            self.sync.sessions.is_in_sync() && packet.update_count < MIN_ROWS_TO_DIVERGE;
        let mut learned = 0_usize;
        for mut update in packet.updates() {
            self.stats.updates_received.inc();
            self.downgrade_untrusted_icmp_death(&mut update);
            let is_new = if context.carries_table_rows() {
                self.apply_synced_record(&mut update, context, is_gossiped)
            } else {
                self.apply_update(&mut update, context, true)
            };
            learned = learned.saturating_add(is_new.into());
        }
        learned
    }

    /// Merges a member record that was copied from the sender's member table rather than gossiped.
    ///
    /// A member that the sender lists as dead becomes suspect locally so that it can refute (like
    /// `mergeState` in memberlist). The death may date from a partition, so that suspicion is not
    /// gossiped. Tombstones of unknown members are ignored. Alive members are gossiped only if
    /// `is_gossiped` is set, because large batches spread through further anti-entropy.
    fn apply_synced_record(
        &mut self,
        update: &mut Update<'_, A>,
        context: &PacketContext<'_, A>,
        is_gossiped: bool,
    ) -> bool {
        let known = self.table.find_record(update.id);
        match update.state.status {
            Status::Dead if update.id == self.id() => self.apply_update(update, context, true),
            Status::Alive => {
                if known.is_some_and(|row| row.is_stale()) {
                    self.confirm_row(update.id);
                }
                let is_revived = self.revive_if_listed_by_peer(update, context);
                self.apply_update(update, context, is_gossiped) || is_revived
            }
            Status::Dead | Status::Left if known.is_none() => false,
            Status::Dead if known.is_some_and(|row| row.visible_status().is_live()) => {
                let accusers = Accusers::single(Accuser::from(context.packet.header.sender));
                update.state = MemberState { status: Status::Suspect, accusers, ..update.state };
                self.apply_update(update, context, false)
            }
            _ => self.apply_update(update, context, true),
        }
    }

    /// Applies one received update and returns whether it was new. A new update is gossiped if
    /// `should_gossip` is set.
    fn apply_update(
        &mut self,
        update: &mut Update<'_, A>,
        context: &PacketContext<'_, A>,
        should_gossip: bool,
    ) -> bool {
        let sender = context.packet.header.sender;
        if update.id == self.id() {
            return self.handle_record_about_self(update, context);
        }
        let found = self.table.find_row_index(update.id);
        let known = found.and_then(|row| self.table.row(row));
        // Most updates are already known.
        if known.is_some_and(|row| row.matches_alive_update(update)) {
            return false;
        }
        let died_at = self.death_to_notify(update.id, known, sender);
        if !self.check_plausibility(update, found, context) {
            return false;
        }
        let is_downgraded = self.should_downgrade_death(update);
        if is_downgraded {
            self.stats.deaths_downgraded.inc();
            // Downgrade the death to a suspicion, so that the member has time to refute it. The
            // sender counts as an accuser.
            update.state.status = Status::Suspect;
            update.state.accusers.insert(Accuser::from(sender));
            let member = update.id;
            self.log_decision(|_| Decision::DeathDowngraded { member, by: sender });
        }
        let before = self.status_for_log(update.id);
        let is_new = self.merge_update_at_row(found, update, should_gossip);
        if is_new {
            self.log_status_change(before, update, sender);
            if let Some(died_at) = died_at {
                self.send_death_notice(update.id, died_at);
            }
        }
        if is_downgraded && let Some(row) = self.find_suspect(update.id) {
            self.table.modify_local_only_state(row, &|suspect| {
                suspect.active.evidence.is_death_reported = true;
            });
            self.step_member(row, Input::EvidenceChanged);
        }
        is_new
    }

    /// Like [`merge_update`](Self::merge_update), for a state that this node has determined itself.
    pub(in crate::node) fn merge_state(
        &mut self,
        id: NodeId,
        state: MemberState,
        should_gossip: bool,
    ) -> bool {
        self.merge_update(&Update::from_state(id, state), should_gossip)
    }

    /// Merges an update about another member into the table and returns whether it was new.
    /// A new update is gossiped if `should_gossip` is set.
    pub(in crate::node) fn merge_update(
        &mut self,
        update: &Update<'_, A>,
        should_gossip: bool,
    ) -> bool {
        self.merge_update_at_row(self.table.find_row_index(update.id), update, should_gossip)
    }

    /// Like [`merge_update`](Self::merge_update), but with the member's row index already looked up
    /// in `found`.
    fn merge_update_at_row(
        &mut self,
        found: Option<RowId>,
        update: &Update<'_, A>,
        should_gossip: bool,
    ) -> bool {
        match self.table.apply_update(found, update, self.now) {
            ApplyResult::Redundant => false,
            ApplyResult::UnknownMember => {
                self.stats.ignored_unknown_members.inc();
                false
            }
            ApplyResult::TableFull => self.evict_and_insert_member(update, should_gossip),
            ApplyResult::Changed(change) => {
                self.handle_row_change(change, update.asleep, should_gossip)
            }
        }
    }

    /// Adds a live member to a full table by evicting another member, if one can be evicted.
    #[cold]
    fn evict_and_insert_member(&mut self, update: &Update<'_, A>, should_gossip: bool) -> bool {
        if !self.try_evict_member(update) {
            return false;
        }
        match self.table.apply_update(None, update, self.now) {
            ApplyResult::Changed(change) => {
                self.table.mark_probed(change.row);
                self.handle_row_change(change, update.asleep, should_gossip)
            }
            ApplyResult::Redundant | ApplyResult::UnknownMember | ApplyResult::TableFull => false,
        }
    }

    /// Updates counters, timers and the gossip queue after a change to the table. Always returns
    /// `true`.
    pub(in crate::node) fn handle_row_change(
        &mut self,
        change: RowChange,
        asleep: CompactDuration,
        should_gossip: bool,
    ) -> bool {
        self.stats.updates_applied.inc();
        self.update_change_stats(&change);
        self.update_lost_peers(&change);
        match change.after {
            Status::Alive => {
                // Cancel the suspicion timeout, if there was one.
                self.table.clear_deadline(change.row);
                self.handle_member_sleep(&change, asleep);
            }
            Status::Suspect if change.state == StateMergeAction::Replace => {
                self.step_member(change.row, Input::SuspicionStarted);
            }
            Status::Suspect => self.step_member(change.row, Input::EvidenceChanged),
            Status::Dead | Status::Left => self.handle_death_or_leave(&change),
        }
        if change.before.is_some_and(Status::is_live) != change.after.is_live() {
            self.partial_view.record_table_change();
        }
        if should_gossip && self.should_gossip_change(&change) {
            self.table.queue_gossip(change.row);
            // A suspicion waits for the next tick, so that its refutation overtakes it.
            if change.after != Status::Suspect {
                self.gossip_timer.request_eager_round();
            }
        }
        true
    }

    fn update_change_stats(&mut self, change: &RowChange) {
        if change.evicted {
            self.stats.evicted.inc();
        }
        if change.metadata_dropped {
            self.stats.metadata_too_long.inc();
        }
        match (change.before, change.after) {
            (before, after) if before == Some(after) => {}
            (Some(Status::Suspect), Status::Alive) => self.stats.recovered.inc(),
            (_, Status::Alive) => {}
            (_, Status::Suspect) => self.stats.suspected.inc(),
            (_, Status::Dead) => self.stats.died.inc(),
            (_, Status::Left) => self.stats.left.inc(),
        }
    }

    /// Handles a member that has died or left. Its row is kept as a tombstone for a while.
    fn handle_death_or_leave(&mut self, change: &RowChange) {
        let &RowChange { row, before, .. } = change;
        // Digests do not cover tombstones, so anti-entropy would not repair a missed change from
        // dead to left. The change is therefore gossiped a second time later.
        let next = match (before, change.after) {
            (Some(Status::Dead), Status::Left) => {
                self.config.pause_tolerance.saturating_mul(REMOVAL_REGOSSIP_FACTOR)
            }
            _ => self.tombstone_timeout(),
        };
        self.table.set_deadline(row, self.now.saturating_add(next));
        if before.is_some_and(Status::is_live) {
            self.update_isolation_on_departure(change);
        }
        if let Some(ended) = self.table.record(row).map(|row| row.id) {
            self.detector.prober.cancel_probes(ended);
            self.seeds.handle_departure(ended, self.next_join_at());
        }
        if self.is_alone() {
            // No member is left to tell this node about others, so rejoin through the seeds.
            self.seeds.retry_all(self.next_join_at());
            self.start_reconnect_burst();
        }
    }

    /// Removes a tombstone if it has expired, and otherwise gossips it again.
    fn expire_tombstone(&mut self, row: RowId) {
        let Some(tombstone) = self.table.record(row) else { return };
        let end = tombstone.since.saturating_add(self.tombstone_timeout());
        if end > self.now {
            self.table.queue_gossip(row);
            self.table.set_deadline(row, end);
        } else if self.table.remove(row) {
            self.stats.reaped.inc();
        } else {
            self.table.set_deadline(row, self.now.saturating_add(TOMBSTONE_REAP_RETRY_DELAY));
        }
    }

    /// Returns whether a change should be gossiped. Additional accusers of a suspect are gossiped
    /// as long as they shorten the suspicion (Lifeguard IV-B), and so is a response from the
    /// suspect's host.
    fn should_gossip_change(&self, change: &RowChange) -> bool {
        // A member that is new to a partial view is rarely new to the cluster.
        if change.before.is_none() && self.has_partial_view() {
            return false;
        }
        // The other members may have forgotten this one long ago.
        if self.table.record(change.row).is_some_and(|row| row.is_stale()) {
            return false;
        }
        let StateMergeAction::MergeAccusers(accusers) = change.state else { return true };
        let before = change.accusers_before;
        change.after == Status::Suspect
            && (accusers.count() > before.count()
                || accusers.has_host_response() != before.has_host_response())
    }

    /// Calls `action` with the row index of every other member that matches `filter`. The action
    /// may change the member's status.
    pub(in crate::node) fn for_each_peer(
        &mut self,
        filter: &dyn Fn(&Row<'_, A>) -> bool,
        action: &mut dyn FnMut(&mut Self, RowId),
    ) {
        let mut cursor = Some(0);
        while let Some((row, id)) = cursor.and_then(|at| self.table.next_matching_peer(at, filter))
        {
            action(self, row);
            cursor = id.sort_key().checked_add(1);
        }
    }
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Advances the phase of another member.
    pub(in crate::node) fn step_member(&mut self, row: RowId, input: Input) {
        let Some(member) = self.table.row(row) else { return };
        let (phase, action) = member.phase().next(input, self.facts_about(member));
        if phase != member.phase() {
            self.table.modify_local_only_state(row, &|member| member.set_phase(phase));
        }
        match action {
            Action::None => {}
            Action::RunNow => self.table.set_deadline(row, self.now),
            Action::RunLater => {
                self.table.set_deadline(row, self.now.saturating_add(self.config.probe_interval));
            }
            Action::SendConfirmationPing => self.send_confirmation_ping(row),
            Action::ScheduleVerification => self.schedule_verification(row),
            Action::RestartAfterStall => self.restart_suspicion_after_stall(row),
            Action::SendVerificationPing { is_last } => self.send_verification_ping(row, is_last),
            Action::DeclareDead if self.is_every_member_silent() => self.isolate(),
            Action::DeclareDead => self.declare_dead(row),
            Action::KeepTombstone => {
                self.table.set_deadline(row, self.now.saturating_add(self.tombstone_timeout()));
            }
            Action::ExpireTombstone => self.expire_tombstone(row),
        }
    }

    fn facts_about(&self, member: Row<'_, A>) -> Facts {
        Facts {
            is_paused: member.accusers().has_host_response()
                && self.verification_start(member) > self.now,
            has_new_stall: member.since < self.detector.stall.ended_at()
                && !member.evidence().was_restarted_after_stall,
            is_local_inactive: !self.is_alive(),
            is_local_isolated: self.is_isolated(),
        }
    }
}

/// The number of outbox slots that pings caused by updates must leave free, so that the received
/// packet can still be answered.
const RESERVED_OUTBOX_SLOTS: usize = 3;

impl<A: Address, S: Storage> Node<A, S> {
    /// Restricts member addresses to those that `predicate` accepts. By default, all addresses are
    /// allowed.
    ///
    /// Packets from disallowed addresses are rejected, and nothing is sent to them. Records,
    /// requests, seeds and ID conflicts that refer to such an address are ignored. Call this before
    /// the first input, because members that are already known stay in the table until they die.
    ///
    /// Without a key, allow only networks that you trust. A proxy or source NAT in front of the
    /// node defeats the filter, because it hides where a packet comes from.
    pub fn set_address_filter(&mut self, predicate: AddressPredicate<A>) {
        self.allowed = predicate;
    }

    /// Returns whether an update about another member is plausible enough to merge, and counts it
    /// in the statistics if not. `found` is the member's row index.
    fn check_plausibility(
        &mut self,
        update: &Update<'_, A>,
        found: Option<RowId>,
        context: &PacketContext<'_, A>,
    ) -> bool {
        if self.skip_if_address_unreachable(update) {
            return false;
        }
        if update.info.is_some_and(|info| !self.allowed.allows(&info.address)) {
            self.stats.ignored_forbidden.inc();
            self.missing.is_filtering = true;
            return false;
        }
        if found.is_some() {
            return true;
        }
        if !self.has_row_for(update) {
            return false;
        }
        let is_second_hand = update.id != context.packet.header.sender;
        let Some(info) = update.info.filter(|_| is_second_hand) else { return true };
        // A node that missed the member's death may still report it as alive.
        let died_at = match self.lost_peers.incarnation_at_death(update.id) {
            Some(died_at) if info.incarnation <= died_at => Some(died_at),
            _ => None,
        };
        // A partial view hears of few deaths, so partial views would pass dead members on to each
        // other forever. A sleeper cannot respond, but its record stops circulating when it wakes.
        let is_doubtful = died_at.is_some() || (self.has_partial_view() && update.asleep.is_zero());
        if is_doubtful {
            self.ping_for_record(update.id, &info, died_at);
        }
        !is_doubtful
    }

    /// Pings a member that another node has named, so that the ack brings the member's own record.
    fn ping_for_record(
        &mut self,
        target: NodeId,
        info: &NodeInfo<'_, A>,
        died_at: Option<Incarnation>,
    ) {
        let Some(ping) = self.build_unmatched_ping(target, info.address, died_at) else { return };
        let padded_len = padded_ping_len(&info.address, info.metadata);
        self.enqueue(OutgoingPacket { padded_len, ..ping.with_record(self.id()) });
    }

    /// Returns a ping whose ack nothing waits for. It states that the target died at `died_at`, if
    /// given. Returns `None` if this node must not send one while it applies a packet's updates.
    pub(in crate::node) fn build_unmatched_ping(
        &self,
        target: NodeId,
        address: A,
        died_at: Option<Incarnation>,
    ) -> Option<OutgoingPacket<A>> {
        let has_capacity = self.outbox.can_fit(RESERVED_OUTBOX_SLOTS.saturating_add(1));
        if !self.is_alive() || !has_capacity {
            return None;
        }
        let seq = self.unmatched_ping_seq(target);
        let known_state =
            died_at.map(|incarnation| KnownTargetState { incarnation, status: Status::Dead });
        let ping = Ping { seq, target, known_state, digest: None };
        Some(OutgoingPacket::new(address, Message::Ping(ping)).without_gossip())
    }

    /// Returns the sequence number of unmatched pings to `target`. It is constant, because nothing
    /// depends on their acks.
    pub(in crate::node) fn unmatched_ping_seq(&self, target: NodeId) -> u32 {
        self.crypto.secret.keyed_hash(HashDomain::UnmatchedPing, target.number(), &[]) as u32
    }
}
