//! Candidacies for roles, and the rules that determine when a candidate holds a lease.
//!
//! A voter stops granting leases on a view once it accepts a
//! proposal for the next view. A lease needs grants from a majority, and is counted from when the
//! member *requested* it. Every lease on a view therefore began before the next view was chosen,
//! and has expired one lease duration after any member learns of a later view. A candidate that
//! gains a role or a key waits one lease duration before using it, minus the
//! [age](super::grant_log) of its predecessor's lease. Roles and keys that keep their holder are
//! not interrupted.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use swim_protocol::ownership::KeyHash;
use swim_protocol::{Instant, NodeId};

use super::Views;
use crate::error::CampaignError;
use crate::frame::{CandidacyRequest, LeaseAge};
use crate::limits::MAX_CANDIDACIES;
use crate::member_lookup::MemberLookup;
use crate::membership_view::{ALL_MEMBERS, MAX_SEATS, MAX_VOTERS, Seat, ViewChange, is_valid_role};

/// A successor waits one lease duration plus a margin, which is the lease duration divided by this
/// number. The margin covers two clocks that drift by 3% in opposite directions.
const DRIFT_MARGIN_DIVISOR: u32 = 16;

/// The exclusive right to act as the leader of a role or the owner of a key, for a limited time.
///
/// A lease cannot stop a process that pauses after checking it. Send the fencing token with every
/// write, and have the store reject tokens lower than the greatest one that it has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// The fencing token, which is greater than the token of every earlier holder. The token is the
    /// number of the current view, so it can also increase while one member holds the lease.
    pub token: u64,
    /// The time before which no other candidate can get the lease, unless the holder resigns.
    /// Renewals extend the lease, so fetch it again for the latest value.
    pub expires_at: Instant,
}

/// A handle for one of the local node's candidacies for a role. See [`Views::campaign`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Candidacy(u32);

impl Candidacy {
    /// The candidacy for [`ALL_MEMBERS`], which every member has.
    pub const MEMBER: Self = Self(0);
}

#[derive(Clone, Debug, Default)]
pub(super) struct LeaseTracker {
    /// The roles that the application campaigns for, keyed by the candidacy's sequence number
    /// (ticket).
    wanted: BTreeMap<u32, String>,
    last_ticket: u32,
    /// When each of the local process's entries (seats) in the view may start holding leases, keyed
    /// by its sequence number (ticket). By that time, all leases that predate the entry have
    /// expired.
    ready_at: BTreeMap<u32, Instant>,
    predecessors: Vec<PreviousLeaseHolder>,
    leave: Option<LeaveState>,
}

/// A member or candidate that was removed from the view but may still be using a lease.
#[derive(Clone, Debug)]
struct PreviousLeaseHolder {
    /// The sequence number (ticket) of the local candidacy for the same role, which may have to
    /// wait for this holder's lease to expire.
    ticket: u32,
    id: NodeId,
    was_older: bool,
    expires_at: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
struct LeaveState {
    is_released: bool,
    /// Whether the SWIM node has also started to leave. If the node is active again later, it has
    /// rejoined.
    is_node_leaving: bool,
}

impl Views {
    /// Makes the local node a candidate for `role`. The oldest candidate is the leader, and the
    /// role's keys are distributed over all candidates. A member can be a candidate for the same
    /// role more than once.
    ///
    /// # Errors
    ///
    /// Returns [`CampaignError::InvalidRole`] if the role name is invalid, or
    /// [`CampaignError::TooMany`] if the member has too many candidacies.
    pub fn campaign(&mut self, role: &str, now: Instant) -> Result<Candidacy, CampaignError> {
        if !is_valid_role(role) {
            return Err(CampaignError::InvalidRole);
        }
        let has_capacity = self.leases.wanted.len() < MAX_CANDIDACIES;
        let ticket = self.leases.last_ticket.checked_add(1).filter(|_| has_capacity);
        let ticket = ticket.ok_or(CampaignError::TooMany)?;
        self.leases.last_ticket = ticket;
        self.leases.wanted.insert(ticket, role.into());
        self.force_renewal(now);
        Ok(Candidacy(ticket))
    }

    /// Withdraws a candidacy and releases its leases, so that a successor does not have to wait for
    /// them to expire.
    ///
    /// **Stop all work under these leases first.** If you cannot be sure that the work has stopped,
    /// stop asking for leases and resign after the last one has expired. [`Candidacy::MEMBER`] can
    /// only be withdrawn with [`leave`](Self::leave).
    pub fn resign(&mut self, candidacy: Candidacy, now: Instant) {
        if self.leases.wanted.remove(&candidacy.0).is_some() {
            self.force_renewal(now);
        }
    }

