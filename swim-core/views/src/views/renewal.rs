//! Lease renewal: asking the voters whether the view is the latest, and answering as a voter.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use swim_protocol::{Instant, NodeId};

use super::{TICKS_PER_LEASE, Views};
use crate::frame::{Body, Intent};
use crate::table::Table;
use crate::view::mix;

/// A lease is renewed when it is this many ticks old, which leaves two thirds of it for retries.
const RENEWAL_TICKS: u32 = 5;
/// Each request to a voter adds one to the loss score, and each grant subtracts this. So the score
/// grows if fewer than a third are answered. At 30 % loss in both directions, half of them are.
const GRANT_WEIGHT: u8 = 3;
/// A member withdraws from the view at this loss score.
const LOSSY_SCORE: u8 = 40;
const MAX_LOSS_SCORE: u8 = 60;
/// Only the first attempts of a renewal are scored, so that one outage does not look like loss.
const SCORED_ATTEMPTS: u8 = 3;
/// The lease has expired after this many attempts.
const MAX_ATTEMPTS: u8 = 12;
/// One in this many renewals also goes to a random member, which may know of a later bootstrap.
const RENEWALS_PER_LOOKUP: u64 = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct Renewal {
    /// The latest grant of each voter in this view. Latest first.
    grants: Vec<Grant>,
    /// The time of the latest request that a majority granted.
    granted_at: Option<Instant>,
    /// The quorum has been uninterrupted since then.
    quorum_since: Instant,
    /// Requests since the last successful renewal.
    attempts: u8,
    loss_score: u8,
    probation_end: Option<Instant>,
    /// The next tick asks all voters, even if the lease is fresh.
    is_forced: bool,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    voter: NodeId,
    asked_at: Instant,
    /// The voter has the view on disk.
    is_saved: bool,
}

impl Views {
    /// Whether a majority of the voters has confirmed this member's view within the last lease
    /// duration. False in the minority of a partition.
    pub fn has_quorum(&self, now: Instant) -> bool {
        self.quorum_expires_at().is_some_and(|expires_at| now < expires_at)
    }

    /// Asks all voters now. A renewal normally asks only a majority, so call this before
    /// [`last_grant`](Self::last_grant) to find out which voters respond.
    pub fn probe_voters(&mut self, now: Instant) {
        self.renew_soon(now);
    }

    /// When this member sent the latest request that a voter has granted in the current view.
    pub fn last_grant(&self, voter: NodeId) -> Option<Instant> {
        self.renewal.grants.iter().find(|grant| grant.voter == voter).map(|grant| grant.asked_at)
    }

    pub(super) fn renew_soon(&mut self, now: Instant) {
        self.advance(now);
        self.renewal.is_forced = true;
        self.tick_at = self.tick_at.min(self.now);
    }

    pub(super) fn renew(&mut self, table: &dyn Table) {
        // The only voter gets no grants from others, which would lower its score.
        if self.view.voters().eq([self.id]) {
            self.renewal.loss_score = 0;
        }
        let intent = self.intent();
        let is_forced = core::mem::take(&mut self.renewal.is_forced) || self.is_leaving();
        let is_fresh = self.is_fresh(self.renewal.granted_at);
        if is_fresh && !is_forced {
            return;
        }
        let mut targets: Vec<_> = self.view.voters().collect();
        // Any voter may have to propose a change, so an intent goes to all of them.
        if intent == Intent::Stay && !is_forced {
            self.select_voters(table, &mut targets);
        }
        self.renewal.attempts = self.renewal.attempts.saturating_add((!is_fresh).into());
        if self.renewal.attempts <= SCORED_ATTEMPTS {
            let others = targets.iter().filter(|&&id| id != self.id && table.is_live(id)).count();
            self.renewal.loss_score = MAX_LOSS_SCORE.min(self.renewal.loss_score + others as u8);
        }
        // The voters may all have been replaced, or another member may just have bootstrapped too.
        let is_in_doubt = self.renewal.attempts >= SCORED_ATTEMPTS
            || self.view().is_none()
            || (self.is_voter() && !self.is_established());
        if is_in_doubt || self.draw().is_multiple_of(RENEWALS_PER_LOOKUP) {
            let member = self.random_member(table).filter(|id| !targets.contains(id));
            targets.extend(member);
        }
        let generation = table.generation(self.id).unwrap_or_default();
        let renew = Body::Renew { stamp: self.stamp(), run: self.run, generation, intent };
        for id in targets {
            self.send(id, renew.clone());
        }
    }

