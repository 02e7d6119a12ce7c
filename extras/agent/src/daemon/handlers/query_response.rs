//! Builds the response to a query from the output of its handlers.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use swim_cluster::messages::IncomingQuery;

use crate::daemon::query_reply::spawn_reply;

/// A query whose handlers are still running or queued.
///
/// The first non-empty output becomes the response. If the handlers succeed without output, an
/// empty response is sent to show that they ran. A handler that fails does not respond.
pub struct PendingQueryResponse {
    query: IncomingQuery,
    has_responded: AtomicBool,
    has_succeeded: AtomicBool,
}

impl PendingQueryResponse {
    pub fn new(query: IncomingQuery) -> Arc<Self> {
        let (has_responded, has_succeeded) = Default::default();
        Arc::new(Self { query, has_responded, has_succeeded })
    }

    /// Records that one of the handlers has finished. `output` is `None` if the handler failed.
    pub fn handle_handler_exit(self: Arc<Self>, output: Option<Vec<u8>>) {
        if let Some(output) = output {
            self.has_succeeded.store(true, Ordering::Relaxed);
            if !output.is_empty() {
                self.reply(output);
            }
        }
        // The last handler to finish holds the last reference.
        if let Some(last) = Arc::into_inner(self)
            && last.has_succeeded.load(Ordering::Relaxed)
        {
            last.reply(Vec::new());
        }
    }

    fn reply(&self, response: Vec<u8>) {
        if !self.has_responded.swap(true, Ordering::Relaxed) {
            spawn_reply(self.query.clone(), ready(response));
        }
    }
}