    /// Leaves the view and releases all leases. **Stop all work under them first.**
    ///
    /// Call [`Layered::leave`](swim_protocol::Layered::leave) afterwards. Calling only
    /// `Layered::leave` also leaves the view, but successors then have to wait for the leases to
    /// expire. Candidacies become active again if the node rejoins.
    pub fn leave(&mut self, now: Instant) {
        self.leases.leave.get_or_insert_default().is_released = true;
        self.force_renewal(now);
    }

    /// Returns the leader's lease if this member currently leads the role that it applied for with
    /// the given candidacy, or `None` otherwise.
    pub fn leadership(&self, candidacy: Candidacy, now: Instant) -> Option<Lease> {
        let leader = self.view.leader_seat(self.lease_name_of(candidacy)?)?;
        self.lease_if_held(candidacy, leader, now, |predecessor| predecessor.was_older)
    }

    /// Returns the lease on `key` within the candidacy's role, or `None` if the candidacy does not
    /// currently hold it. Runs in time linear in the size of the view.
    pub fn ownership(&self, candidacy: Candidacy, key: &[u8], now: Instant) -> Option<Lease> {
        let owner = self.view.key_owner_seat(self.lease_name_of(candidacy)?, key)?;
        let key = KeyHash::new(key);
        self.lease_if_held(candidacy, owner, now, |predecessor| {
            key.score(predecessor.id) >= key.score(self.id)
        })
    }

    fn lease_name_of(&self, Candidacy(ticket): Candidacy) -> Option<&str> {
        if ticket == 0 {
            Some(ALL_MEMBERS)
        } else {
            self.leases.wanted.get(&ticket).map(|it| &**it)
        }
    }

    /// Returns the lease if the view entry `holder` belongs to this local candidacy and the leases
    /// of all earlier holders have expired. `could_hold` tells whether a candidate that was removed
    /// from the view could have held the same lease.
    fn lease_if_held(
        &self,
        Candidacy(ticket): Candidacy,
        holder: &Seat,
        now: Instant,
        could_hold: impl Fn(&PreviousLeaseHolder) -> bool,
    ) -> Option<Lease> {
        if !self.is_local_seat(holder) || holder.ticket != ticket || self.is_leaving() {
            return None;
        }
        let is_ready = now >= *self.leases.ready_at.get(&ticket)?;
        let mut predecessors = self.leases.predecessors.iter().filter(|it| it.ticket == ticket);
        let must_wait = predecessors.any(|it| now < it.expires_at && could_hold(it));
        let expires_at = self.quorum_expires_at()?;
        let lease = Lease { token: self.view.number, expires_at };
        (is_ready && !must_wait && now < expires_at).then_some(lease)
    }

    /// Remembers the candidates that `change` removes and that share a role with the local process,
    /// because they may still hold leases.
    pub(super) fn record_removed_holders(&mut self, change: &ViewChange, age: LeaseAge) {
        let now = self.now;
        let expires_at = expiry_bound(now, self.view.lease_millis);
        let seats = &self.view.seats;
        let removals = self.view.seat_removal_flags(change);
        let local: Vec<_> =
            seats.iter().enumerate().filter(|(_, seat)| self.is_local_seat(seat)).collect();
        let predecessors = &mut self.leases.predecessors;
        predecessors.retain(|predecessor| now < predecessor.expires_at);
        for (position, (seat, removal)) in seats.iter().zip(removals).enumerate() {
            if removal != Some(false) {
                continue;
            }
            for (local_position, local) in local.iter().filter(|(_, local)| local.role == seat.role)
            {
                let was_older = position < *local_position;
                let ticket = local.ticket;
                predecessors.push(PreviousLeaseHolder {
                    ticket,
                    id: seat.id,
                    was_older,
                    expires_at: expires_at.saturating_sub(Duration::from_millis(age.0.into())),
                });
            }
            // Bound the memory use: making every local seat wait is as safe as tracking each
            // predecessor.
            if predecessors.len() > MAX_SEATS {
                predecessors.clear();
                self.leases
                    .ready_at
                    .values_mut()
                    .for_each(|ready_at| *ready_at = expires_at.max(*ready_at));
            }
        }
    }