    /// The first attempt asks a majority, and each retry all voters that have not answered.
    fn select_voters(&self, table: &dyn Table, voters: &mut Vec<NodeId>) {
        if self.renewal.attempts > 0 {
            return voters.retain(|&id| !self.is_fresh(self.last_grant(id)));
        }
        // Members differ in their order, which spreads the load over the voters.
        let order = |id: NodeId| mix(id.number() ^ mix(self.run.into()));
        voters.sort_by_key(|&id| (!table.is_live(id), Reverse(self.last_grant(id)), order(id)));
        voters.truncate(self.view.majority());
    }

    fn random_member(&mut self, table: &dyn Table) -> Option<NodeId> {
        // A few steps even out the gaps between ids.
        let start = NodeId::new(self.draw());
        (0..=self.draw() % 8).try_fold(start, |id, _| table.next_after(id))
    }

    fn intent(&mut self) -> Intent {
        if let Some(is_released) = self.leave_state() {
            return Intent::Leave { is_released };
        }
        let is_lossy =
            self.renewal.loss_score >= LOSSY_SCORE || self.renewal.attempts > MAX_ATTEMPTS;
        if is_lossy && self.is_established() {
            return Intent::Withdraw;
        }
        if is_lossy && self.renewal.probation_end.is_some() {
            self.renewal.probation_end = Some(self.now.after(self.settings.probation));
        }
        // During its probation a process requests no seat, but keeps testing the voters.
        if self.renewal.probation_end.is_some_and(|end| self.now < end) {
            return Intent::Stay;
        }
        self.request().map_or(Intent::Stay, Intent::Request)
    }

    pub(super) fn handle_renew(&mut self, from: NodeId, stamp: u32, is_current: bool) {
        if !is_current || self.view().is_none() {
            self.send_hint(from);
        } else if self.is_voter() && self.vote.accepted.is_none() {
            self.send(from, Body::Grant { stamp, is_saved: self.is_saved() });
        }
    }

    pub(super) fn handle_grant(&mut self, from: NodeId, stamp: u32, is_saved: bool) {
        let age = Duration::from_millis(self.stamp().wrapping_sub(stamp).into());
        if !self.view.has_voter(from) || age >= self.view.lease_duration() {
            return;
        }
        let asked_at = Instant::from_millis(self.now.as_micros() / 1_000).before(age);
        let had_quorum = self.has_quorum(self.now);
        let renewal = &mut self.renewal;
        if from != self.id && renewal.attempts <= SCORED_ATTEMPTS {
            renewal.loss_score = renewal.loss_score.saturating_sub(GRANT_WEIGHT);
        }
        match renewal.grants.iter_mut().find(|grant| grant.voter == from) {
            Some(grant) => {
                grant.asked_at = grant.asked_at.max(asked_at);
                grant.is_saved |= is_saved;
            }
            None => renewal.grants.push(Grant { voter: from, asked_at, is_saved }),
        }
        renewal.grants.sort_by_key(|grant| Reverse(grant.asked_at));
        let granted_at = renewal.grants.get(self.view.majority() - 1).map(|grant| grant.asked_at);
        if granted_at <= renewal.granted_at {
            return;
        }
        renewal.granted_at = granted_at;
        if !had_quorum {
            renewal.quorum_since = self.now;
        }
        if self.is_fresh(granted_at) {
            self.renewal.attempts = 0;
        }
    }

    pub(super) fn quorum_expires_at(&self) -> Option<Instant> {
        Some(self.renewal.granted_at?.after(self.view.lease_duration()))
    }

    /// For how long this member has had a quorum, or `None` if it has none.
    pub(super) fn quorum_age(&self) -> Option<Duration> {
        self.has_quorum(self.now).then(|| self.now.since(self.renewal.quorum_since))
    }

    /// Whether a majority of the voters is known to have this very view on disk.
    pub(super) fn is_view_confirmed(&self) -> bool {
        self.renewal.grants.iter().filter(|grant| grant.is_saved).count() >= self.view.majority()
    }

    fn is_fresh(&self, asked_at: Option<Instant>) -> bool {
        let max_age = self.view.lease_duration() * RENEWAL_TICKS / TICKS_PER_LEASE;
        asked_at.is_some_and(|at| self.now.since(at) < max_age)
    }

    /// The time in milliseconds, with a random offset so that a grant for an earlier process of this
    /// member does not look recent.
    pub(super) fn stamp(&self) -> u32 {
        ((self.now.as_micros() / 1_000) as u32).wrapping_add(self.run)
    }
}

impl Renewal {
    /// The voters may have changed. The quorum stays valid until it expires.
    pub(super) fn forget_grants(&mut self) {
        self.grants.clear();
    }

    /// The new view may come from another bootstrap, with other voters and another lease duration.
    pub(super) fn forget_quorum(&mut self) {
        self.granted_at = None;
        self.attempts = 0;
        self.loss_score = 0;
    }

    pub(super) fn set_probation(&mut self, end: Option<Instant>) {
        self.probation_end = end;
    }
}
