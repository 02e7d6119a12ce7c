//! Shared state for consistent views: the views layer, and the leases that the application holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{FairMutex, FairMutexGuard};
use swim_protocol::Instant;
use swim_tokio::error::Closed;
use swim_tokio::unstable::Clock;
use swim_views::{Candidacy, Lease, View, Views};
use tokio::sync::{mpsc, watch};

/// The views state that the runner shares with the handles. No I/O is performed while its lock is
/// held.
#[derive(Debug)]
pub(crate) struct SharedViews {
    state: FairMutex<ViewsState>,
    pub clock: Clock,
    /// Wakes the runner after a handle has modified the state, or a save to disk has finished.
    wakeups: mpsc::Sender<()>,
    /// Wakes the handles after a new view, a lost lease, a save to disk, or a timer tick of the
    /// views layer.
    pub changed: watch::Sender<()>,
}

#[derive(Debug)]
pub(crate) struct ViewsState {
    pub layer: Views,
    /// A copy of the layer's current view, which handles can hold on to.
    pub view: Option<Arc<View>>,
    /// The error message of the most recent save to disk, if that save failed.
    pub save_error: Option<String>,
    /// Whether the member is leaving or has left, in which case no leases are handed out.
    pub is_leaving: bool,
    pub is_closed: bool,
    /// One entry for each lease guard that the application holds, oldest first.
    guards: BTreeMap<GuardId, HeldLease>,
    next_guard: GuardId,
    /// The most recent lease guard for each role's leadership and each leased key. Used to prevent
    /// two tasks from holding the same lease.
    holders: BTreeMap<(Candidacy, Option<Vec<u8>>), GuardId>,
    /// Candidacies to withdraw as soon as all of their guards have been released or have expired.
    retiring: BTreeSet<Candidacy>,
}

pub(crate) type GuardId = u64;

#[derive(Debug)]
struct HeldLease {
    candidacy: Candidacy,
    /// The leased key, or `None` for a leadership lease.
    key: Option<Vec<u8>>,
    /// The lease as of its latest renewal.
    lease: Lease,
    is_lost: bool,
}

impl SharedViews {
    pub(crate) fn new(layer: Views, clock: Clock, wakeups: mpsc::Sender<()>) -> Self {
        let state = ViewsState {
            view: layer.view().cloned().map(Arc::new),
            layer,
            save_error: None,
            is_leaving: false,
            is_closed: false,
            guards: BTreeMap::new(),
            next_guard: 0,
            holders: BTreeMap::new(),
            retiring: BTreeSet::new(),
        };
        let changed = watch::Sender::new(());
        Self { state: FairMutex::new(state), clock, wakeups, changed }
    }

    pub(crate) fn wake_runner(&self) {
        // Sending fails if a wakeup is already pending, or if the member has stopped.
        let _ = self.wakeups.try_send(());
    }

    pub(crate) fn lock(&self) -> FairMutexGuard<'_, ViewsState> {
        self.state.lock()
    }

    /// Locks the state and calls `read` with the current time. The clock is read after the lock has
    /// been acquired.
    pub(crate) fn with_state<T>(&self, read: impl FnOnce(&mut ViewsState, Instant) -> T) -> T {
        let mut state = self.lock();
        read(&mut state, self.clock.now())
    }

    /// Like [`with_state`](Self::with_state), but also wakes the runner so that it acts on the
    /// change.
    pub(crate) fn modify<T>(&self, change: impl FnOnce(&mut ViewsState, Instant) -> T) -> T {
        let result = self.with_state(change);
        self.wake_runner();
        result
    }

    /// Waits until `check` returns `Some`. Cancel safe.
    pub(crate) async fn wait_for<T>(
        &self,
        mut check: impl FnMut(&mut ViewsState, Instant) -> Option<T>,
    ) -> Result<T, Closed> {
        let mut changed = self.changed.subscribe();
        loop {
            let checked = self.with_state(|state, now| match state.is_closed {
                true => Err(Closed),
                false => Ok(check(state, now)),
            });
            if let Some(value) = checked? {
                return Ok(value);
            }
            changed.changed().await.map_err(|_| Closed)?;
        }
    }
}

