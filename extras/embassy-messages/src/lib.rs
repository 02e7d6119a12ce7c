//! Messages between members, on top of the public API of `swim-embassy`.
//!
//! Put a [`MessagingState`] in a static, pass it to
//! [`Runner::run_with`](swim_embassy::Runner::run_with), and use a [`Swim`] of this crate.

#![no_std]
#![forbid(unsafe_code)]

mod messaging;

use core::cell::{Cell, RefCell};
use core::ops::Deref;

use embassy_time::Timer;
use swim_messages::{CAPABILITY, FixedMemory, Memory, Messages, MessagesConfig};
use swim_protocol::error::SleepError;
use swim_protocol::layer::{Layer, WritePacket};
use swim_protocol::storage::Storage;
use swim_protocol::{AcceptedPacket, Address, Endpoint, Instant};
use thiserror::Error;

pub use messaging::{IncomingQuery, Message, SEND_TIMEOUT};

/// The error returned when a direct message could not be sent or was not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub enum SendError {
    /// The recipient did not acknowledge the message within [`SEND_TIMEOUT`](crate::SEND_TIMEOUT).
    /// The message may have been delivered, or may still be.
    #[error("the recipient did not acknowledge the message in time")]
    TimedOut,
    /// The message was rejected locally, so nothing was sent.
    #[error(transparent)]
    Rejected(#[from] swim_messages::SendError),
}

/// A handle to a node with messages. It also has all methods of [`swim_embassy::Swim`].
pub struct Swim<'d, const MEMBERS: usize, const METADATA: usize, M: Memory, A: Address = Endpoint> {
    /// The node.
    pub base: swim_embassy::Swim<'d, MEMBERS, METADATA, A>,
    /// The layer that the node's runner runs.
    pub messaging: &'d MessagingState<M>,
}

impl<const MEMBERS: usize, const METADATA: usize, M: Memory, A: Address> Clone
    for Swim<'_, MEMBERS, METADATA, M, A>
{
    fn clone(&self) -> Self {
        *self
    }
}

impl<const MEMBERS: usize, const METADATA: usize, M: Memory, A: Address> Copy
    for Swim<'_, MEMBERS, METADATA, M, A>
{
}

impl<'d, const MEMBERS: usize, const METADATA: usize, M: Memory, A: Address> Deref
    for Swim<'d, MEMBERS, METADATA, M, A>
{
    type Target = swim_embassy::Swim<'d, MEMBERS, METADATA, A>;

    fn deref(&self) -> &Self::Target {
        &self.base
    }
}

impl<const MEMBERS: usize, const METADATA: usize, M: Memory, A: Address>
    Swim<'_, MEMBERS, METADATA, M, A>
{
    /// Like [`swim_embassy::Swim::sleep_until`], but first gives the latest broadcast a second.
    ///
    /// # Errors
    ///
    /// See [`swim_embassy::Swim::sleep_until`].
    pub async fn sleep_until(self, at: embassy_time::Instant) -> Result<(), SleepError> {
        let until = self.messaging.messages.borrow().linger_until();
        if let Some(until) = until {
            Timer::at(embassy_time::Instant::from_micros(until.as_micros())).await;
        }
        self.base.sleep_until(at).await
    }
}

/// A node's messaging state. It is never borrowed across an `await`.
pub struct MessagingState<M: Memory> {
    messages: RefCell<Messages<M>>,
    /// Whether the application has started receiving messages. Until then, incoming messages are
    /// dropped. If they were kept, they would fill the buffer, and this node would keep requesting
    /// later messages that it has no space for.
    has_receiver: Cell<bool>,
}

impl<const LOGS: usize, const LEN: usize, const LOCAL: usize>
    MessagingState<FixedMemory<LOGS, LEN, LOCAL, false>>
{
    /// Creates the layer for `swim`. `secret` must be random, and drawn anew on every boot.
    pub fn new<const MEMBERS: usize, const METADATA: usize, A: Address>(
        swim: swim_embassy::Swim<'_, MEMBERS, METADATA, A>,
        config: MessagesConfig,
        secret: u64,
    ) -> Self {
        let run = swim.with_node(|node| (node.id(), node.local().generation));
        let messages = Messages::new(config, FixedMemory, run, secret, swim_embassy::now());
        Self { messages: RefCell::new(messages), has_receiver: Cell::new(false) }
    }
}

impl<M: Memory> Layer for &MessagingState<M> {
    fn capabilities(&self) -> u8 {
        CAPABILITY
    }

    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut swim_protocol::Node<A, S>,
        received: &AcceptedPacket<'_>,
        now: Instant,
    ) {
        let mut messages = self.messages.borrow_mut();
        messages.handle_packet(node, received, now);
        while !self.has_receiver.get() && messages.poll_event().is_some() {}
    }

    fn handle_timeout<A: Address, S: Storage>(
        &mut self,
        node: &swim_protocol::Node<A, S>,
        now: Instant,
    ) {
        Layer::handle_timeout(&mut *self.messages.borrow_mut(), node, now);
    }

    fn poll_transmit<T>(&mut self, now: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        self.messages.borrow_mut().poll_transmit(now, write)
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.messages.borrow().poll_timeout()
    }

    fn flush<A: Address, S: Storage>(
        &mut self,
        node: &swim_protocol::Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        self.messages.borrow_mut().flush(node, requested_at, now)
    }
}
