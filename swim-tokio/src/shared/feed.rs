//! Reports of the runner to any number of readers.

use tokio::sync::{broadcast, watch};

use crate::lock::Lock;

/// Items that wait for the slowest reader, by default.
const ITEMS_MAX: usize = 1_024;

/// A broadcast that ends with the runner. A reader that is too slow misses the oldest items.
#[derive(Debug)]
pub(crate) struct Feed<T>(Lock<Option<broadcast::Sender<T>>>);

impl<T: Clone> Feed<T> {
    pub(crate) fn new(items_max: usize) -> Self {
        Self(Lock::new(Some(broadcast::Sender::new(items_max))))
    }

    pub(crate) fn send(&self, item: T) {
        // An error without readers.
        let _ = self.0.lock().as_ref().map(|sender| sender.send(item));
    }

    /// All items from now on.
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<T> {
        let sender = self.0.lock();
        sender.as_ref().map_or_else(|| broadcast::channel(1).1, broadcast::Sender::subscribe)
    }

    pub(crate) fn close(&self) {
        *self.0.lock() = None;
    }
}

impl<T: Clone> Default for Feed<T> {
    fn default() -> Self {
        Self::new(ITEMS_MAX)
    }
}

/// Tells watches that a member or an entry has changed, but not which one. Notices merge.
#[derive(Debug)]
pub(crate) struct Notices(Lock<Option<watch::Sender<()>>>);

impl Notices {
    pub(crate) fn send(&self) {
        if let Some(sender) = &*self.0.lock() {
            sender.send_replace(());
        }
    }

    /// All notices from now on.
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.0.lock().as_ref().map_or_else(|| watch::channel(()).1, watch::Sender::subscribe)
    }

    pub(crate) fn close(&self) {
        *self.0.lock() = None;
    }
}

impl Default for Notices {
    fn default() -> Self {
        Self(Lock::new(Some(watch::Sender::new(()))))
    }
}
