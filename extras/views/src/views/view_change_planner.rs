//! Decides which view change a voter proposes, and when.
//!
//! A mistake in this module can cause a delay or an unnecessary view, but does not affect safety.
//! There are two exceptions: a change may mark leases as released only if their holder has said so,
//! and may set `are_former_leases_over` only once those leases have expired.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use swim_protocol::{Instant, NodeId, Status};

use super::Views;
use super::leases::expiry_bound;
use crate::frame::{CandidacyRequest, MAX_SEATS_LEN, MembershipIntent};
use crate::limits::MAX_CANDIDACIES;
use crate::member_lookup::MemberLookup;
use crate::membership_view::{
    ALL_MEMBERS, MAX_SEATS, MAX_VOTERS, Seat, SeatRemoval, ViewChange, Voter, is_valid_role,
};

const MAX_INTENTS: usize = 2 * MAX_SEATS;
/// A voter proposes a change after this many quiet periods, even if the membership keeps changing.
const MAX_QUIET_PERIODS: u32 = 6;
/// A voter that sees a higher ballot initially backs off for between one tick and this many ticks.
const BACKOFF_TICKS: u32 = 3;
/// A Paxos round waits for this many saves, one after the other.
const SAVES_PER_ROUND: u32 = 3;
/// Upper bounds on the encoded length of a removal and of a disk update, in bytes.
const REMOVAL_LEN: usize = 3;
const UPDATE_LEN: usize = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct ViewChangePlanner {
    /// What each member wants in the next view (to be a member or to be removed), from its latest
    /// lease renewal to this voter.
    intents: BTreeMap<NodeId, ReceivedMembershipIntent>,
    pending: Option<DebouncedChange>,
    /// The voters that the next view should have, if they differ from the current ones.
    pub wanted_voters: Vec<NodeId>,
    backoff_until: Option<Instant>,
    /// The number of Paxos ballots that this voter has promised in the current view. The backoff
    /// doubles with each one.
    backoff_count: u32,
}

#[derive(Clone, Debug)]
struct ReceivedMembershipIntent {
    run: u32,
    intent: MembershipIntent,
    at: Instant,
}

/// A change that is waiting for a quiet period, so that correlated failures become one view change.
/// This replaces Rapid's cut detector (section 4.2).
#[derive(Clone, Debug)]
struct DebouncedChange {
    change: ViewChange,
    since: Instant,
    quiet_since: Instant,
}

/// A view change under construction, and the bytes that remain for it in a datagram.
struct ChangePlan {
    change: ViewChange,
    bytes_left: usize,
    /// Whether the change ran out of space, so that some member or candidate has to wait for a
    /// later view change.
    is_full: bool,
    /// See [`ViewChangePlanner::wanted_voters`].
    wanted_voters: Vec<NodeId>,
}

impl Views {
    pub(super) fn record_member_intent(
        &mut self,
        table: &dyn MemberLookup,
        from: NodeId,
        run: u32,
        intent: MembershipIntent,
    ) {
        if !self.is_voter() || table.status(from).is_none() {
            return;
        }
        let intents = &mut self.planner.intents;
        if matches!(&intent, MembershipIntent::Request(request) if !is_valid_request(request)) {
            self.stats.frames_rejected += 1;
        } else if intents.len() >= MAX_INTENTS && !intents.contains_key(&from) {
            self.stats.frames_dropped += 1;
        } else {
            let is_new = intent != MembershipIntent::Stay
                && intents.get(&from).is_none_or(|it| it.intent != intent);
            intents.insert(from, ReceivedMembershipIntent { run, intent, at: self.now });
            // A handover does not wait for the next tick.
            if is_new && self.view.leader_seats().values().any(|seat| seat.id == from) {
                self.drive_paxos(table);
            }
        }
    }

