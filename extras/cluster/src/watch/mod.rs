//! Helpers for the watches over entries, values and derived lists.

pub(crate) mod change_tracking;
pub(crate) mod derived_watch;
pub(crate) mod member_health_filter;

use std::sync::Arc;

pub(crate) use swim_tokio::Watch;
pub(crate) use swim_tokio::watch::{ChangeTracker, RequiredHealth, WatchSource};

use crate::lock::NonPoisoningMutex;

/// A cached list that all clones of a watch share, together with the tracker `K` that keeps it up
/// to date. The list is only rebuilt after a change.
pub(crate) struct SharedListCache<T, K>(NonPoisoningMutex<Option<(K, Arc<[T]>)>>);

impl<T, K: ChangeTracker<T>> SharedListCache<T, K> {
    pub(crate) fn new() -> Self {
        Self(NonPoisoningMutex::new(None))
    }

    pub(crate) fn refreshed_list(&self, new: impl FnOnce() -> K) -> Arc<[T]> {
        let mut shared = self.0.lock();
        // Take the state out of the lock, so that the next call starts from scratch if the
        // application's filter panics.
        let (mut tracker, mut items) = shared.take().unwrap_or_else(|| (new(), [].into()));
        tracker.catch_up();
        if !tracker.take_changes().is_empty() {
            items = tracker.items();
        }
        *shared = Some((tracker, Arc::clone(&items)));
        items
    }
}
