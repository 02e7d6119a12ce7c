//! Channels through which the runner notifies any number of subscribers.

use tokio::sync::{broadcast, watch};

use crate::lock::NonPoisoningMutex;

/// The default number of items buffered for the slowest subscriber.
const DEFAULT_CAPACITY: usize = 1_024;

/// A broadcast channel that is closed when the runner stops. A subscriber that falls behind misses
/// the oldest items.
#[derive(Debug)]
pub(crate) struct BroadcastChannel<T>(NonPoisoningMutex<Option<broadcast::Sender<T>>>);

impl<T: Clone> BroadcastChannel<T> {
    pub(crate) fn new(max_items: usize) -> Self {
        Self(NonPoisoningMutex::new(Some(broadcast::Sender::new(max_items))))
    }

    pub(crate) fn send(&self, item: T) {
        // Sending fails only if there are no subscribers.
        let _ = self.0.lock().as_ref().map(|sender| sender.send(item));
    }

    /// Subscribes to all future items.
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<T> {
        let sender = self.0.lock();
        sender.as_ref().map_or_else(|| broadcast::channel(1).1, broadcast::Sender::subscribe)
    }
}

impl<T: Clone> Default for BroadcastChannel<T> {
    fn default() -> Self {
        Self::new(DEFAULT_CAPACITY)
    }
}

/// Notifies watches that a member or an entry has changed, without saying which one. Pending
/// notifications are coalesced.
#[derive(Debug)]
pub(crate) struct ChangeNotifier(NonPoisoningMutex<Option<watch::Sender<()>>>);

impl ChangeNotifier {
    pub(crate) fn notify(&self) {
        if let Some(sender) = &*self.0.lock() {
            sender.send_replace(());
        }
    }

    /// Subscribes to all future notifications.
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.0.lock().as_ref().map_or_else(|| watch::channel(()).1, watch::Sender::subscribe)
    }

    pub(crate) fn close(&self) {
        *self.0.lock() = None;
    }
}

impl Default for ChangeNotifier {
    fn default() -> Self {
        Self(NonPoisoningMutex::new(Some(watch::Sender::new(()))))
    }
}