    /// Makes each newly added membership or candidacy of the local process wait until earlier
    /// leases have expired. Also starts the probation period if the process was removed from the
    /// view.
    pub(super) fn start_lease_waits_for_new_seats(&mut self) {
        let was_member = self.is_member();
        let expired_at = expiry_bound(self.now, self.view.longest_lease_millis());
        let local = self.view.seats.iter().filter(|seat| self.is_local_seat(seat));
        let ready_at = |seat: &Seat| *self.leases.ready_at.get(&seat.ticket).unwrap_or(&expired_at);
        self.leases.ready_at = local.map(|seat| (seat.ticket, ready_at(seat))).collect();
        if was_member != self.is_member() {
            let probation_end =
                was_member.then(|| self.now.saturating_add(self.settings.probation));
            self.renewal.set_probation_end(probation_end);
        }
    }

    /// Returns the membership and candidacies that the local process wants in the next view, or
    /// `None` if the current view already matches.
    pub(super) fn pending_candidacy_request(&self) -> Option<CandidacyRequest> {
        let LeaseTracker { wanted, ready_at, last_ticket, .. } = &self.leases;
        let can_vote = self.settings.may_vote && self.disk.can_become_voter(self.now);
        let disk = can_vote.then_some(self.disk_id);
        let seat =
            self.view.seats.iter().find(|seat| self.is_local_seat(seat) && seat.is_member_seat());
        let seated_candidacies = ready_at.keys().filter(|&&ticket| ticket != 0);
        if seat.is_some_and(|seat| seat.disk == disk) && seated_candidacies.eq(wanted.keys()) {
            return None;
        }
        let candidacies = wanted.iter().map(|(&ticket, role)| (ticket, role.clone())).collect();
        Some(CandidacyRequest { disk, candidacies, last_ticket: *last_ticket })
    }

    /// Leaves the view when the node leaves the cluster, and joins it again when the node rejoins.
    pub(super) fn sync_with_node_lifecycle(&mut self, is_node_active: bool) {
        let has_seen_leave = self.leases.leave.is_some_and(|leave| leave.is_node_leaving);
        if !is_node_active && !has_seen_leave {
            self.leases.leave.get_or_insert_default().is_node_leaving = true;
            self.force_renewal(self.now);
        } else if is_node_active && has_seen_leave {
            // Voters treat the release of a run ID's leases as permanent, even if the release is
            // delayed. The rejoining member therefore needs a new run ID.
            self.run = self.next_random() as u32;
            self.leases.leave = None;
            self.leases.restart_lease_waits();
            self.renewal.set_probation_end(None);
        }
    }

    /// Returns whether a majority of the voters has saved a view without the local process, and its
    /// vote is not about to move to another member.
    pub(super) fn has_left(&self, table: &dyn MemberLookup) -> bool {
        let is_handing_over = self.is_voter()
            && !self.view.has_same_voters(&self.choose_voters(table, &self.view.seats));
        !self.is_member() && self.is_view_saved_by_quorum() && !is_handing_over
    }

    /// Returns whether a role or the quorum would be less fault tolerant without the local process.
    pub(super) fn is_needed(&self) -> bool {
        let eligible = self.view.seats.iter().filter_map(Seat::as_voter).count();
        !self.leases.wanted.is_empty() || (self.settings.may_vote && eligible < MAX_VOTERS)
    }

    pub(super) fn leading_tickets(&self) -> Vec<u32> {
        let tickets = self.leases.wanted.keys().copied();
        tickets.filter(|&ticket| self.leadership(Candidacy(ticket), self.now).is_some()).collect()
    }

    /// Returns `Some(is_released)` while the local process is leaving, and `None` otherwise.
    pub(super) fn leave_releases_leases(&self) -> Option<bool> {
        self.leases.leave.map(|leave| leave.is_released)
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.leases.leave.is_some()
    }

    pub(super) fn is_member(&self) -> bool {
        self.leases.ready_at.contains_key(&0)
    }

    /// Returns whether the local process has been a member for long enough to hold leases.
    pub(super) fn is_eligible_for_leases(&self) -> bool {
        self.leases.ready_at.get(&0).is_some_and(|&ready_at| self.now >= ready_at)
    }

    fn is_local_seat(&self, seat: &Seat) -> bool {
        seat.id == self.id && seat.run == self.run
    }
}

impl LeaseTracker {
    /// Makes the local process wait one lease duration before it holds any lease again, because it
    /// does not know which members have held the leases in the meantime.
    pub(super) fn restart_lease_waits(&mut self) {
        self.ready_at.clear();
    }
}

/// Returns when a lease that began before `start` has certainly expired, allowing for clock drift.
pub(super) fn expiry_bound(start: Instant, lease_millis: u32) -> Instant {
    let lease = Duration::from_millis(lease_millis.into());
    start.saturating_add(lease + lease / DRIFT_MARGIN_DIVISOR)
}
