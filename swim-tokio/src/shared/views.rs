//! The views layer, and the leases that have been handed to the application.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};

use swim_protocol::Instant;
use swim_views::{Candidacy, Lease, View, Views};
use tokio::sync::{Notify, watch};

use super::{Clock, Closed};
use crate::lock::Lock;

/// What the runner and the handles share. No I/O happens under the lock.
#[derive(Debug)]
pub(crate) struct SharedViews {
    state: Lock<ViewsState>,
    pub clock: Clock,
    /// Wakes the runner after a handle has changed the state, or a save has ended.
    pub wake_runner: Notify,
    /// Wakes the handles after a new view, a lost lease, a save, and each timer tick of the layer.
    pub changed: watch::Sender<()>,
}

#[derive(Debug)]
pub(crate) struct ViewsState {
    pub layer: Views,
    /// A copy of the layer's view that handles can keep.
    pub view: Option<Arc<View>>,
    /// Why the last save failed, unless one has succeeded since.
    pub save_error: Option<String>,
    /// No leases are handed out while the member is leaving or has left.
    pub is_leaving: bool,
    pub is_closed: bool,
    /// One entry for each guard of the application, oldest first.
    guards: BTreeMap<GuardId, Guard>,
    next_guard: GuardId,
    /// The latest guard for each leadership or key, so that two tasks cannot both hold it.
    holders: BTreeMap<(Candidacy, Option<Vec<u8>>), GuardId>,
    /// Candidacies that end as soon as none of their guards can be in use.
    retiring: BTreeSet<Candidacy>,
}

pub(crate) type GuardId = u64;

#[derive(Debug)]
struct Guard {
    candidacy: Candidacy,
    /// `None` for the leadership.
    key: Option<Vec<u8>>,
    /// The latest renewal.
    lease: Lease,
    is_lost: bool,
}

impl SharedViews {
    pub(crate) fn new(layer: Views, clock: Clock) -> Self {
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
        Self { state: Lock::new(state), clock, wake_runner: Notify::new(), changed }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, ViewsState> {
        self.state.lock()
    }

    /// Calls `read` with a time that was read after the lock was taken.
    pub(crate) fn with<T>(&self, read: impl FnOnce(&mut ViewsState, Instant) -> T) -> T {
        let mut state = self.lock();
        read(&mut state, self.clock.now())
    }

    /// Like [`with`](Self::with), for a change that the runner must act on.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut ViewsState, Instant) -> T) -> T {
        let result = self.with(change);
        self.wake_runner.notify_one();
        result
    }

    /// Waits until `check` returns a value. Cancel safe.
    pub(crate) async fn wait_for<T>(
        &self,
        mut check: impl FnMut(&mut ViewsState, Instant) -> Option<T>,
    ) -> Result<T, Closed> {
        let mut changed = self.changed.subscribe();
        loop {
            let checked = self.with(|state, now| match state.is_closed {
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
    /// Registers a guard and returns it with its token, if the candidacy holds the lease now.
    pub(crate) fn acquire(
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
        let right = (candidacy, key.clone());
        if let Some(&holder) = self.holders.get(&right)
            && self.check(holder, now).1
        {
            return None;
        }
        let id = self.next_guard;
        self.next_guard += 1;
        self.holders.insert(right, id);
        self.guards.insert(id, Guard { candidacy, key, lease, is_lost: false });
        Some((id, lease.token))
    }

    /// The expiry of a guard, and whether the guard is still valid.
    pub(crate) fn check(&mut self, id: GuardId, now: Instant) -> (Instant, bool) {
        let Some(guard) = self.guards.get_mut(&id) else { return (Instant::ZERO, false) };
        guard.is_lost |= now >= guard.lease.expires_at;
        (guard.lease.expires_at, !guard.is_lost)
    }

    /// The application has stopped all work under this guard.
    pub(crate) fn release(&mut self, id: GuardId) {
        let Some(Guard { candidacy, key, .. }) = self.guards.remove(&id) else { return };
        let right = (candidacy, key);
        if self.holders.get(&right) == Some(&id) {
            self.holders.remove(&right);
        }
    }

    pub(crate) fn retire(&mut self, candidacy: Candidacy) {
        self.retiring.insert(candidacy);
    }

    /// Marks the guards of one candidacy, or of all, as lost.
    pub(crate) fn revoke(&mut self, candidacy: Option<Candidacy>) {
        for guard in self.guards.values_mut() {
            guard.is_lost |= candidacy.is_none_or(|candidacy| candidacy == guard.candidacy);
        }
    }

    /// Whether the application may still be working under a lease of one candidacy, or of any.
    /// That includes lost guards until they expire, because stopping takes time.
    pub(crate) fn is_in_use(&self, candidacy: Option<Candidacy>, now: Instant) -> bool {
        let mut unexpired = self.guards.values().filter(|guard| now < guard.lease.expires_at);
        unexpired.any(|guard| candidacy.is_none_or(|candidacy| candidacy == guard.candidacy))
    }

    /// Follows the layer after its inputs. Returns whether there is a new view or a lost guard.
    pub(crate) fn refresh(&mut self, now: Instant) -> bool {
        let has_lost_guard = self.renew_guards(now);
        let is_unused = |candidacy: &Candidacy| !self.is_in_use(Some(*candidacy), now);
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

    fn renew_guards(&mut self, now: Instant) -> bool {
        let mut has_lost_guard = false;
        for guard in self.guards.values_mut().filter(|guard| !guard.is_lost) {
            let lease = current_lease(&self.layer, guard.candidacy, guard.key.as_deref(), now);
            // After a gap, another candidate may have held the lease with a greater token.
            match lease.filter(|_| now < guard.lease.expires_at) {
                // All leases of a member share their view and expiry, so newer guards are current
                // too. This keeps the cost of a round independent of the number of keys.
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
