//! Builds the response to a query from the output of its handlers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use crate::daemon::lock;
use crate::daemon::query_reply::Requester;

/// A query whose handlers are still running or queued.
///
/// The first non-empty output becomes the response. If the handlers succeed without output, an
/// empty response is sent to show that they ran. A handler that fails does not respond.
pub struct PendingQueryResponse {
    /// `None` once the response has been sent.
    requester: Mutex<Option<Requester>>,
    has_succeeded: AtomicBool,
}

impl PendingQueryResponse {
    pub fn new(requester: Requester) -> Arc<Self> {
        Arc::new(Self {
            requester: Mutex::new(Some(requester)),
            has_succeeded: AtomicBool::new(false),
        })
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
        if let Some(requester) = lock(&self.requester).take() {
            requester.reply(response);
        }
    }
}
