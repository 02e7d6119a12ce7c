//! Limits on the number of inbound TCP connections and on the total memory that connections use.

use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Notify;

/// The maximum number of inbound connections. At the limit, the oldest one is closed.
pub(super) const MAX_INBOUND_CONNECTIONS: usize = 16;
/// The maximum number of bytes that all connections may buffer in total. When it is exceeded, the
/// connection with the largest buffer is closed. The push/pull state of 10 000 members takes 3 MB.
const MAX_BUFFERED_BYTES: usize = 24 << 20;

/// Tracks the open connections, oldest first. Clones share the same list.
#[derive(Clone, Debug, Default)]
pub(super) struct ConnectionTracker(Arc<Mutex<Vec<Arc<TrackedConnection>>>>);

/// Keeps a connection registered with the [`ConnectionTracker`] until it is dropped.
#[derive(Debug)]
pub(super) struct ConnectionGuard {
    tracker: ConnectionTracker,
    shared: Arc<TrackedConnection>,
}

#[derive(Debug)]
struct TrackedConnection {
    /// Whether the connection was opened by the peer.
    is_inbound: bool,
    bytes: AtomicUsize,
    closed: Notify,
}

impl ConnectionTracker {
    pub(super) fn register(&self, is_inbound: bool) -> ConnectionGuard {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let inbound = open.iter().filter(|it| it.is_inbound).count();
        if is_inbound
            && inbound >= MAX_INBOUND_CONNECTIONS
            && let Some(oldest) = open.iter().position(|it| it.is_inbound)
        {
            open.remove(oldest).closed.notify_one();
        }
        let (bytes, closed) = (AtomicUsize::new(0), Notify::new());
        let shared = Arc::new(TrackedConnection { is_inbound, bytes, closed });
        open.push(Arc::clone(&shared));
        ConnectionGuard { tracker: self.clone(), shared }
    }
}

impl ConnectionGuard {
    /// Records how many bytes this connection is buffering, and evicts the largest connection if
    /// the total exceeds the limit.
    pub(super) fn set_buffered_bytes(&self, bytes: usize) {
        self.shared.bytes.store(bytes, Ordering::Relaxed);
        let mut open = self.tracker.0.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes = |it: &Arc<TrackedConnection>| it.bytes.load(Ordering::Relaxed);
        let sum = open.iter().map(bytes).fold(0, usize::saturating_add);
        let largest = open.iter().enumerate().max_by_key(|(_, it)| bytes(it));
        if sum > MAX_BUFFERED_BYTES
            && let Some((largest, _)) = largest
        {
            open.remove(largest).closed.notify_one();
        }
    }

    /// Runs `exchange`, but returns a `ConnectionAborted` error early if the connection is evicted.
    pub(super) async fn run_until_evicted<T>(
        &self,
        exchange: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        tokio::select! {
            biased;
            () = self.shared.closed.notified() => Err(io::ErrorKind::ConnectionAborted.into()),
            result = exchange => result,
        }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let mut open = self.tracker.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|it| !Arc::ptr_eq(it, &self.shared));
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    async fn is_closed(connection: &ConnectionGuard) -> bool {
        let is_closed =
            async { connection.run_until_evicted(pending::<io::Result<()>>()).await.is_err() };
        tokio::select! {
            biased;
            is_closed = is_closed => is_closed,
            () = ready(()) => false,
        }
    }

    #[tokio::test]
    async fn the_oldest_inbound_connection_is_closed_if_there_are_too_many() {
        let connections = ConnectionTracker::default();
        let outbound = connections.register(false);
        let inbound: Vec<_> =
            (0..=MAX_INBOUND_CONNECTIONS).map(|_| connections.register(true)).collect();
        assert!(!is_closed(&outbound).await && is_closed(&inbound[0]).await);
        assert!(!is_closed(&inbound[1]).await);
        drop(inbound);
        assert_eq!(connections.0.lock().unwrap().len(), 1);
    }
}
