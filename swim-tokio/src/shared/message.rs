//! Incoming messages, and their delivery to subscribers.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::lock::NonPoisoningMutex;

use super::{Command, MemberInfo, mailbox, mailbox::Receiver, mailbox::Sender};

/// A message from another member, or a notification that messages were lost. All subscribers share
/// the same payload allocation.
///
/// `from` is a snapshot of the sender, taken when the message arrived. A sender that has been
/// removed from the member table appears as dead, with no address or metadata.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Message {
    /// Bytes sent to all members with [`Swim::broadcast`](crate::Swim::broadcast).
    Bytes {
        /// The sender.
        from: MemberInfo,
        /// The payload.
        bytes: Arc<[u8]>,
    },
    /// A named event sent to all members with
    /// [`Swim::broadcast_event`](crate::Swim::broadcast_event).
    Event {
        /// The sender.
        from: MemberInfo,
        /// The name of the event.
        name: Arc<str>,
        /// The payload.
        payload: Arc<[u8]>,
    },
    /// A named message sent only to this member with [`Swim::send`](crate::Swim::send).
    Direct {
        /// The sender.
        from: MemberInfo,
        /// The name of the message.
        name: Arc<str>,
        /// The payload.
        payload: Arc<[u8]>,
    },
    /// A query sent with [`Swim::query`](crate::Swim::query) or
    /// [`Swim::request`](crate::Swim::request), to which this member should
    /// [respond](IncomingQuery::reply).
    Query(IncomingQuery),
    /// Messages from another member were lost, because this member was partitioned for too long or
    /// the messages exceed its [memory limit](crate::MessageOptions::max_local_len).
    Missed {
        /// The sender.
        from: MemberInfo,
        /// The total length of the lost messages, including up to 8 bytes of overhead per message,
        /// or `None` if the length is unknown.
        bytes: Option<u64>,
    },
    /// The subscriber fell behind, and its oldest messages were dropped.
    Lagged {
        /// The number of messages that were dropped.
        missed: u64,
    },
}

/// A query or request from another member. Respond to it with [`reply`](Self::reply).
#[derive(Clone, Debug)]
pub struct IncomingQuery {
    /// The sender.
    pub from: MemberInfo,
    /// The name of the query, which tells the application what is being requested.
    pub name: Arc<str>,
    /// The payload.
    pub payload: Arc<[u8]>,
    /// Whether the query was sent only to this member.
    pub is_direct: bool,
    pub(crate) seq: u32,
    pub(crate) commands: mpsc::WeakSender<Command>,
}

/// The local subscribers to incoming messages.
#[derive(Debug)]
pub(crate) struct MessageSubscribers {
    /// One mailbox per subscriber, or `None` if messaging is disabled or the member has stopped.
    inboxes: NonPoisoningMutex<Option<Vec<Sender<Message>>>>,
    max_items: usize,
}

impl MessageSubscribers {
    pub(crate) fn new(max_items: usize, is_open: bool) -> Self {
        let inboxes = NonPoisoningMutex::new(is_open.then(Vec::new));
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

    /// Closes all subscriptions.
    pub(crate) fn close(&self) {
        *self.inboxes.lock() = None;
    }
}