    /// Returns whether the local voter should start a Paxos round now. The first live voter
    /// proposes after the quiet period, and each subsequent voter one period later.
    pub(super) fn should_propose(&mut self, table: &dyn MemberLookup) -> bool {
        let (now, quiet_period) = (self.now, self.settings.quiet_period);
        let save_time = self.disk.last_save_time() * SAVES_PER_ROUND;
        // On slow disks, a competing round needs longer than the backoff to finish.
        let backoff_end = self.planner.backoff_until.map(|it| it.saturating_add(save_time));
        if !self.is_saved() || Some(now) < backoff_end {
            return false;
        }
        // A voter grants no leases after it has accepted a change, so the voter must make sure that
        // the Paxos round completes.
        if self.vote.accepted.is_some() {
            return true;
        }
        let pending = self.planner.pending.take();
        let Some(ChangePlan { change, is_full, wanted_voters, .. }) = self.draft_view_change(table)
        else {
            return false;
        };
        self.planner.wanted_voters = wanted_voters;
        if !self.view.is_changed_by(&change) {
            return false;
        }
        let has_suspects = self.view.members().any(|id| table.status(id) == Some(Status::Suspect));
        let since = pending.as_ref().map_or(now, |pending| pending.since);
        let unchanged = pending.filter(|pending| pending.change == change && !has_suspects);
        let quiet_since = unchanged.map_or(now, |pending| pending.quiet_since);
        let is_urgent = is_full || self.replaces_leader(&change);
        let is_failing = |id| {
            let seat = self.view.seats.iter().position(|seat| seat.id == id);
            !table.is_live(id) || seat.is_none_or(|position| self.is_lease_expired(position))
        };
        let earlier_voters = self.view.voters().take_while(|&id| id != self.id);
        let rank = earlier_voters.filter(|&id| !is_failing(id)).count();
        self.planner.pending = Some(DebouncedChange { change, since, quiet_since });

        let latest = since.saturating_add(quiet_period.saturating_mul(MAX_QUIET_PERIODS));
        let due =
            if is_urgent { since } else { quiet_since.saturating_add(quiet_period).min(latest) };
        now >= due.saturating_add(quiet_period.saturating_mul(rank as u32))
    }

    /// Returns whether `change` gives a role a new leader, for which the application is waiting. A
    /// leader that withdraws gets the quiet period, because it may just have regained its lease.
    fn replaces_leader(&self, change: &ViewChange) -> bool {
        let Some(next) = self.view.apply(change) else { return false };
        let leaders = self.view.leader_seats();
        next.leader_seats().into_iter().any(|(role, new)| {
            leaders.get(role).is_none_or(|&old| {
                old != new && self.requested_intent(old) != Some(&MembershipIntent::Withdraw)
            })
        })
    }

    /// Returns the change that the local voter would propose now.
    pub(super) fn plan_change(&self, table: &dyn MemberLookup) -> Option<ViewChange> {
        Some(self.draft_view_change(table)?.change).filter(|it| self.view.is_changed_by(it))
    }

    fn draft_view_change(&self, table: &dyn MemberLookup) -> Option<ChangePlan> {
        let quorum_held_for = self.quorum_held_for()?;
        let mut plan = ChangePlan {
            change: ViewChange::default(),
            bytes_left: MAX_SEATS_LEN,
            is_full: false,
            wanted_voters: Vec::new(),
        };
        let mut seats = self.plan_removals_and_disk_updates(table, quorum_held_for, &mut plan);
        self.plan_additions(table, &mut seats, &mut plan);
        plan.change.are_former_leases_over = self
            .view
            .former_lease_millis
            .is_some_and(|it| self.now >= expiry_bound(self.loaded_at, it));
        let voters = self.choose_voters(table, &seats);
        if !self.view.has_same_voters(&voters) {
            plan.wanted_voters = voters.iter().map(|it| it.id).collect();
        }
        // Members whose crash is still undetected must not get the majority.
        let responding = voters.iter().filter(|it| !it.has_left && self.is_responding(it.id));
        let has_majority = responding.count() > voters.len() / 2;
        plan.change.voters = if has_majority { voters } else { self.current_voters(&seats) };
        Some(plan)
    }

