//! Leader election: candidates for a role, and guards for the leases that they acquire.

use std::sync::Arc;
use std::time::Duration;

use swim_protocol::Instant;
use swim_tokio::error::Closed;
use swim_views::Candidacy;

use crate::shared::views::{GuardId, SharedViews};

/// This member's candidacy for a role. Created by
/// [`Views::campaign`](super::Views::campaign).
///
/// This member stops being a candidate once this handle is dropped and all of its [`Lease`]s are
/// dropped or expired. A successor can then take over without waiting for a full lease duration.
#[derive(Debug)]
#[must_use = "dropping a candidate ends its candidacy"]
pub struct Candidate {
    shared: Arc<SharedViews>,
    candidacy: Candidacy,
}

/// The exclusive right to act as the leader of a role or the owner of a key.
///
/// **A lease cannot stop a paused process**, which may resume long after it checked
/// [`is_valid`](Self::is_valid). Send the fencing [`token`](Self::token) with every write, and have
/// the store reject any token below the highest one it has seen.
///
/// The member renews the lease in the background. A lost lease never becomes valid again; regaining
/// the role yields a new `Lease`. **Keep the lease until all work that depends on it has stopped**,
/// because dropping it allows a successor to start early.
#[derive(Debug)]
#[must_use = "keep the lease for as long as work runs under it"]
pub struct Lease {
    shared: Arc<SharedViews>,
    id: GuardId,
    token: u64,
}

impl Candidate {
    /// Waits until this candidate is the leader of its role, and returns the lease. Cancel safe.
    ///
    /// A role or key has one valid `Lease` at a time, so a second call waits until the first lease
    /// is lost or dropped.
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if this member has stopped.
    pub async fn lead(&self) -> Result<Lease, Closed> {
        self.acquire(None).await
    }

    /// Returns the leadership lease if this candidate can acquire it immediately.
    pub fn try_lead(&self) -> Option<Lease> {
        self.try_acquire(None)
    }

    /// Waits until this candidate owns `key`, and returns the lease. Keys are distributed among the
    /// role's candidates by rendezvous hashing, so this method waits for as long as another
    /// candidate owns the key. Cancel safe.
    ///
    /// Each renewal recomputes the owner of every key on which the application holds a lease. Use
    /// hundreds of shards as keys, not millions of records.
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if this member has stopped.
    pub async fn own(&self, key: impl AsRef<[u8]>) -> Result<Lease, Closed> {
        self.acquire(Some(key.as_ref())).await
    }

    /// Returns the lease on `key` if this candidate can acquire it immediately.
    pub fn try_own(&self, key: impl AsRef<[u8]>) -> Option<Lease> {
        self.try_acquire(Some(key.as_ref()))
    }

    /// Marks all of this candidate's leases as lost. The candidacy is withdrawn as soon as the
    /// leases have been dropped or have expired.
    pub fn resign(self) {
        self.shared.lock().revoke_leases(Some(self.candidacy));
        self.shared.changed.send_replace(());
    }

    pub(super) fn new(shared: Arc<SharedViews>, candidacy: Candidacy) -> Self {
        Self { shared, candidacy }
    }

    async fn acquire(&self, key: Option<&[u8]>) -> Result<Lease, Closed> {
        let acquired =
            self.shared.wait_for(|state, now| state.acquire_lease_guard(self.candidacy, key, now));
        let (id, token) = acquired.await?;
        Ok(Lease { shared: Arc::clone(&self.shared), id, token })
    }

    fn try_acquire(&self, key: Option<&[u8]>) -> Option<Lease> {
        let (id, token) = self
            .shared
            .with_state(|state, now| state.acquire_lease_guard(self.candidacy, key, now))?;
        Some(Lease { shared: Arc::clone(&self.shared), id, token })
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        self.shared.modify(|state, _| state.schedule_candidacy_withdrawal(self.candidacy));
    }
}

impl Lease {
    /// Returns the fencing token, which is greater than that of every earlier holder and never
    /// changes. A candidate that regains a lease with no other holder in between may get the same
    /// token again.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns `true` if the lease is still held. This method reads the clock, so the result is
    /// correct even if the member's task has stalled.
    pub fn is_valid(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Returns the time until the lease expires unless it is renewed, or zero if the lease is lost.
    pub fn remaining(&self) -> Duration {
        self.shared.with_state(|state, now| match state.guard_expiry_and_validity(self.id, now) {
            (expires_at, true) => expires_at.saturating_duration_since(now),
            (_, false) => Duration::ZERO,
        })
    }

    /// Returns the deadline by which all work under the lease must have stopped, on the clock of
    /// [`Views::now`](super::Views::now). Each renewal extends the deadline. The deadline
    /// can still be in the future after the lease is lost, for example while the member is leaving.
    ///
    /// The clock is monotonic. On Linux and macOS, it keeps running while the machine is suspended.
    /// Other systems use [`std::time::Instant`], so do not suspend a machine that holds a lease
    /// there.
    pub fn expires_at(&self) -> Instant {
        self.shared.with_state(|state, now| state.guard_expiry_and_validity(self.id, now).0)
    }

    /// Waits until the lease is lost. During a partition, the lease is only lost at the moment it
    /// expires, so work that takes time to stop should also monitor [`remaining`](Self::remaining).
    /// Cancel safe.
    pub async fn lost(&self) {
        let mut changed = self.shared.changed.subscribe();
        while let (expires_at, true) =
            self.shared.with_state(|state, now| state.guard_expiry_and_validity(self.id, now))
        {
            tokio::select! {
                biased;
                _ = changed.changed() => {}
                // Use a separate timer, because the runner may have stalled.
                () = self.shared.clock.sleep_until(Some(expires_at)) => {}
            }
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.shared.modify(|state, _| state.release_lease_guard(self.id));
    }
}
