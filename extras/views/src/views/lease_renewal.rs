//! Lease renewal: members ask the voters whether their view is still the latest, and voters respond
//! with grants.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use swim_protocol::{Instant, NodeId};

use super::Views;
use crate::frame::{FrameBody, MembershipIntent};
use crate::member_lookup::MemberLookup;

/// Renewing after a quarter of a lease leaves three quarters for an outage and for stopping work.
const RENEWALS_PER_LEASE: u32 = 4;
/// The most retries per round trip, so that a lost one does not cost a whole slow round trip.
/// More would keep a slow link full. The detector's congestion backoff cannot pace the retries,
/// because it decays while they fill the link.
const ATTEMPTS_PER_RTT: u32 = 2;
/// The amount that each grant subtracts from the packet loss score. Each request to a voter adds
/// one, so the score grows if fewer than a third of the requests are granted. For comparison, half
/// of the requests are granted with 30% packet loss in each direction.
const GRANT_WEIGHT: u8 = 3;
/// The packet loss score at which a member asks to be removed from the membership view.
const WITHDRAW_LOSS_SCORE: u8 = 40;
const MAX_LOSS_SCORE: u8 = 48;
/// The number of attempts per renewal that count toward the loss score. Later attempts are ignored
/// so that a single outage does not look like persistent packet loss.
const SCORED_ATTEMPTS: u8 = 3;
/// On average, one in this many lease renewals also goes to a random member, to find out whether
/// the cluster has been bootstrapped again.
const RENEWALS_PER_LOOKUP: u64 = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct RenewalState {
    /// The latest grant from each voter in this view, newest first.
    grants: Vec<LeaseGrant>,
    /// When the local node sent the latest lease renewal that a majority of the voters granted.
    granted_at: Option<Instant>,
    /// The time since which the local node has had a quorum without interruption.
    quorum_since: Instant,
    /// The number of renewal attempts since the last successful renewal.
    attempts: u8,
    /// When the local node last sent a renewal.
    sent_at: Instant,
    /// The round-trip time of the grant that last extended the quorum.
    rtt: Duration,
    loss_score: u8,
    probation_end: Option<Instant>,
    /// Whether the next tick sends a renewal to all voters, even if the lease is fresh.
    is_forced: bool,
    /// The intent that the voters of this view were last sent.
    sent_intent: MembershipIntent,
}

#[derive(Clone, Copy, Debug)]
struct LeaseGrant {
    voter: NodeId,
    asked_at: Instant,
    /// Whether the voter has saved the view to disk.
    is_saved: bool,
}

impl Views {
    /// Returns whether a majority of the voters has confirmed the local view within the last lease
    /// duration. Returns `false` on the minority side of a partition.
    pub fn has_quorum(&self, now: Instant) -> bool {
        self.quorum_expires_at().is_some_and(|expires_at| now < expires_at)
    }

    /// Returns the send time of the latest lease renewal that `voter` granted in the current
    /// membership view.
    pub fn last_grant(&self, voter: NodeId) -> Option<Instant> {
        self.renewal.grants.iter().find(|grant| grant.voter == voter).map(|grant| grant.asked_at)
    }

    pub(super) fn force_renewal(&mut self, now: Instant) {
        self.advance_clock(now);
        self.renewal.is_forced = true;
        self.tick_at = self.tick_at.min(self.now);
    }

    pub(super) fn send_renewals(&mut self, table: &dyn MemberLookup) {
        // A sole voter gets no grants from other members, so nothing else would lower its loss
        // score.
        if self.view.voters().eq([self.id]) {
            self.renewal.loss_score = 0;
        }
        let intent = self.membership_intent();
        let is_forced = core::mem::take(&mut self.renewal.is_forced)
            || self.is_leaving()
            || intent != self.renewal.sent_intent;
        self.renewal.sent_intent.clone_from(&intent);
        let is_grant_fresh = self.is_grant_fresh(self.renewal.granted_at);
        if (is_grant_fresh || self.is_awaiting_grants()) && !is_forced {
            return;
        }
        self.renewal.sent_at = self.now;
        let mut targets: Vec<_> = self.view.voters().collect();
        // Any voter may have to propose a change, so only a retry of `Stay` skips those that have
        // responded.
        if intent == MembershipIntent::Stay && !is_forced {
            targets.retain(|&id| {
                self.renewal.attempts == 0 || !self.is_grant_fresh(self.last_grant(id))
            });
        }
        self.renewal.attempts = self.renewal.attempts.saturating_add((!is_grant_fresh).into());
        if self.renewal.attempts <= SCORED_ATTEMPTS {
            let others = targets.iter().filter(|&&id| id != self.id && table.is_live(id)).count();
            self.renewal.loss_score = MAX_LOSS_SCORE.min(self.renewal.loss_score + others as u8);
        }
        // Also ask a random member, because the voters may all have been replaced, or another
        // member may have bootstrapped at the same time.
        let is_in_doubt = self.renewal.attempts >= SCORED_ATTEMPTS
            || self.view().is_none()
            || (self.is_voter() && !self.is_eligible_for_leases());
        if is_in_doubt || self.next_random().is_multiple_of(RENEWALS_PER_LOOKUP) {
            let member = self.random_live_member(table).filter(|id| !targets.contains(id));
            targets.extend(member);
        }
        let generation = table.generation_of(self.id).unwrap_or_default();
        let renew = FrameBody::Renew {
            timestamp: self.renewal_timestamp(),
            run: self.run,
            generation,
            intent,
        };
        for id in targets {
            self.send(id, renew.clone());
        }
    }

