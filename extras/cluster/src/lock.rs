//! A mutex that is not poisoned by panics.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// A mutex that ignores poisoning. Only use it for data that remains valid if a panic interrupts an
/// update.
#[derive(Debug, Default)]
pub(crate) struct NonPoisoningMutex<T>(Mutex<T>);

impl<T> NonPoisoningMutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
