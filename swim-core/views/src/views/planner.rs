//! What a voter proposes, and when. A mistake here costs time or a needless view, but not safety,
//! with one exception: a removal may count as released only if the process has said so.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use swim_protocol::{Instant, NodeId, Status};

use super::{MAX_CANDIDACIES, Views};
use crate::frame::{Intent, MAX_SEATS_LEN, Request};
use crate::table::Table;
use crate::view::{
    ALL_MEMBERS, Change, MAX_SEATS, MAX_VOTERS, Removal, Seat, Voter, is_valid_role,
};

const MAX_INTENTS: usize = 2 * MAX_SEATS;
/// A change is proposed after this many quiet periods, even if the membership is not quiet.
const MAX_QUIET_PERIODS: u32 = 6;
/// A voter that sees a higher ballot does not propose for one to this many ticks, at first.
const BACKOFF_TICKS: u32 = 3;
/// Longer than a round on the slowest disk that does not count as hung.
const MAX_BACKOFF: Duration = Duration::from_secs(20);
/// Upper bounds of encoded lengths.
const REMOVAL_LEN: usize = 3;
const UPDATE_LEN: usize = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct Planner {
    /// The latest intent of each member that has asked this voter recently.
    intents: BTreeMap<NodeId, Heard>,
    pending: Option<Pending>,
    backoff_until: Instant,
    /// Ballots that were promised in this view.
    backoff_count: u32,
}

#[derive(Clone, Debug)]
struct Heard {
    run: u32,
    intent: Intent,
    at: Instant,
}

/// A change that waits for a quiet period, so that correlated failures become one view change. This
/// takes the place of Rapid's cut detector (section 4.2).
#[derive(Clone, Debug)]
struct Pending {
    change: Change,
    since: Instant,
    quiet_since: Instant,
}

/// A change, and the bytes that are left for it in a datagram.
struct Plan {
    change: Change,
    bytes_left: usize,
    /// Something did not fit, and needs a further change.
    is_full: bool,
}

impl Views {
    pub(super) fn note_intent(
        &mut self,
        table: &dyn Table,
        from: NodeId,
        run: u32,
        intent: Intent,
    ) {
        if !self.is_voter() || table.status(from).is_none() {
            return;
        }
        let intents = &mut self.planner.intents;
        if matches!(&intent, Intent::Request(request) if !is_valid(request)) {
            self.stats.frames_rejected += 1;
        } else if intents.len() >= MAX_INTENTS && !intents.contains_key(&from) {
            self.stats.frames_dropped += 1;
        } else {
            intents.insert(from, Heard { run, intent, at: self.now });
        }
    }

    /// The first live voter proposes after the quiet period, and each further one a period later.
    pub(super) fn should_propose(&mut self, table: &dyn Table) -> bool {
        let (now, quiet_period) = (self.now, self.settings.quiet_period);
        if now < self.planner.backoff_until {
            return false;
        }
        // A voter that has accepted a change grants no leases, so it must see the change through.
        if self.vote.accepted.is_some() {
            return true;
        }
        let pending = self.planner.pending.take();
        let Some(Plan { change, is_full, .. }) = self.draft(table, &[]) else { return false };
        let has_suspects = self.view.members().any(|id| table.status(id) == Some(Status::Suspect));
        let since = pending.as_ref().map_or(now, |pending| pending.since);
        let unchanged = pending.filter(|pending| pending.change == change && !has_suspects);
        let quiet_since = unchanged.map_or(now, |pending| pending.quiet_since);
        self.planner.pending = Some(Pending { change, since, quiet_since });

        let latest = since.after(quiet_period.saturating_mul(MAX_QUIET_PERIODS));
        let due = if is_full { since } else { quiet_since.after(quiet_period).min(latest) };
        let earlier_voters = self.view.voters().take_while(|&id| id != self.id);
        let rank = earlier_voters.filter(|&id| table.is_live(id)).count();
        now >= due.after(quiet_period.saturating_mul(rank as u32))
    }

