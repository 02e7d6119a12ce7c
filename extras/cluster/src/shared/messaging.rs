//! The state of messaging that handles share with the runner.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::FairMutex;
use swim_messages::Queries;
use swim_protocol::NodeId;
use swim_tokio::MemberInfo;
use swim_tokio::unstable::Clock;

use super::message::{Message, QueryEndpoint, Response};
use crate::mailbox::{self, Receiver, Sender};
use crate::options::Options;

/// The upper limit of [`subscriber_capacity`](crate::config::MessageOptions::subscriber_capacity).
const MAX_SUBSCRIBER_CAPACITY: usize = 1 << 20;

/// The messaging state that handles access without a command.
#[derive(Debug)]
pub(crate) struct SharedMessaging {
    /// Set before the member runs, unless messaging is disabled.
    pub endpoint: OnceLock<Arc<dyn QueryEndpoint>>,
    pub subscribers: MessageSubscribers,
    /// How long to wait for message acknowledgments and query responses.
    pub timeout: Duration,
    pub queries: FairMutex<Queries<Sender<Response>>>,
    /// Generates the sequence numbers of queries.
    pub rng: FairMutex<fastrand::Rng>,
    /// The Lamport clock, on its way from and to the data directory.
    pub lamport_clock: FairMutex<u64>,
}

impl SharedMessaging {
    pub(crate) fn new(options: &Options, seed: u64) -> Self {
        let settings = options.messages.unwrap_or_default();
        let capacity = settings.subscriber_capacity.clamp(1, MAX_SUBSCRIBER_CAPACITY);
        Self {
            endpoint: OnceLock::new(),
            subscribers: MessageSubscribers::new(capacity, options.messages.is_some()),
            timeout: settings.timeout,
            queries: FairMutex::default(),
            rng: FairMutex::new(fastrand::Rng::with_seed(seed)),
            lamport_clock: FairMutex::default(),
        }
    }

    /// Returns `true` if messaging is disabled or the member has stopped.
    pub(crate) fn is_closed(&self) -> bool {
        self.subscribers.inboxes.lock().is_none()
    }

    /// Ends all subscriptions and then all queries, whose callers check `is_closed`.
    pub(crate) fn close(&self) {
        self.subscribers.close();
        self.queries.lock().close_all();
    }
}

/// The local subscribers to incoming messages.
#[derive(Debug)]
pub(crate) struct MessageSubscribers {
    /// One mailbox per subscriber, or `None` if messaging is disabled or the member has stopped.
    inboxes: FairMutex<Option<Vec<Sender<Message>>>>,
    max_items: usize,
}

impl MessageSubscribers {
    fn new(max_items: usize, is_open: bool) -> Self {
        let inboxes = FairMutex::new(is_open.then(Vec::new));
        Self { inboxes, max_items }
    }

    pub(crate) fn subscribe(&self) -> Receiver<Message> {
        let (sender, receiver) = mailbox::mailbox(self.max_items);
        if let Some(inboxes) = self.inboxes.lock().as_mut() {
            inboxes.push(sender);
        }
        receiver
    }

    /// Delivers a message of `len` bytes to all subscribers. The `message` closure is only called
    /// if there is a subscriber.
    pub(crate) fn publish(&self, len: usize, message: impl FnOnce() -> Option<Message>) {
        let mut inboxes = self.inboxes.lock();
        let Some(inboxes) = inboxes.as_mut() else { return };
        inboxes.retain(|inbox| !inbox.is_receiver_dropped());
        if inboxes.is_empty() {
            return;
        }
        let Some(message) = message() else { return };
        for inbox in inboxes {
            inbox.push(message.clone(), len);
        }
    }

    fn close(&self) {
        *self.inboxes.lock() = None;
    }
}

/// Returns `found`, or a dead placeholder if the member has been removed from the table.
pub(crate) fn or_placeholder(found: Option<MemberInfo>, id: NodeId, clock: Clock) -> MemberInfo {
    found.unwrap_or_else(|| {
        let mut unknown = swim_protocol::unstable::placeholder(id);
        unknown.since = std::time::UNIX_EPOCH + clock.unix_time();
        unknown
    })
}
