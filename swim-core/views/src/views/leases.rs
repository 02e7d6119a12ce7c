//! Candidacies, and the rules for when they hold a lease.
//!
//! Voters keep no record of leases. A voter grants only until it accepts a next view, and a lease
//! needs a majority and is counted from when the member *asked*. So every lease on a view began
//! before the next view was chosen, and has expired one lease duration after any member has learned
//! of a later view. A seat that gains a role or a key waits that long. What stays with its holder
//! is not interrupted.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use swim_protocol::{Instant, NodeId};

use super::Views;
use crate::error::CampaignError;
use crate::frame::Request;
use crate::view::{ALL_MEMBERS, Change, MAX_SEATS, Seat, fnv1a, is_valid_role, score};

/// The maximum number of candidacies of one member at a time.
pub const MAX_CANDIDACIES: usize = 16;
/// A wait is longer than a lease by one part in this many, which covers two clocks that are wrong
/// by 3 % in opposite directions.
const DRIFT_PARTS: u32 = 16;

/// The exclusive right to act as the leader of a role or the owner of a key, for a limited time.
///
/// It cannot stop a process that pauses after checking it. Send the token with every write, and let
/// the store reject tokens below the greatest one that it has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// The fencing token, which is greater than that of every earlier holder. It is the number of
    /// the current view, so it can also grow while one member holds the lease.
    pub token: u64,
    /// No other candidate gets the lease before this time, unless this one resigns. Renewals extend
    /// it, so ask again.
    pub expires_at: Instant,
}

/// This member's candidacy for a role: see [`Views::campaign`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Candidacy(u32);

impl Candidacy {
    /// The candidacy for [`ALL_MEMBERS`], which every member has.
    pub const MEMBER: Self = Self(0);
}

#[derive(Clone, Debug, Default)]
pub(super) struct Leases {
    /// The roles that the application campaigns for, by ticket.
    wanted: BTreeMap<u32, String>,
    last_ticket: u32,
    /// This process's seats in the view, by ticket, and when all leases from before each existed
    /// have expired.
    ready_at: BTreeMap<u32, Instant>,
    predecessors: Vec<Predecessor>,
    leave: Option<Leave>,
}

/// A removed seat that may still use a lease.
#[derive(Clone, Debug)]
struct Predecessor {
    /// This process's seat for the same role.
    ticket: u32,
    id: NodeId,
    was_older: bool,
    expires_at: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
struct Leave {
    is_released: bool,
    /// The node has begun to leave too. If it is a member again after that, it has rejoined.
    is_node_leaving: bool,
}

impl Views {
    /// Makes this member a candidate for a role. The oldest candidate leads, and all candidates
    /// share the role's keys. A member can be a candidate for the same role more than once.
    ///
    /// # Errors
    ///
    /// The name is invalid, or the member has too many candidacies.
    pub fn campaign(&mut self, role: &str, now: Instant) -> Result<Candidacy, CampaignError> {
        if !is_valid_role(role) {
            return Err(CampaignError::InvalidRole);
        }
        let has_capacity = self.leases.wanted.len() < MAX_CANDIDACIES;
        let ticket = self.leases.last_ticket.checked_add(1).filter(|_| has_capacity);
        let ticket = ticket.ok_or(CampaignError::TooMany)?;
        self.leases.last_ticket = ticket;
        self.leases.wanted.insert(ticket, role.into());
        self.renew_soon(now);
        Ok(Candidacy(ticket))
    }

    /// Ends a candidacy and releases its leases, so that a successor need not wait for them.
    ///
    /// **Stop all work under these leases first.** If you cannot be sure of that, stop asking for
    /// leases and resign when the last one has expired. [`Candidacy::MEMBER`] ends only with
    /// [`leave`](Self::leave).
    pub fn resign(&mut self, candidacy: Candidacy, now: Instant) {
        if self.leases.wanted.remove(&candidacy.0).is_some() {
            self.renew_soon(now);
        }
    }

    /// Leaves the view and releases all leases. **Stop all work under them first.**
    ///
    /// Follow this with [`Layered::leave`](swim_protocol::Layered::leave). That alone leaves the
    /// view too, but successors then wait for the leases to expire. Candidacies become active again
    /// if the node rejoins.
    pub fn leave(&mut self, now: Instant) {
        self.leases.leave.get_or_insert_default().is_released = true;
        self.renew_soon(now);
    }

    /// The lease on the leadership of a candidacy's role, if it holds that lease now.
    pub fn leadership(&self, candidacy: Candidacy, now: Instant) -> Option<Lease> {
        let leader = self.view.leading_seat(self.role_of(candidacy)?)?;
        self.lease(candidacy, leader, now, |predecessor| predecessor.was_older)
    }

    /// The lease on a key of a candidacy's role, if it holds that lease now. This takes time in
    /// proportion to the size of the view.
    pub fn ownership(&self, candidacy: Candidacy, key: &[u8], now: Instant) -> Option<Lease> {
        let owner = self.view.owning_seat(self.role_of(candidacy)?, key)?;
        let hash = fnv1a(key);
        let own_score = score(self.id, hash);
        self.lease(candidacy, owner, now, |predecessor| score(predecessor.id, hash) >= own_score)
    }

    fn role_of(&self, Candidacy(ticket): Candidacy) -> Option<&str> {
        if ticket == 0 {
            Some(ALL_MEMBERS)
        } else {
            self.leases.wanted.get(&ticket).map(|it| &**it)
        }
    }

