//! A bounded single-consumer queue that drops its oldest items instead of blocking the sender.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::lock::NonPoisoningMutex;

/// The maximum number of bytes queued in one mailbox.
pub const MAX_BYTES: usize = 16 << 20;

/// Creates a queue that holds at most `max_items` items and [`MAX_BYTES`] bytes.
pub fn mailbox<T>(max_items: usize) -> (Sender<T>, Receiver<T>) {
    let state = MailboxState { items: VecDeque::new(), bytes: 0, missed: 0, is_closed: false };
    let mailbox = Arc::new(Mailbox {
        state: NonPoisoningMutex::new(state),
        changed: Notify::new(),
        max_items,
    });
    (Sender(Arc::clone(&mailbox)), Receiver(mailbox))
}

#[derive(Debug)]
struct Mailbox<T> {
    state: NonPoisoningMutex<MailboxState<T>>,
    changed: Notify,
    max_items: usize,
}

#[derive(Debug)]
struct MailboxState<T> {
    /// The queued items, each with its length in bytes.
    items: VecDeque<(T, usize)>,
    bytes: usize,
    /// The number of dropped items that have not been reported to the receiver yet.
    missed: u64,
    is_closed: bool,
}

/// The sending half of a mailbox. After it is dropped, the receiver gets the remaining items and
/// then `None`.
#[derive(Debug)]
pub struct Sender<T>(Arc<Mailbox<T>>);

impl<T> Sender<T> {
    /// Enqueues an item of `len` bytes. If the mailbox is full, the oldest items are dropped, so
    /// the new item is always accepted.
    pub fn push(&self, item: T, len: usize) {
        let mut state = self.0.state.lock();
        while !state.can_fit(len, self.0.max_items) && state.pop().is_some() {
            state.missed += 1;
        }
        state.items.push_back((item, len));
        state.bytes = state.bytes.saturating_add(len);
        drop(state);
        self.0.changed.notify_one();
    }

    /// Returns `true` if an item of `len` bytes can be [pushed](Self::push) without dropping an
    /// older one.
    pub fn can_fit(&self, len: usize) -> bool {
        self.0.state.lock().can_fit(len, self.0.max_items)
    }

    /// Returns `true` if the receiver has been dropped.
    pub fn is_receiver_dropped(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.state.lock().is_closed = true;
        self.0.changed.notify_one();
    }
}

impl<T> MailboxState<T> {
    fn can_fit(&self, len: usize, max_items: usize) -> bool {
        self.items.len() < max_items && self.bytes.saturating_add(len) <= MAX_BYTES
    }

    fn pop(&mut self) -> Option<T> {
        let (item, len) = self.items.pop_front()?;
        self.bytes = self.bytes.saturating_sub(len);
        Some(item)
    }
}

/// The receiving half of a mailbox.
#[derive(Debug)]
pub struct Receiver<T>(Arc<Mailbox<T>>);

impl<T> Receiver<T> {
    /// Waits for the next item. If items were dropped, first returns their number as an `Err`.
    /// Returns `None` once the sender has been dropped and the queue is empty. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<T, u64>> {
        loop {
            {
                let mut state = self.0.state.lock();
                if state.missed > 0 {
                    return Some(Err(std::mem::take(&mut state.missed)));
                }
                if let Some(item) = state.pop() {
                    return Some(Ok(item));
                }
                if state.is_closed {
                    return None;
                }
            }
            // `Notify` stores a permit, so a push after the lock was released is not missed.
            self.0.changed.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_reader_learns_how_many_items_it_has_missed() {
        let (sender, mut receiver) = mailbox(2);
        for number in 1..=5 {
            sender.push(number, 1);
        }
        assert_eq!(receiver.next().await, Some(Err(3)));
        assert_eq!(receiver.next().await, Some(Ok(4)));
        sender.push(6, MAX_BYTES);
        assert_eq!(receiver.next().await, Some(Err(1)), "too many bytes");
        drop(sender);
        assert_eq!(receiver.next().await, Some(Ok(6)));
        assert_eq!(receiver.next().await, None);
    }

    #[tokio::test]
    async fn a_sender_knows_when_the_reader_is_gone() {
        let (sender, receiver) = mailbox::<u8>(1);
        assert!(
            !sender.is_receiver_dropped() && sender.can_fit(1) && !sender.can_fit(MAX_BYTES + 1)
        );
        drop(receiver);
        assert!(sender.is_receiver_dropped());
    }
}
