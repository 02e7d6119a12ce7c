//! The messaging methods of [`Swim`]: broadcasts, direct messages and query responses.

use core::cell::RefCell;
use core::time::Duration;

use swim_messages::{
    Body, Event, FixedMemory, Memory, Messages, NamedEvent, PayloadKind, QueryResponse, Receipt,
    Stats,
};
use swim_protocol::storage::Fixed;
use swim_protocol::{Address, Lifecycle, Node, NodeId};

use crate::{SendError, Swim};

/// How long [`Swim::send`] waits for the recipient's acknowledgment.
pub const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// The bytes that an event or response needs in the send buffer in addition to its name and
/// payload.
const ENCODING_OVERHEAD: usize = 16;

/// A message from another member, or a notification that messages were lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub enum Message<'b> {
    /// Raw bytes that were sent to all members with [`Swim::broadcast`].
    Bytes {
        /// The sender.
        from: NodeId,
        /// The message body.
        bytes: &'b [u8],
    },
    /// A named event that was sent to all members with [`Swim::broadcast_event`].
    Event {
        /// The sender.
        from: NodeId,
        /// The name of the event.
        name: &'b str,
        /// Opaque application data.
        payload: &'b [u8],
    },
    /// A named message that was sent only to this node with [`Swim::send`].
    Direct {
        /// The sender.
        from: NodeId,
        /// The name of the message.
        name: &'b str,
        /// Opaque application data.
        payload: &'b [u8],
    },
    /// A query from a server. Respond to it with [`Swim::reply`].
    Query(IncomingQuery<'b>),
    /// Messages from a member were lost, either because this node was partitioned for too long or
    /// because they exceed the `LEN` parameter of its [`FixedMemory`].
    Missed {
        /// The sender.
        from: NodeId,
        /// The total length of the lost messages, including up to 8 bytes of overhead each, or
        /// `None` if it is unknown.
        bytes: Option<u64>,
    },
}

/// A query received from another member. Respond to it with [`Swim::reply`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
pub struct IncomingQuery<'b> {
    /// The sender.
    pub from: NodeId,
    /// The name of the query, which identifies what is being asked.
    pub name: &'b str,
    /// Opaque application data.
    pub payload: &'b [u8],
    seq: u32,
}

impl<'b> Message<'b> {
    /// Decodes a message. Returns `None` if it is malformed or not meant for the application.
    fn decode(
        from: NodeId,
        (kind, is_direct): (PayloadKind, bool),
        bytes: &'b [u8],
    ) -> Option<Self> {
        Some(match Body::read(kind, bytes)? {
            Body::Bytes(bytes) => Self::Bytes { from, bytes },
            Body::Event(NamedEvent { name, payload }) => match is_direct {
                true => Self::Direct { from, name, payload },
                false => Self::Event { from, name, payload },
            },
            Body::Query(swim_messages::QueryRequest { seq, name, payload, .. }) => {
                Self::Query(IncomingQuery { from, name, payload, seq })
            }
            // A query response, or a message kind added by a newer release of the messaging layer.
            _ => return None,
        })
    }
}

/// Metadata about the message that [`Swim::receive`] has copied into its buffer. The `bool` in
/// `kind` is `true` for a direct message.
enum BufferedMessageInfo {
    Message { from: NodeId, kind: (PayloadKind, bool), len: usize },
    Missed { from: NodeId, bytes: Option<u64> },
}

/// Messaging methods, available when [`Resources`](crate::Resources) uses a [`FixedMemory`]
/// profile.
impl<
    const MEMBERS: usize,
    const METADATA: usize,
    const LOGS: usize,
    const LEN: usize,
    const LOCAL: usize,
    A: Address,