    /// The change that this voter would propose now. The voters in `promised` have just responded.
    pub(super) fn plan(&self, table: &dyn Table, promised: &[NodeId]) -> Option<Change> {
        self.draft(table, promised).map(|plan| plan.change)
    }

    fn draft(&self, table: &dyn Table, promised: &[NodeId]) -> Option<Plan> {
        let quorum_age = self.quorum_age()?;
        let mut plan =
            Plan { change: Change::default(), bytes_left: MAX_SEATS_LEN, is_full: false };
        let mut seats = self.plan_removals(table, quorum_age, &mut plan);
        self.plan_additions(table, &mut seats, &mut plan);
        let Change { removed, updated, added, .. } = &plan.change;
        if removed.is_empty() && updated.is_empty() && added.is_empty() {
            return None;
        }
        plan.change.voters = self.choose_voters(table, &seats, promised);
        Some(plan)
    }

    /// Plans removals and updates. Returns the seats that stay, as they will be.
    fn plan_removals(&self, table: &dyn Table, quorum_age: Duration, plan: &mut Plan) -> Vec<Seat> {
        let mut staying = Vec::with_capacity(self.view.seats.len());
        let mut removed_members = BTreeSet::new();
        for (position, seat) in (0..).zip(&self.view.seats) {
            if removed_members.contains(&seat.id) {
                continue;
            }
            if let Some(is_released) = self.removal_of(table, seat, quorum_age)
                && plan.reserve(REMOVAL_LEN)
            {
                plan.change.removed.push(Removal { position, is_released });
                removed_members.extend(seat.is_member().then_some(seat.id));
                continue;
            }
            let mut seat = seat.clone();
            if let Some(Intent::Request(request)) = self.intent_of(&seat)
                && seat.is_member()
                && request.disk != seat.disk
                && plan.reserve(UPDATE_LEN)
            {
                plan.change.updated.push((position, request.disk));
                seat.disk = request.disk;
            }
            staying.push(seat);
        }
        staying
    }

    /// `Some` if a seat should be removed, with whether its process has released it.
    fn removal_of(&self, table: &dyn Table, seat: &Seat, quorum_age: Duration) -> Option<bool> {
        // Just after an outage, the table and the complaints of others may still be about that.
        let lease = self.view.lease_duration();
        let has_failed = quorum_age >= lease && !table.is_live(seat.id);
        let has_restarted = self.planner.intents.get(&seat.id).is_some_and(|it| it.run != seat.run);
        match self.intent_of(seat) {
            Some(&Intent::Leave { is_released }) => Some(is_released),
            Some(Intent::Request(request)) if has_resigned(request, seat) => Some(true),
            Some(Intent::Withdraw) if quorum_age >= lease * 2 => Some(false),
            _ => (has_failed || has_restarted).then_some(false),
        }
    }

    fn plan_additions(&self, table: &dyn Table, seats: &mut Vec<Seat>, plan: &mut Plan) {
        let is_request = |heard: &Heard| matches!(heard.intent, Intent::Request(_));
        if !self.planner.intents.values().any(is_request) {
            return;
        }
        let mut members: BTreeMap<_, _> = seats.iter().map(|seat| (seat.id, seat.run)).collect();
        // A seat that this change removes is not added again by it.
        let known: BTreeSet<_> =
            self.view.seats.iter().map(|it| (it.id, it.run, it.ticket)).collect();
        for (&id, &Heard { run, ref intent, .. }) in &self.planner.intents {
            let Intent::Request(request) = intent else { continue };
            let member = Seat { id, run, ticket: 0, role: ALL_MEMBERS.into(), disk: request.disk };
            let candidacies = request.candidacies.iter().cloned();
            let candidates =
                candidacies.map(|(ticket, role)| Seat { id, run, ticket, role, disk: None });
            for seat in core::iter::once(member).chain(candidates) {
                let expected_run = (!seat.is_member()).then_some(run);
                if members.get(&id).copied() == expected_run
                    && !known.contains(&(id, run, seat.ticket))
                    && table.is_live(id)
                    && seats.len() < MAX_SEATS
                    && plan.reserve(seat.max_encoded_len())
                {
                    members.insert(id, run);
                    plan.change.added.push(seat.clone());
                    seats.push(seat);
                }
            }
        }
    }