    /// Adds to `plan` the members and candidates to remove, and the members whose disk ID has
    /// changed. Returns the remaining seats with the updates applied.
    fn plan_removals_and_disk_updates(
        &self,
        table: &dyn MemberLookup,
        quorum_held_for: Duration,
        plan: &mut ChangePlan,
    ) -> Vec<Seat> {
        let mut staying = Vec::with_capacity(self.view.seats.len());
        let mut removed_members = BTreeSet::new();
        for (position, seat) in (0..).zip(&self.view.seats) {
            if removed_members.contains(&seat.id) {
                continue;
            }
            if let Some(is_released) = self.should_remove(table, position, seat, quorum_held_for)
                && plan.try_reserve_change_bytes(REMOVAL_LEN)
            {
                plan.change.removed.push(SeatRemoval { position, is_released });
                removed_members.extend(seat.is_member_seat().then_some(seat.id));
                continue;
            }
            let mut seat = seat.clone();
            if let Some(MembershipIntent::Request(request)) = self.requested_intent(&seat)
                && seat.is_member_seat()
                && request.disk != seat.disk
                && plan.try_reserve_change_bytes(UPDATE_LEN)
            {
                plan.change.updated.push((position, request.disk));
                seat.disk = request.disk;
            }
            staying.push(seat);
        }
        staying
    }

    /// Returns `Some(is_released)` if `seat` should be removed, or `None` if it should stay.
    fn should_remove(
        &self,
        table: &dyn MemberLookup,
        position: u16,
        seat: &Seat,
        quorum_held_for: Duration,
    ) -> Option<bool> {
        // Remove members only after the quorum has lasted a while. Just after an outage, reported
        // failures and withdrawal requests may be caused by the outage rather than by faulty
        // members.
        let is_settled = quorum_held_for >= self.view.lease_duration();
        let has_failed = !table.is_live(seat.id) || self.is_lease_expired(position.into());
        let has_restarted = self.planner.intents.get(&seat.id).is_some_and(|it| it.run != seat.run);
        match self.requested_intent(seat) {
            Some(&MembershipIntent::Leave { is_released }) => Some(is_released),
            Some(MembershipIntent::Request(request)) if is_candidacy_withdrawn(request, seat) => {
                Some(true)
            }
            Some(MembershipIntent::Withdraw) => is_settled.then_some(false),
            _ => ((is_settled && has_failed) || has_restarted).then_some(false),
        }
    }

    fn plan_additions(
        &self,
        table: &dyn MemberLookup,
        seats: &mut Vec<Seat>,
        plan: &mut ChangePlan,
    ) {
        let is_request = |received: &ReceivedMembershipIntent| {
            matches!(received.intent, MembershipIntent::Request(_))
        };
        if !self.planner.intents.values().any(is_request) {
            return;
        }
        let mut members: BTreeMap<_, _> = seats.iter().map(|seat| (seat.id, seat.run)).collect();
        // Do not add a seat back in the same change that removes it.
        let known: BTreeSet<_> =
            self.view.seats.iter().map(|it| (it.id, it.run, it.ticket)).collect();
        for (&id, &ReceivedMembershipIntent { run, ref intent, .. }) in &self.planner.intents {
            let MembershipIntent::Request(request) = intent else { continue };
            let member = Seat { id, run, ticket: 0, role: ALL_MEMBERS.into(), disk: request.disk };
            let candidacies = request.candidacies.iter().cloned();
            let candidates =
                candidacies.map(|(ticket, role)| Seat { id, run, ticket, role, disk: None });
            for seat in core::iter::once(member).chain(candidates) {
                let expected_run = (!seat.is_member_seat()).then_some(run);
                if members.get(&id).copied() == expected_run
                    && !known.contains(&(id, run, seat.ticket))
                    && table.is_live(id)
                    && seats.len() < MAX_SEATS
                    && plan.try_reserve_change_bytes(seat.max_encoded_len())
                {
                    members.insert(id, run);
                    plan.change.added.push(seat.clone());
                    seats.push(seat);
                }
            }
        }
    }