> Swim<'_, MEMBERS, METADATA, FixedMemory<LOGS, LEN, LOCAL, false>, A>
{
    /// Broadcasts `message` to all other members. Every member that stays alive receives it exactly
    /// once, and receives this node's broadcasts in the order they were sent. A member that is
    /// partitioned for too long, or lacks the memory, receives [`Message::Missed`] instead. The
    /// method returns without waiting for delivery.
    ///
    /// # Errors
    ///
    /// Returns an error if the message does not fit into `LOCAL` bytes, if too many messages were
    /// sent in the last 5 s, or if this node is leaving or has left.
    pub fn broadcast(self, message: &[u8]) -> Result<(), swim_messages::SendError> {
        self.broadcast_with_kind(PayloadKind::Message, message)
    }

    /// Broadcasts a named event to all other members. Events have the same guarantees as
    /// [`broadcast`](Self::broadcast), and are ordered together with its messages.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`broadcast`](Self::broadcast).
    pub fn broadcast_event(
        self,
        name: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<(), swim_messages::SendError> {
        let event = NamedEvent { name, payload: payload.as_ref() };
        let len = name.len().saturating_add(event.payload.len());
        let mut buffer = [0; LOCAL];
        self.broadcast_with_kind(
            PayloadKind::Event,
            encoded_or_too_long::<LOCAL>(event.write(&mut buffer), len)?,
        )
    }

    /// Sends a named message to one member and waits for its acknowledgment. Messages to the same
    /// member are delivered in order. Dropping the future cancels the message, unless part of it
    /// has already been transmitted.
    ///
    /// # Errors
    ///
    /// Returns [`SendError::TimedOut`] if the recipient did not acknowledge the message in time; it
    /// may still have received it. Any other error means that nothing was sent.
    pub async fn send(
        self,
        to: NodeId,
        name: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<(), SendError> {
        let sent = self.enqueue_named_message(to, name, payload.as_ref())?;
        self.wait_for_ack(sent).await
    }

    /// Responds to a query, and returns once the response is queued. Waits only while earlier
    /// messages fill the send buffer. The querying node waits for all members, so respond promptly,
    /// with an empty payload if there is nothing to report.
    ///
    /// # Errors
    ///
    /// Fails if the response is too long, the querying node is gone, or this node has left. Nothing
    /// is then sent.
    pub async fn reply(
        self,
        query: &IncomingQuery<'_>,
        response: impl AsRef<[u8]>,
    ) -> Result<(), swim_messages::SendError> {
        let mut result = Ok(());
        self.base
            .wait_until(|_| {
                result = self.enqueue_response(query, response.as_ref());
                result != Err(swim_messages::SendError::TooManyOpen)
            })
            .await;
        result
    }

    /// Waits for the next message from another member. Messages that arrive before the first call
    /// are dropped. Cancel safe.
    ///
    /// Messages are buffered in the [`FixedMemory`] until they are received. If a sender's buffer
    /// fills up in the meantime, its further messages are delivered later or reported as
    /// [missed](Message::Missed).
    ///
    /// ```no_run
    /// use swim_embassy::{FixedMemory, Message, SendError, Swim};
    ///
    /// async fn serve(swim: Swim<'_, 32, 16, FixedMemory<16, 72, 512>>) -> Result<(), SendError> {
    ///     let mut buffer = [0; 72];
    ///     loop {
    ///         match swim.receive(&mut buffer).await {
    ///             Message::Event { name: "valve", payload, .. } => println!("valve {payload:?}"),
    ///             Message::Query(query) => _ = swim.reply(&query, "21 °C").await,
    ///             other => println!("{other:?}"),
    ///         }
    ///     }
    /// }
    /// ```
    pub async fn receive(self, buffer: &mut [u8; LEN]) -> Message<'_> {
        self.messaging.has_receiver.set(true);
        // A placeholder that is overwritten before it is read.
        let mut buffered = BufferedMessageInfo::Missed { from: NodeId::new(0), bytes: None };
        let has_message = |node: &Node<_, _>| self.try_receive(node, buffer, &mut buffered);
        self.base.wait_until(has_message).await;
        match buffered {
            BufferedMessageInfo::Message { from, kind, len } => {
                let bytes = buffer.get(..len).unwrap_or_default();
                // Decoding cannot fail, because `try_receive` has already parsed the message.
                Message::decode(from, kind, bytes).unwrap_or(Message::Bytes { from, bytes })
            }
            BufferedMessageInfo::Missed { from, bytes } => Message::Missed { from, bytes },
        }
    }

    /// Returns the messaging layer's counters.
    pub fn message_stats(self) -> Stats {
        *self.messaging.messages.borrow().stats()
    }

    /// Copies the next application message into `buffer`. Returns `false` if none is pending.
    fn try_receive(
        self,
        node: &Node<A, Fixed<MEMBERS, METADATA>>,
        buffer: &mut [u8; LEN],
        buffered: &mut BufferedMessageInfo,
    ) -> bool {
        let mut messages = self.messaging.messages.borrow_mut();
        while let Some(event) = messages.poll_event() {
            *buffered = match event {
                Event::Message { from, kind, is_direct, bytes }
                    if Body::read(kind, bytes).is_some_and(|it| it.is_for(&node.local())) =>
                {
                    let (len, kind) = (bytes.len(), (kind, is_direct));
                    if let Some(destination) = buffer.get_mut(..len) {
                        destination.copy_from_slice(bytes);
                    }
                    BufferedMessageInfo::Message { from, kind, len }
                }
                Event::Missed { from, bytes } => BufferedMessageInfo::Missed { from, bytes },
                // Other events can be skipped, because `wait_for_ack` checks for acknowledgments
                // itself.
                _ => continue,
            };
            return true;
        }
        false
    }

    fn check_active(self) -> Result<(), swim_messages::SendError> {
        let is_active = self.base.with_node(|node| node.is_active());
        if is_active { Ok(()) } else { Err(swim_messages::SendError::Leaving) }
    }

    fn broadcast_with_kind(
        self,
        kind: PayloadKind,
        message: &[u8],
    ) -> Result<(), swim_messages::SendError> {
        self.check_active()?;
        self.messaging.messages.borrow_mut().broadcast_as(kind, message, swim_embassy::now())?;
        self.base.wake_runner();
        Ok(())
    }

    /// Encodes and queues a named direct message. This function is not `async`, so that the
    /// encoding buffer does not become part of a waiting future.
    fn enqueue_named_message(
        self,
        to: NodeId,
        name: &str,
        payload: &[u8],
    ) -> Result<Receipt, swim_messages::SendError> {
        self.check_active()?;
        let len = name.len().saturating_add(payload.len());
        let mut buffer = [0; LOCAL];
        let message = NamedEvent { name, payload }.write(&mut buffer);
        self.enqueue_direct_message(
            to,
            PayloadKind::Event,
            encoded_or_too_long::<LOCAL>(message, len)?,
        )
    }

    /// Encodes and queues a query response. Like
    /// [`enqueue_named_message`](Self::enqueue_named_message), this function is deliberately not
    /// `async`.
    fn enqueue_response(
        self,
        query: &IncomingQuery<'_>,
        payload: &[u8],
    ) -> Result<(), swim_messages::SendError> {
        // While a leave waits for the layer, responses are still flushed.
        if self.base.with_node(|node| node.lifecycle()) != Lifecycle::Alive {
            return Err(swim_messages::SendError::Leaving);
        }
        let response = QueryResponse { seq: query.seq, payload };
        let mut buffer = [0; LOCAL];
        let message = encoded_or_too_long::<LOCAL>(response.write(&mut buffer), payload.len())?;
        self.enqueue_direct_message(query.from, PayloadKind::Response, message).map(drop)
    }

    fn enqueue_direct_message(
        self,
        to: NodeId,
        kind: PayloadKind,
        message: &[u8],
    ) -> Result<Receipt, swim_messages::SendError> {
        let receipt = self.base.with_node(|node| {
            let mut messages = self.messaging.messages.borrow_mut();
            messages.send_to(node, to, (kind, message), SEND_TIMEOUT, swim_embassy::now())
        })?;
        self.base.wake_runner();
        Ok(receipt)
    }

    /// Waits until the recipient acknowledges the message, or the message expires.
    async fn wait_for_ack(self, receipt: Receipt) -> Result<(), SendError> {
        let _guard = CancelSendOnDrop { messages: &self.messaging.messages, receipt };
        self.base.wait_until(|_| !self.messaging.messages.borrow().is_unconfirmed(receipt)).await;
        // If this task is polled late, an acknowledged message may also be reported as timed out.
        let is_late = self.base.with_node(|node| receipt.is_expired(node, swim_embassy::now()));
        if is_late { Err(SendError::TimedOut) } else { Ok(()) }
    }
}

/// A guard that cancels a pending direct message when the sending future is dropped, unless the
/// message has already been transmitted.
struct CancelSendOnDrop<'m, M: Memory> {
    messages: &'m RefCell<Messages<M>>,
    receipt: Receipt,
}

impl<M: Memory> Drop for CancelSendOnDrop<'_, M> {
    fn drop(&mut self) {
        if let Ok(mut messages) = self.messages.try_borrow_mut() {
            messages.cancel(self.receipt);
        }
    }
}

/// Returns the encoded message, or a `TooLong` error if its `len` bytes of content and the encoding
/// overhead do not fit into `LOCAL` bytes.
fn encoded_or_too_long<const LOCAL: usize>(
    encoded: Option<&[u8]>,
    len: usize,
) -> Result<&[u8], swim_messages::SendError> {
    let max_len = LOCAL.saturating_sub(ENCODING_OVERHEAD);
    encoded.filter(|_| len <= max_len).ok_or(swim_messages::SendError::TooLong { len, max_len })
}
