//! Candidates for a role, and guards for the leases that they gain.

use std::sync::Arc;
use std::time::Duration;

use swim_protocol::Instant;
use swim_views::Candidacy;

use crate::shared::{Closed, GuardId, SharedViews};

/// This member's candidacy for a role: see [`Views::campaign`](super::views::Views::campaign).
///
/// The candidacy ends when this handle has been dropped and each of its [`Lease`]s has been dropped
/// or has expired. A successor then takes over without waiting for a lease duration.
#[derive(Debug)]
#[must_use = "dropping a candidate ends its candidacy"]
pub struct Candidate {
    shared: Arc<SharedViews>,
    candidacy: Candidacy,
}

/// The exclusive right to act as the leader of a role or the owner of a key.
///
/// **A lease cannot stop a paused process**, which may continue long after it has checked
/// [`is_valid`](Self::is_valid). Send the [`token`](Self::token) with every write, and let the
/// store reject tokens below the greatest one that it has seen.
///
/// The member renews the lease in the background. Once it is lost it stays lost, and regaining the
/// role gives a new `Lease`. **Keep it until all work under it has stopped**, because dropping it
/// allows a successor to start early.
#[derive(Debug)]
#[must_use = "keep the lease for as long as work runs under it"]
pub struct Lease {
    shared: Arc<SharedViews>,
    id: GuardId,
    token: u64,
}

impl Candidate {
    /// Waits until this candidate leads its role. Cancel safe.
    ///
    /// A role or key has one valid `Lease` at a time, so a second call waits until the first lease
    /// is lost or dropped.
    ///
    /// # Errors
    ///
    /// The member has ended.
    pub async fn lead(&self) -> Result<Lease, Closed> {
        self.acquire(None).await
    }

    /// The lease on the leadership, if this candidate can have it now.
    pub fn try_lead(&self) -> Option<Lease> {
        self.try_acquire(None)
    }

    /// Waits until this candidate owns a key. Keys are spread over the candidates of the role by
    /// rendezvous hashing, so this waits for as long as another candidate owns it. Cancel safe.
    ///
    /// # Errors
    ///
    /// The member has ended.
    pub async fn own(&self, key: impl AsRef<[u8]>) -> Result<Lease, Closed> {
        self.acquire(Some(key.as_ref())).await
    }

    /// The lease on a key, if this candidate can have it now.
    pub fn try_own(&self, key: impl AsRef<[u8]>) -> Option<Lease> {
        self.try_acquire(Some(key.as_ref()))
    }

    /// Marks all leases of this candidate as lost. The candidacy ends as soon as they have been
    /// dropped or have expired.
    pub fn resign(self) {
        self.shared.lock().revoke(Some(self.candidacy));
        self.shared.changed.send_replace(());
    }

    pub(super) fn new(shared: Arc<SharedViews>, candidacy: Candidacy) -> Self {
        Self { shared, candidacy }
    }

    async fn acquire(&self, key: Option<&[u8]>) -> Result<Lease, Closed> {
        let acquired = self.shared.wait_for(|state, now| state.acquire(self.candidacy, key, now));
        let (id, token) = acquired.await?;
        Ok(Lease { shared: Arc::clone(&self.shared), id, token })
    }

    fn try_acquire(&self, key: Option<&[u8]>) -> Option<Lease> {
        let (id, token) = self.shared.with(|state, now| state.acquire(self.candidacy, key, now))?;
        Some(Lease { shared: Arc::clone(&self.shared), id, token })
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        self.shared.change(|state, _| state.retire(self.candidacy));
    }
}

impl Lease {
    /// The fencing token, which is greater than that of every earlier holder and never changes.
    /// A candidate that regains a lease without another holder in between can get the same token.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Whether the lease is still held. This reads the clock, so it is right even if the member's
    /// task has stalled.
    pub fn is_valid(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// How long the lease lasts unless it is renewed, or zero if it is lost.
    pub fn remaining(&self) -> Duration {
        self.shared.with(|state, now| match state.check(self.id, now) {
            (expires_at, true) => expires_at.since(now),
            (_, false) => Duration::ZERO,
        })
    }

    /// The time by which all work must have stopped, on the clock of
    /// [`Views::now`](super::views::Views::now). Renewals move it forward. It can still be in the
    /// future when the lease is lost, for example during a leave.
    ///
    /// The clock is monotonic. On Linux it counts the time in which the machine is suspended. On
    /// other systems it is [`std::time::Instant`], so do not suspend a machine that holds a lease.
    pub fn expires_at(&self) -> Instant {
        self.shared.with(|state, now| state.check(self.id, now).0)
    }

    /// Waits until the lease is lost. In a partition that is the moment of its expiry, so work that
    /// needs time to stop should also watch [`remaining`](Self::remaining). Cancel safe.
    pub async fn lost(&self) {
        let mut changed = self.shared.changed.subscribe();
        while let (expires_at, true) = self.shared.with(|state, now| state.check(self.id, now)) {
            tokio::select! {
                biased;
                _ = changed.changed() => {}
                // Does not depend on the runner, which may have stalled.
                () = self.shared.clock.sleep_until(Some(expires_at)) => {}
            }
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.shared.change(|state, _| state.release(self.id));
    }
}