    /// Chooses an odd number of voters for a view with these seats. Current voters are preferred to
    /// other members, alive members to suspects, and older members to newer ones.
    pub(super) fn choose_voters(&self, table: &dyn MemberLookup, seats: &[Seat]) -> Vec<Voter> {
        let mut voters: Vec<_> = seats.iter().filter_map(Seat::as_voter).collect();
        voters.sort_by_cached_key(|voter| {
            (!self.view.lists_voter(voter), table.status(voter.id) != Some(Status::Alive))
        });
        let current = self.current_voters(seats);
        let mut absent = current.clone();
        absent.retain(|voter| voters.iter().all(|other| other.id != voter.id));

        // Only graceful leaves reduce a cluster to one voter, whose loss needs a forced bootstrap.
        let is_scale_down =
            absent.iter().all(|it| it.has_left) && absent.iter().any(|it| self.is_leaver(it.id));
        if voters.is_empty() || (voters.len() == 1 && current.len() > 1 && !is_scale_down) {
            return current;
        }
        // An absent voter may return with its disk, so it is better than dropping a healthy one.
        if voters.len().is_multiple_of(2) {
            match absent.iter().min_by_key(|it| !table.is_live(it.id)) {
                Some(&voter) => voters.push(voter),
                None => _ = voters.pop(),
            }
        }
        voters.truncate(MAX_VOTERS);
        voters
    }

    /// Returns the current voters, with `has_left` updated for a view with these seats.
    fn current_voters(&self, seats: &[Seat]) -> Vec<Voter> {
        let mut voters = self.view.voters.clone();
        for voter in &mut voters {
            let is_eligible = seats.iter().filter_map(Seat::as_voter).any(|it| it.id == voter.id);
            voter.has_left = !is_eligible && (voter.has_left || self.is_leaver(voter.id));
        }
        voters
    }

    fn is_leaver(&self, id: NodeId) -> bool {
        let intent = self.planner.intents.get(&id).map(|received| &received.intent);
        matches!(intent, Some(MembershipIntent::Leave { .. }))
    }

    /// Returns what the process listed in `seat` last requested for the next view.
    fn requested_intent(&self, seat: &Seat) -> Option<&MembershipIntent> {
        let received = self.planner.intents.get(&seat.id)?;
        (received.run == seat.run).then_some(&received.intent)
    }
}

impl ViewChangePlanner {
    /// Discards members' requests for the next view that are older than half the lease duration.
    /// Members repeat their request with each lease renewal, so older ones are obsolete.
    pub(super) fn expire_intents(&mut self, lease: Duration, now: Instant) {
        self.intents.retain(|_, received| now.saturating_duration_since(received.at) < lease / 2);
    }

    /// Backs off to give a round with a higher ballot time to finish. The backoff doubles with each
    /// such round, so that a duel between proposers ends, but stays below a lease.
    pub(super) fn back_off(&mut self, tick: Duration, lease: Duration, random: u64, now: Instant) {
        let unit = tick.saturating_mul(2_u32.saturating_pow(self.backoff_count));
        let unit = unit.min(lease / (BACKOFF_TICKS + 1));
        self.backoff_until = Some(now.saturating_add(unit * (1 + random as u32 % BACKOFF_TICKS)));
        self.backoff_count = self.backoff_count.saturating_add(1);
    }

    /// Resets the pending change and the backoff after a new view has been installed.
    pub(super) fn reset(&mut self) {
        self.pending = None;
        self.wanted_voters.clear();
        self.backoff_until = None;
        self.backoff_count = 0;
    }
}

impl ChangePlan {
    /// Returns whether the change has capacity for `len` more bytes, and takes them if so.
    fn try_reserve_change_bytes(&mut self, len: usize) -> bool {
        match self.bytes_left.checked_sub(len) {
            Some(left) => self.bytes_left = left,
            None => self.is_full = true,
        }
        !self.is_full
    }
}

fn is_valid_request(CandidacyRequest { candidacies, .. }: &CandidacyRequest) -> bool {
    candidacies.len() <= MAX_CANDIDACIES
        && candidacies.is_sorted_by(|(one, _), (next, _)| one < next)
        && candidacies.iter().all(|(ticket, role)| *ticket > 0 && is_valid_role(role))
}

fn is_candidacy_withdrawn(request: &CandidacyRequest, seat: &Seat) -> bool {
    (1..=request.last_ticket).contains(&seat.ticket)
        && request.candidacies.iter().all(|&(ticket, _)| ticket != seat.ticket)
}