impl ViewsState {
    /// If the candidate currently holds the lease, creates a guard that tracks the application's
    /// use of it. Returns the guard's ID and fencing token.
    pub(crate) fn acquire_lease_guard(
        &mut self,
        candidacy: Candidacy,
        key: Option<&[u8]>,
        now: Instant,
    ) -> Option<(GuardId, u64)> {
        if self.is_leaving || self.is_closed {
            return None;
        }
        let lease = current_lease(&self.layer, candidacy, key, now)?;
        let key = key.map(<[u8]>::to_vec);
        let resource = (candidacy, key.clone());
        if let Some(&holder) = self.holders.get(&resource)
            && self.guard_expiry_and_validity(holder, now).1
        {
            return None;
        }
        let id = self.next_guard;
        self.next_guard += 1;
        self.holders.insert(resource, id);
        self.guards.insert(id, HeldLease { candidacy, key, lease, is_lost: false });
        Some((id, lease.token))
    }

    /// Returns a guard's expiry time, and whether the guard is still valid.
    pub(crate) fn guard_expiry_and_validity(
        &mut self,
        id: GuardId,
        now: Instant,
    ) -> (Instant, bool) {
        let Some(guard) = self.guards.get_mut(&id) else { return (Instant::ZERO, false) };
        guard.is_lost |= now >= guard.lease.expires_at;
        (guard.lease.expires_at, !guard.is_lost)
    }

    /// Releases a guard after the application has stopped all work under its lease.
    pub(crate) fn release_lease_guard(&mut self, id: GuardId) {
        let Some(HeldLease { candidacy, key, .. }) = self.guards.remove(&id) else { return };
        let resource = (candidacy, key);
        if self.holders.get(&resource) == Some(&id) {
            self.holders.remove(&resource);
        }
    }

    pub(crate) fn schedule_candidacy_withdrawal(&mut self, candidacy: Candidacy) {
        self.retiring.insert(candidacy);
    }

    /// Marks the leases held under `candidacy` as lost, or all leases if `candidacy` is `None`.
    pub(crate) fn revoke_leases(&mut self, candidacy: Option<Candidacy>) {
        for guard in self.guards.values_mut() {
            guard.is_lost |= candidacy.is_none_or(|candidacy| candidacy == guard.candidacy);
        }
    }

    /// Returns `true` if the application may still be working under a lease of `candidacy`, or
    /// under any lease if it is `None`. A lost lease counts as in use until it expires, because the
    /// application needs time to stop its work.
    pub(crate) fn is_lease_in_use(&self, candidacy: Option<Candidacy>, now: Instant) -> bool {
        let mut unexpired = self.guards.values().filter(|guard| now < guard.lease.expires_at);
        unexpired.any(|guard| candidacy.is_none_or(|candidacy| candidacy == guard.candidacy))
    }

    /// Updates the application's leases and the cached membership view from the views layer.
    /// Returns `true` if there is a new view or a lease was lost.
    pub(crate) fn refresh_view_and_leases(&mut self, now: Instant) -> bool {
        let has_lost_guard = self.renew_lease_guards(now);
        let is_unused = |candidacy: &Candidacy| !self.is_lease_in_use(Some(*candidacy), now);
        let unused: Vec<_> = self.retiring.iter().copied().filter(is_unused).collect();
        for candidacy in unused {
            self.retiring.remove(&candidacy);
            self.layer.resign(candidacy, now);
        }
        let number = self.layer.view().map(View::number);
        let is_new_view = number != self.view.as_deref().map(View::number);
        if is_new_view {
            self.view = self.layer.view().cloned().map(Arc::new);
        }
        has_lost_guard || is_new_view
    }

    fn renew_lease_guards(&mut self, now: Instant) -> bool {
        let mut has_lost_guard = false;
        for guard in self.guards.values_mut().filter(|guard| !guard.is_lost) {
            let lease = current_lease(&self.layer, guard.candidacy, guard.key.as_deref(), now);
            // Never renew an expired guard, because another candidate may have held the lease with
            // a higher token in the meantime.
            match lease.filter(|_| now < guard.lease.expires_at) {
                // All of a member's leases share the same view and expiry, so the newer guards are
                // up to date too. Stopping early keeps the cost of a refresh independent of the
                // number of keys.
                Some(lease) if lease == guard.lease && !has_lost_guard => break,
                Some(lease) => guard.lease = lease,
                None => {
                    guard.is_lost = true;
                    has_lost_guard = true;
                }
            }
        }
        has_lost_guard
    }
}

fn current_lease(
    layer: &Views,
    candidacy: Candidacy,
    key: Option<&[u8]>,
    now: Instant,
) -> Option<Lease> {
    match key {
        Some(key) => layer.ownership(candidacy, key, now),
        None => layer.leadership(candidacy, now),
    }
}
