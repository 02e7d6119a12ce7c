//! Messages for subscribers.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::lock::Lock;

use super::{Command, MemberInfo, mailbox, mailbox::Receiver, mailbox::Sender};

/// What another member has sent, or the notice that messages were lost. Subscribers share the
/// bytes.
///
/// `from` is the sender as this member knew it then. A sender that was removed from the table
/// counts as dead, without address and metadata.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Message {
    /// Bytes of [`Swim::broadcast`](crate::Swim::broadcast), for all members.
    Bytes {
        /// The sender.
        from: MemberInfo,
        /// The bytes.
        bytes: Arc<[u8]>,
    },
    /// A named event of [`Swim::broadcast_event`](crate::Swim::broadcast_event), for all members.
    Event {
        /// The sender.
        from: MemberInfo,
        /// The name.
        name: Arc<str>,
        /// Any bytes.
        payload: Arc<[u8]>,
    },
    /// A named message of [`Swim::send`](crate::Swim::send), for this member alone.
    Direct {
        /// The sender.
        from: MemberInfo,
        /// The name.
        name: Arc<str>,
        /// Any bytes.
        payload: Arc<[u8]>,
    },
    /// A question of [`Swim::query`](crate::Swim::query) or
    /// [`Swim::request`](crate::Swim::request) that this member shall [answer](Question::reply).
    Question(Question),
    /// Messages of a member are lost: this one was cut off for too long, or they are too long for
    /// its [memory](crate::MessageOptions::own_len_max).
    Missed {
        /// The sender.
        from: MemberInfo,
        /// The length of the messages, with up to 8 bytes more for each. `None` if it is unknown.
        bytes: Option<u64>,
    },
    /// The subscriber was too slow, and missed the oldest messages.
    Lagged {
        /// How many messages it missed.
        missed: u64,
    },
}

/// A question of another member, to be answered by [`reply`](Self::reply).
#[derive(Clone, Debug)]
pub struct Question {
    /// The sender.
    pub from: MemberInfo,
    /// What the question is about.
    pub name: Arc<str>,
    /// Any bytes.
    pub payload: Arc<[u8]>,
    /// Whether the question was sent to this member alone.
    pub is_direct: bool,
    pub(crate) number: u32,
    pub(crate) commands: mpsc::WeakSender<Command>,
}

/// The subscribers to the messages of this member.
#[derive(Debug)]
pub(crate) struct Subscribers {
    /// `None` when there will be no more messages.
    inboxes: Lock<Option<Vec<Sender<Message>>>>,
    items_max: usize,
}

impl Subscribers {
    pub(crate) fn new(items_max: usize, is_open: bool) -> Self {
        let inboxes = Lock::new(is_open.then(Vec::new));
        Self { inboxes, items_max }
    }

    pub(crate) fn subscribe(&self) -> Receiver<Message> {
        let (sender, receiver) = mailbox::mailbox(self.items_max);
        if let Some(inboxes) = self.inboxes.lock().as_mut() {
            inboxes.push(sender);
        }
        receiver
    }

    /// Passes on a message of `len` bytes. Without subscribers it is not even made.
    pub(crate) fn publish(&self, len: usize, message: impl FnOnce() -> Option<Message>) {
        let mut inboxes = self.inboxes.lock();
        let Some(inboxes) = inboxes.as_mut() else { return };
        inboxes.retain(|inbox| !inbox.is_abandoned());
        if inboxes.is_empty() {
            return;
        }
        let Some(message) = message() else { return };
        for inbox in inboxes {
            inbox.push(message.clone(), len);
        }
    }

    /// Ends all subscriptions.
    pub(crate) fn close(&self) {
        *self.inboxes.lock() = None;
    }
}