    /// An odd number of voters. Members that have just responded come first, because the last vote
    /// must not go to one whose crash is still undetected. Then follow alive members before
    /// suspects, current voters before others, and older members before newer ones.
    fn choose_voters(&self, table: &dyn Table, seats: &[Seat], promised: &[NodeId]) -> Vec<Voter> {
        let current = &self.view.voters;
        let mut voters: Vec<_> = seats.iter().filter_map(Seat::voter).collect();
        voters.sort_by_cached_key(|voter| {
            let is_alive = table.status(voter.id) == Some(Status::Alive);
            (!promised.contains(&voter.id), !is_alive, !current.contains(voter))
        });
        // If one of three voters has failed, it keeps its vote. It may return with its disk, and
        // then the cluster survives the loss of either of the other two.
        if voters.len() == 2 {
            let has_failed = |voter: &&Voter| {
                let intent = self.planner.intents.get(&voter.id).map(|heard| &heard.intent);
                voters.iter().all(|other| other.id != voter.id)
                    && !matches!(intent, Some(Intent::Leave { .. }))
            };
            voters.extend(current.iter().find(has_failed).copied());
        }
        let count = voters.len().min(MAX_VOTERS);
        voters.truncate(if count.is_multiple_of(2) { count.saturating_sub(1) } else { count });
        if voters.is_empty() { current.clone() } else { voters }
    }

    /// The intent of the process that has this seat.
    fn intent_of(&self, seat: &Seat) -> Option<&Intent> {
        let heard = self.planner.intents.get(&seat.id)?;
        (heard.run == seat.run).then_some(&heard.intent)
    }
}

impl Planner {
    /// Members repeat their intents with each renewal, so an older one is no longer current.
    pub(super) fn expire_intents(&mut self, lease: Duration, now: Instant) {
        self.intents.retain(|_, heard| now.since(heard.at) < lease / 2);
    }

    /// Leaves time for the round with a higher ballot. The time doubles with each such round, so
    /// that a duel of proposers ends however slow the disks and the network are.
    pub(super) fn back_off(&mut self, tick: Duration, random: u64, now: Instant) {
        let unit = tick.saturating_mul(2_u32.saturating_pow(self.backoff_count));
        let unit = unit.min(MAX_BACKOFF / BACKOFF_TICKS);
        self.backoff_until = now.after(unit * (1 + random as u32 % BACKOFF_TICKS));
        self.backoff_count = self.backoff_count.saturating_add(1);
    }

    /// A new view has been installed.
    pub(super) fn restart(&mut self) {
        self.pending = None;
        self.backoff_until = Instant::ZERO;
        self.backoff_count = 0;
    }
}

impl Plan {
    /// Returns whether the change has capacity for `len` more bytes, and takes them if so.
    fn reserve(&mut self, len: usize) -> bool {
        match self.bytes_left.checked_sub(len) {
            Some(left) => self.bytes_left = left,
            None => self.is_full = true,
        }
        !self.is_full
    }
}

fn is_valid(Request { candidacies, .. }: &Request) -> bool {
    candidacies.len() <= MAX_CANDIDACIES
        && candidacies.is_sorted_by(|(one, _), (next, _)| one < next)
        && candidacies.iter().all(|(ticket, role)| *ticket > 0 && is_valid_role(role))
}

fn has_resigned(request: &Request, seat: &Seat) -> bool {
    (1..=request.last_ticket).contains(&seat.ticket)
        && request.candidacies.iter().all(|&(ticket, _)| ticket != seat.ticket)
}