    /// `could_hold` says whether a removed seat would have had the right in place of this one.
    fn lease(
        &self,
        Candidacy(ticket): Candidacy,
        holder: &Seat,
        now: Instant,
        could_hold: impl Fn(&Predecessor) -> bool,
    ) -> Option<Lease> {
        if !self.is_own(holder) || holder.ticket != ticket || self.is_leaving() {
            return None;
        }
        let is_ready = now >= *self.leases.ready_at.get(&ticket)?;
        let mut predecessors = self.leases.predecessors.iter().filter(|it| it.ticket == ticket);
        let must_wait = predecessors.any(|it| now < it.expires_at && could_hold(it));
        let expires_at = self.quorum_expires_at()?;
        let lease = Lease { token: self.view.number, expires_at };
        (is_ready && !must_wait && now < expires_at).then_some(lease)
    }

    /// Remembers the seats that a change removes from the roles of this process.
    pub(super) fn note_removals(&mut self, change: &Change) {
        let (now, expires_at) = (self.now, self.all_expired_at());
        let seats = &self.view.seats;
        let removals = self.view.removals(change);
        let own: Vec<_> = seats.iter().enumerate().filter(|(_, seat)| self.is_own(seat)).collect();
        let predecessors = &mut self.leases.predecessors;
        predecessors.retain(|predecessor| now < predecessor.expires_at);
        for (position, (seat, removal)) in seats.iter().zip(removals).enumerate() {
            if removal != Some(false) {
                continue;
            }
            for (own_position, own) in own.iter().filter(|(_, own)| own.role == seat.role) {
                let was_older = position < *own_position;
                let ticket = own.ticket;
                predecessors.push(Predecessor { ticket, id: seat.id, was_older, expires_at });
            }
            // One wait for everything is as safe as the list, and needs no memory.
            if predecessors.len() > MAX_SEATS {
                predecessors.clear();
                self.leases.ready_at.values_mut().for_each(|ready_at| *ready_at = expires_at);
            }
        }
    }

    /// Starts the wait of each new seat of this process, and its probation if it was removed.
    pub(super) fn update_own_seats(&mut self) {
        let was_member = self.is_member();
        let expired_at = self.all_expired_at();
        let own = self.view.seats.iter().filter(|seat| self.is_own(seat));
        let ready_at = |seat: &Seat| *self.leases.ready_at.get(&seat.ticket).unwrap_or(&expired_at);
        self.leases.ready_at = own.map(|seat| (seat.ticket, ready_at(seat))).collect();
        if was_member != self.is_member() {
            let probation_end = was_member.then(|| self.now.after(self.settings.probation));
            self.renewal.set_probation(probation_end);
        }
    }

    /// What to request of the next view, or `None` if this view has the right seats.
    pub(super) fn request(&self) -> Option<Request> {
        let Leases { wanted, ready_at, last_ticket, .. } = &self.leases;
        let can_vote = self.settings.may_vote && self.disk.is_usable(self.now);
        let disk = can_vote.then_some(self.disk_id);
        let seat = self.view.seats.iter().find(|seat| self.is_own(seat) && seat.is_member());
        let seated_candidacies = ready_at.keys().filter(|&&ticket| ticket != 0);
        if seat.is_some_and(|seat| seat.disk == disk) && seated_candidacies.eq(wanted.keys()) {
            return None;
        }
        let candidacies = wanted.iter().map(|(&ticket, role)| (ticket, role.clone())).collect();
        Some(Request { disk, candidacies, last_ticket: *last_ticket })
    }

    /// Leaves the view when the node leaves the cluster, and returns when it rejoins.
    pub(super) fn follow_lifecycle(&mut self, is_node_active: bool) {
        let has_seen_leave = self.leases.leave.is_some_and(|leave| leave.is_node_leaving);
        if !is_node_active && !has_seen_leave {
            self.leases.leave.get_or_insert_default().is_node_leaving = true;
            self.renew_soon(self.now);
        } else if is_node_active && has_seen_leave {
            // A release is final for a run, however late it arrives. So the member needs a new one.
            self.run = self.draw() as u32;
            self.leases.leave = None;
            self.leases.restart_waits();
            self.renewal.set_probation(None);
        }
    }

    /// Whether the cluster no longer needs this process: a majority of the voters has a view in
    /// which it is not a member, and it is not a voter unless no other member can vote.
    pub(super) fn has_left(&self) -> bool {
        let is_last = self.view.seats.iter().all(|seat| seat.disk.is_none());
        !self.is_member() && self.is_view_confirmed() && (is_last || !self.is_voter())
    }

    /// `Some` while leaving, with whether the leases were released.
    pub(super) fn leave_state(&self) -> Option<bool> {
        self.leases.leave.map(|leave| leave.is_released)
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.leases.leave.is_some()
    }

    pub(super) fn is_member(&self) -> bool {
        self.leases.ready_at.contains_key(&0)
    }

    /// Whether this process has been a member for long enough to hold leases.
    pub(super) fn is_established(&self) -> bool {
        self.leases.ready_at.get(&0).is_some_and(|&ready_at| self.now >= ready_at)
    }

    fn is_own(&self, seat: &Seat) -> bool {
        seat.id == self.id && seat.run == self.run
    }

    /// When all leases that began before now have expired, on any clock.
    fn all_expired_at(&self) -> Instant {
        let lease = self.view.lease_duration();
        self.now.after(lease + lease / DRIFT_PARTS)
    }
}

impl Leases {
    /// Makes all seats of this process wait like new ones, because it does not know who has held
    /// their leases meanwhile.
    pub(super) fn restart_waits(&mut self) {
        self.ready_at.clear();
    }
}
