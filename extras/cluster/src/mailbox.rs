//! A bounded single-consumer queue that drops its oldest items instead of blocking the sender.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::{FairMutex, FairMutexGuard};

/// The maximum number of bytes queued in one mailbox.
pub const MAX_BYTES: usize = 16 << 20;

/// Creates a queue that holds at most `max_items` items and [`MAX_BYTES`] bytes.
pub fn mailbox<T>(max_items: usize) -> (Sender<T>, Receiver<T>) {
    let state = MailboxState {
        items: VecDeque::new(),
        bytes: 0,
        missed: 0,
        is_closed: false,
        receiver: None,
    };
    let mailbox = Arc::new(Mailbox { state: FairMutex::new(state), max_items });
    (Sender(Arc::clone(&mailbox)), Receiver(mailbox))
}

#[derive(Debug)]
struct Mailbox<T> {
    state: FairMutex<MailboxState<T>>,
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
    /// The task that is waiting for an item.
    receiver: Option<Waker>,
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
        wake_receiver(state);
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
        let mut state = self.0.state.lock();
        state.is_closed = true;
        wake_receiver(state);
    }
}

/// Releases the lock first, because a waker may poll the receiver.
fn wake_receiver<T>(mut state: FairMutexGuard<'_, MailboxState<T>>) {
    let receiver = state.receiver.take();
    drop(state);
    if let Some(receiver) = receiver {
        receiver.wake();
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
        poll_fn(|context| self.poll_next(context)).await
    }

    /// Polls for the result of [`next`](Self::next).
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<T, u64>>> {
        let mut state = self.0.state.lock();
        if state.missed > 0 {
            return Poll::Ready(Some(Err(std::mem::take(&mut state.missed))));
        }
        match state.pop() {
            None if !state.is_closed => {
                state.receiver = Some(context.waker().clone());
                Poll::Pending
            }
            item => Poll::Ready(item.map(Ok)),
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