    /// Returns whether a retry would be premature. Behind a long queue, no grant is fresh when it
    /// arrives, and a renewal on every tick would keep the queue full.
    fn is_awaiting_grants(&self) -> bool {
        let renewal_interval = self.view.lease_duration() / RENEWALS_PER_LEASE;
        let wait = (self.renewal.rtt / ATTEMPTS_PER_RTT).min(renewal_interval);
        self.now.saturating_duration_since(self.renewal.sent_at) < wait
    }

    fn random_live_member(&mut self, table: &dyn MemberLookup) -> Option<NodeId> {
        // Take a random number of steps, to even out the bias from unequal gaps between IDs.
        let start = NodeId::new(self.next_random());
        (0..=self.next_random() % 8).try_fold(start, |id, _| table.next_live_member_after(id))
    }

    fn membership_intent(&mut self) -> MembershipIntent {
        if let Some(is_released) = self.leave_releases_leases() {
            return MembershipIntent::Leave { is_released };
        }
        let is_lossy = self.renewal.loss_score >= WITHDRAW_LOSS_SCORE || !self.has_quorum(self.now);
        if is_lossy && self.is_eligible_for_leases() {
            return MembershipIntent::Withdraw;
        }
        if is_lossy && self.renewal.probation_end.is_some() {
            self.renewal.probation_end = Some(self.now.saturating_add(self.settings.probation));
        }
        // A process on probation requests no seat, but keeps testing its connection to the voters.
        let is_on_probation = self.renewal.probation_end.is_some_and(|end| self.now < end);
        if !self.is_member() && (is_lossy || (is_on_probation && !self.is_needed())) {
            return MembershipIntent::Stay;
        }
        self.pending_candidacy_request().map_or(MembershipIntent::Stay, MembershipIntent::Request)
    }

    pub(super) fn handle_renew(
        &mut self,
        from: NodeId,
        run: u32,
        timestamp: u32,
        is_current: bool,
    ) {
        if !is_current || self.view().is_none() {
            self.send_view_hint(from);
        } else if self.is_voter() && self.vote.accepted.is_none() {
            self.grant_log.record_grant(from, run, self.now);
            self.send(from, FrameBody::Grant { timestamp, is_saved: self.is_saved() });
        }
    }

    pub(super) fn handle_grant(&mut self, from: NodeId, timestamp: u32, is_saved: bool) {
        let age = Duration::from_millis(self.renewal_timestamp().wrapping_sub(timestamp).into());
        if !self.view.has_voter(from) || age >= self.view.lease_duration() {
            return;
        }
        let asked_at = Instant::from_millis(self.now.as_micros() / 1_000).saturating_sub(age);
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
            None => renewal.grants.push(LeaseGrant { voter: from, asked_at, is_saved }),
        }
        renewal.grants.sort_by_key(|grant| Reverse(grant.asked_at));
        let granted_at =
            renewal.grants.get(self.view.quorum_size() - 1).map(|grant| grant.asked_at);
        if granted_at <= renewal.granted_at {
            return;
        }
        renewal.granted_at = granted_at;
        renewal.rtt = age;
        if !had_quorum {
            renewal.quorum_since = self.now;
        }
        if self.is_grant_fresh(granted_at) {
            self.renewal.attempts = 0;
        }
    }

    pub(super) fn quorum_expires_at(&self) -> Option<Instant> {
        Some(self.renewal.granted_at?.saturating_add(self.view.lease_duration()))
    }

    /// Returns how long the local node has had a quorum, or `None` if it has none.
    pub(super) fn quorum_held_for(&self) -> Option<Duration> {
        self.has_quorum(self.now)
            .then(|| self.now.saturating_duration_since(self.renewal.quorum_since))
    }

    /// Returns whether a majority of the voters is known to have saved the current view to disk.
    pub(super) fn is_view_saved_by_quorum(&self) -> bool {
        self.renewal.grants.iter().filter(|grant| grant.is_saved).count() >= self.view.quorum_size()
    }

    fn is_grant_fresh(&self, asked_at: Option<Instant>) -> bool {
        let max_age = self.view.lease_duration() / RENEWALS_PER_LEASE;
        asked_at.is_some_and(|at| self.now.saturating_duration_since(at) < max_age)
    }

    /// Returns the current time in milliseconds plus a random per-process offset. The offset keeps
    /// a grant that was meant for a previous process of this member from looking recent.
    pub(super) fn renewal_timestamp(&self) -> u32 {
        ((self.now.as_micros() / 1_000) as u32).wrapping_add(self.run)
    }
}

impl RenewalState {
    /// Clears the per-voter grants because the voters may have changed. The quorum stays valid
    /// until it expires.
    pub(super) fn forget_grants(&mut self) {
        self.grants.clear();
        self.sent_intent = MembershipIntent::Stay;
    }

    /// Discards the quorum, because the new view may come from another bootstrap with different
    /// voters and a different lease duration.
    pub(super) fn forget_quorum(&mut self) {
        self.granted_at = None;
        self.attempts = 0;
        self.loss_score = 0;
    }

    pub(super) fn set_probation_end(&mut self, end: Option<Instant>) {
        self.probation_end = end;
    }
}
