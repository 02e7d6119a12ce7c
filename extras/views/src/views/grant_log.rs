//! A voter's record of when it last granted each member a lease.
//!
//! A lease needs grants from a majority, and any two majorities intersect. If a majority has
//! granted a member nothing for some time, all of that member's leases are at least that old. A
//! successor subtracts that age from its wait, and a member whose leases have expired is removed
//! even if it is alive.
//!
//! # Why a successor may shorten its wait
//!
//! A voter that accepts a removal reports the *age* of its last grant to the removed holder. The
//! successor subtracts the lowest age in the accepting majority *Q* from its wait. A lease counts
//! from the time that its request was sent, so this is safe if some voter in *Q* counts from a
//! later time:
//!
//! - If the voters have not changed, the granting majority intersects *Q*. A voter in both granted
//!   after the request was sent, and grants nothing once it has accepted.
//! - If that voter has restarted, it counts from its start, which is later than the grant.
//! - If the voters have changed, or one has a new disk, the request was sent before that change was
//!   chosen. Every voter resets its records when it learns of such a change or skips views.
//! - If the grant predates the holder's seat, the record starts when the voter learns of the seat.
//!
//! No record is ever evicted, because a voter has exactly one for each member of the view.
//!
//! The age is measured on a voter's clock, and the rest of the wait later, on the successor's.
//! Together they are 17/16 of a lease. If both clocks are 3% fast and the holder's is 3% slow,
//! 1.03 / 0.97 = 1.062 leases are needed. Slow saves, delayed frames and fetched changes only make
//! the lease older than reported. The reports that *trigger* a removal need not be right, because
//! they shorten no wait.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use swim_protocol::{Instant, NodeId};

use super::Views;
use crate::frame::{FrameBody, LeaseAge};
use crate::membership_view::{Seat, View, ViewChange};

/// A report counts for this many ticks, so that one lost report makes no difference.
const REPORT_TICKS: u32 = 3;

#[derive(Clone, Debug, Default)]
pub(super) struct GrantLog {
    /// For the ID and run of each member of the view, the time of the last grant, or else the time
    /// at which the record began.
    granted_at: BTreeMap<(NodeId, u32), Instant>,
    /// The latest [`FrameBody::Expired`] from each voter of the view, and when it arrived.
    reports: BTreeMap<NodeId, (Vec<u8>, Instant)>,
}

impl Views {
    /// Tells all voters which members this voter has granted nothing for a whole lease.
    pub(super) fn report_expired_leases(&mut self) {
        let mut bits = Vec::new();
        for (position, seat) in self.view.seats.iter().enumerate() {
            if self.grant_log.age(seat, self.now) >= self.view.lease_duration() {
                bits.resize(position / 8 + 1, 0);
                bits[position / 8] |= 1 << (position % 8);
            }
        }
        if !bits.is_empty() {
            for voter in self.view.voters.clone() {
                self.send(voter.id, FrameBody::Expired(bits.clone()));
            }
        }
    }

    pub(super) fn handle_expiry_report(&mut self, from: NodeId, bits: Vec<u8>) {
        if self.view.has_voter(from) {
            self.grant_log.reports.insert(from, (bits, self.now));
        }
    }

    /// Returns whether a majority reports that a seat has no lease. Reports can be stale, so they
    /// only lead to a proposal, and never shorten a wait.
    pub(super) fn is_lease_expired(&self, position: usize) -> bool {
        let oldest = self.now.saturating_sub(self.tick_interval() * REPORT_TICKS);
        let reports = self.grant_log.reports.values().filter(|(_, at)| *at >= oldest);
        let bytes = reports.filter_map(|(bits, _)| bits.get(position / 8));
        bytes.filter(|&byte| byte & (1 << (position % 8)) != 0).count() >= self.view.quorum_size()
    }

    /// Returns the time since this voter last granted a lease that `change` takes away.
    pub(super) fn age_of_revoked_leases(&self, change: &ViewChange) -> LeaseAge {
        let seats = self.view.seats.iter().zip(self.view.seat_removal_flags(change));
        let holders = seats.filter(|(_, is_released)| *is_released == Some(false));
        let youngest = holders.map(|(seat, _)| self.grant_log.age(seat, self.now)).min();
        u16::try_from(youngest.unwrap_or_default().as_millis()).map_or(LeaseAge::MAX, LeaseAge)
    }
}

impl GrantLog {
    /// Keeps a record for exactly the members of `view`. A member without a record may have been
    /// granted a lease just now, by other voters or by this voter's previous process.
    pub(super) fn track_members(&mut self, view: &View, now: Instant) {
        let record = |key| (key, self.granted_at.get(&key).copied().unwrap_or(now));
        self.granted_at = view.seats.iter().map(|seat| record((seat.id, seat.run))).collect();
        self.reports.clear();
    }

    pub(super) fn record_grant(&mut self, id: NodeId, run: u32, now: Instant) {
        self.granted_at.entry((id, run)).and_modify(|at| *at = now);
    }

    fn age(&self, seat: &Seat, now: Instant) -> Duration {
        let granted_at = self.granted_at.get(&(seat.id, seat.run));
        granted_at.map_or(Duration::ZERO, |&at| now.saturating_duration_since(at))
    }
}
