//! The answer to a query, from the output of its handlers.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use swim_tokio::Question;

use crate::agent::sources::messages::reply;

/// A query whose handlers are running or waiting.
///
/// The first output is the answer. If all handlers have ended without output, the answer is empty:
/// it shows that they have run. A handler that fails does not answer.
pub struct PendingAnswer {
    question: Question,
    is_answered: AtomicBool,
    has_succeeded: AtomicBool,
}

impl PendingAnswer {
    pub fn new(question: Question) -> Arc<Self> {
        let (is_answered, has_succeeded) = Default::default();
        Arc::new(Self { question, is_answered, has_succeeded })
    }

    /// One of the handlers has ended. `output` is `None` if it has failed.
    pub fn finish(self: Arc<Self>, output: Option<Vec<u8>>) {
        if let Some(output) = output {
            self.has_succeeded.store(true, Ordering::Relaxed);
            if !output.is_empty() {
                self.reply(output);
            }
        }
        // The last handler has the last reference.
        if let Some(last) = Arc::into_inner(self)
            && last.has_succeeded.load(Ordering::Relaxed)
        {
            last.reply(Vec::new());
        }
    }

    fn reply(&self, answer: Vec<u8>) {
        if !self.is_answered.swap(true, Ordering::Relaxed) {
            reply(self.question.clone(), ready(answer));
        }
    }
}
