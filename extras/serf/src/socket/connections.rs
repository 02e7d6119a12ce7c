//! The memory that all TCP connections of a member take together.

use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Notify;

/// Maximum number of open connections of other members. Beyond it, the oldest is closed.
pub(super) const REQUESTS_MAX: usize = 16;
/// Maximum number of bytes that all connections hold. Beyond it, the one with most is closed. A
/// table of 10 000 members needs 3 MB.
const BYTES_MAX: usize = 24 << 20;

/// The open connections, the oldest first. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Connections(Arc<Mutex<Vec<Arc<Shared>>>>);

/// An open connection, until this value is dropped.
#[derive(Debug)]
pub(super) struct Connection {
    all: Connections,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// Whether another member has opened the connection.
    is_request: bool,
    bytes: AtomicUsize,
    closed: Notify,
}

impl Connections {
    pub(super) fn open(&self, is_request: bool) -> Connection {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let requests = open.iter().filter(|it| it.is_request).count();
        if is_request
            && requests >= REQUESTS_MAX
            && let Some(oldest) = open.iter().position(|it| it.is_request)
        {
            open.remove(oldest).closed.notify_one();
        }
        let (bytes, closed) = (AtomicUsize::new(0), Notify::new());
        let shared = Arc::new(Shared { is_request, bytes, closed });
        open.push(Arc::clone(&shared));
        Connection { all: self.clone(), shared }
    }
}

impl Connection {
    /// The connection holds so many bytes now.
    pub(super) fn hold(&self, bytes: usize) {
        self.shared.bytes.store(bytes, Ordering::Relaxed);
        let mut open = self.all.0.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes = |it: &Arc<Shared>| it.bytes.load(Ordering::Relaxed);
        let sum = open.iter().map(bytes).fold(0, usize::saturating_add);
        let longest = open.iter().enumerate().max_by_key(|(_, it)| bytes(it));
        if sum > BYTES_MAX
            && let Some((longest, _)) = longest
        {
            open.remove(longest).closed.notify_one();
        }
    }

    /// Ends early, with an error, if the connection has to be closed.
    pub(super) async fn run<T>(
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

impl Drop for Connection {
    fn drop(&mut self) {
        let mut open = self.all.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|it| !Arc::ptr_eq(it, &self.shared));
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    async fn is_closed(connection: &Connection) -> bool {
        let is_closed = async { connection.run(pending::<io::Result<()>>()).await.is_err() };
        tokio::select! {
            biased;
            is_closed = is_closed => is_closed,
            () = ready(()) => false,
        }
    }

    #[tokio::test]
    async fn the_oldest_request_is_closed_if_there_are_too_many() {
        let connections = Connections::default();
        let own = connections.open(false);
        let requests: Vec<_> = (0..=REQUESTS_MAX).map(|_| connections.open(true)).collect();
        assert!(!is_closed(&own).await && is_closed(&requests[0]).await);
        assert!(!is_closed(&requests[1]).await);
        drop(requests);
        assert_eq!(connections.0.lock().unwrap().len(), 1);
    }
}
