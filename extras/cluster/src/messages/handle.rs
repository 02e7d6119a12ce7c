//! Messaging between members: broadcasts, direct messages, requests and queries.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use swim_messages::{Filter, LamportTime, NamedEvent, PayloadKind, QueryResponse};
use swim_protocol::NodeId;
use swim_tokio::layer::LayerHandle;

use crate::drivers::messages::MessageDriver;
use crate::drivers::query::Query;
use crate::handle::Cluster;
use crate::mailbox::Receiver;
use crate::shared::message::{IncomingQuery, Message, SendError};

/// The maximum number of bytes that the [`swim_messages`] encoding adds to the name, payload and
/// filter.
const ENCODING_OVERHEAD: usize = 40;

/// # Messages
impl Cluster {
    /// Sends bytes to all other members. Every running member receives the message once, and
    /// receives this member's broadcasts in the order they were sent. This method returns the
    /// message's [`LamportTime`] without waiting for delivery.
    ///
    /// ```no_run
    /// # async fn run(swim: swim_cluster::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// swim.broadcast("user/42 has changed").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Members keep the message for two minutes
    /// ([`retention`](crate::config::MessageOptions::retention)). One that is cut off or suspended
    /// fetches it afterwards, even if this member is gone by then. If it finds no copy any more, it
    /// receives [`Message::Missed`](crate::messages::Message::Missed) instead. Members that start
    /// later receive neither, unless they start within about 10 ms per hop.
    ///
    /// If this member stops before it has reached any other, the message is lost without a report.
    /// To learn who has received a message, use [`query`](Self::query). See
    /// [the delivery guarantee](swim_messages#delivery-guarantee) for all conditions.
    ///
    /// # Errors
    ///
    /// Returns [`SendError::TooLong`] if the message is longer than 4 MiB, or [`SendError::Full`]
    /// if too much was broadcast in the last 5 s. Both limits are set in
    /// [`MessageOptions`](crate::config::MessageOptions). Returns [`SendError::Leaving`] after a
    /// call to [`leave`](swim_tokio::Swim::leave).
    pub async fn broadcast(&self, message: impl Into<Vec<u8>>) -> Result<LamportTime, SendError> {
        self.broadcast_as(PayloadKind::Message, message.into()).await
    }

    /// Sends a named event to all other members, which receive it from [`messages`](Self::messages)
    /// as a [`Message::Event`]. Events have the same delivery guarantees as
    /// [`broadcast`](Self::broadcast), and are ordered with respect to broadcasts.
    ///
    /// ```no_run
    /// # async fn deploy(swim: swim_cluster::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// swim.broadcast_event("deploy", "v2").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`broadcast`](Self::broadcast).
    pub async fn broadcast_event(
        &self,
        name: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<LamportTime, SendError> {
        self.broadcast_as(PayloadKind::Event, encode_named_event(name, payload.as_ref())).await
    }

    /// Waits until this member has fetched the cluster's Lamport time, so that its next broadcast
    /// is [ordered](swim_messages#ordering) after those from before it joined. A member without
    /// messaging peers waits only for the member list. Cancel safe.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn deploy(swim: swim_cluster::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// // The wait does not end while the seeds are unreachable.
    /// tokio::time::timeout(Duration::from_secs(5), swim.wait_lamport_time()).await??;
    /// swim.broadcast_event("deploy", "v2").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`SendError::Disabled`], [`SendError::Leaving`] or [`SendError::Closed`] if this
    /// member cannot broadcast.
    pub async fn wait_lamport_time(&self) -> Result<(), SendError> {
        let driver = self.message_driver()?;
        let mut outcome = driver.call(|driver, _| driver.subscribe_to_time_fetch()).await?;
        outcome.changed().await.map_err(|_| SendError::Closed)?;
        *outcome.borrow()
    }

    /// Sends a named message to one other member, and waits until it has been delivered. The
    /// recipient receives it as a [`Message::Direct`](crate::messages::Message::Direct). Messages
    /// to the same member arrive in the order they were sent.
    ///
    /// ```no_run
    /// # use swim_cluster::messages::SendError;
    /// # use swim_tokio::NodeId;
    /// # async fn assign(swim: swim_cluster::Cluster) -> Result<(), SendError> {
    /// let cache = NodeId::from_name("cache-1");
    /// match swim.send(cache, "forget", "user/42").await {
    ///     Err(SendError::TimedOut) => println!("{cache} may not have received the message"),
    ///     sent => sent?,
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Delivery means that the recipient's node has the message, even if its application never
    /// reads [messages](Self::messages). Use [`request`](Self::request) to wait for the
    /// application. Dropping the future cancels the message, unless part of it has already been
    /// sent. If the recipient restarts before its acknowledgment has arrived, both of its processes
    /// may receive the message.
    ///
    /// # Errors
    ///
    /// Returns [`SendError::TimedOut`] if the recipient has died or has not acknowledged the
    /// message within [`MessageOptions::timeout`](crate::config::MessageOptions::timeout). The
    /// message may still have been delivered, unless it exceeds the recipient's memory limit. Any
    /// other error except [`SendError::Closed`], such as [`SendError::Leaving`], means that nothing
    /// was sent.
    pub async fn send(
        &self,
        to: NodeId,
        name: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<(), SendError> {
        let event = encode_named_event(name, payload.as_ref());
        self.send_as(to, PayloadKind::Event, event, self.shared.messaging.timeout).await
    }

    /// Sends a request to one other member and returns its response. The recipient receives an
    /// [`IncomingQuery`](crate::messages::IncomingQuery). To use a timeout other than the default,
    /// call [`request_within`](Self::request_within).
    ///
    /// ```no_run
    /// # async fn run(swim: swim_cluster::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let worker = swim_tokio::NodeId::from_name("worker-1");
    /// let result = swim.request(worker, "job", "resize 7.png").await?;
    /// println!("{}", String::from_utf8_lossy(&result));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Dropping the future cancels the request, unless part of it has already been sent. A member
    /// cannot send to itself, so handle the keys that it [owns](swim_tokio::MemberWatch::owner)
    /// locally.
    ///
    /// # Errors
    ///
    /// Returns [`SendError::TimedOut`] if either member has left, or the recipient has died or has
    /// not responded within [`MessageOptions::timeout`](crate::config::MessageOptions::timeout).
    /// The request may still have been delivered. Any other error except [`SendError::Closed`]
    /// means that nothing was sent.
    pub async fn request(
        &self,
        to: NodeId,
        name: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<Arc<[u8]>, SendError> {
        self.request_within(to, name, payload, self.shared.messaging.timeout).await
    }

    /// Like [`request`](Self::request), but uses `timeout` instead of
    /// [`MessageOptions::timeout`](crate::config::MessageOptions::timeout). Use a short timeout to
    /// fail over to another member quickly, or a long one for long-running work.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn run(swim: swim_cluster::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let worker = swim_tokio::NodeId::from_name("worker-1");
    /// let film = swim.request_within(worker, "encode", "7.mov", Duration::from_secs(600)).await?;
    /// println!("{}", String::from_utf8_lossy(&film));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`request`](Self::request).
    pub async fn request_within(
        &self,
        to: NodeId,
        name: &str,
        payload: impl AsRef<[u8]>,
        timeout: Duration,
    ) -> Result<Arc<[u8]>, SendError> {
        let (seq, request) = self.encode_query("", name, payload.as_ref());
        let mut query = Query::open(seq, vec![to], Vec::new(), timeout, &self.shared)?;
        tokio::select! {
            biased;
            response = query.next() => match response {
                Some(response) => Ok(response.payload),
                None if self.shared.messaging.is_closed() => Err(SendError::Closed),
                None => Err(SendError::TimedOut),
            },
            Err(error) = self.send_as(to, PayloadKind::Query, request, timeout) => {
                Err(error)
            }
        }
    }

    /// Sends a query to all other members whose tags match `filter`, and returns a stream of their
    /// responses. Each recipient receives an [`IncomingQuery`](crate::messages::IncomingQuery).
    ///
    /// The filter is a list of tags, such as `"role=cache,zone=eu"`. An empty filter selects all
    /// members, and `"name=cache-1"` selects a single member by name.
    ///
    /// ```no_run
    /// # async fn versions(swim: swim_cluster::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut responses = swim.query("role=cache", "version", "").await?;
    /// while let Some(response) = responses.next().await {
    ///     println!("{}: {}", response.from, String::from_utf8_lossy(&response.payload));
    /// }
    /// for member in responses.missing() {
    ///     println!("{member} did not respond");
    /// }
    /// for member in responses.departed_recipients() {
    ///     println!("{member} has died or left");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A member only responds if its application reads [messages](Self::messages). Otherwise, the
    /// query waits for that member until
    /// [`MessageOptions::timeout`](crate::config::MessageOptions::timeout) expires.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`broadcast`](Self::broadcast), or [`SendError::TooManyOpen`] if
    /// this member already has 1,024 open queries.
    pub async fn query(
        &self,
        filter: &str,
        name: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<Query, SendError> {
        let (seq, request) = self.encode_query(filter, name, payload.as_ref());
        let filter = filter.to_owned();
        let driver = self.message_driver()?;
        driver.call(move |driver, cx| driver.query(cx, seq, &filter, &request)).await?
    }

    /// Subscribes to future messages from other members. Each subscriber gets its own copy of the
    /// messages, and receives [`Message::Lagged`](crate::messages::Message::Lagged) if it falls
    /// behind.
    ///
    /// ```no_run
    /// use swim_cluster::messages::Message;
    ///
    /// # async fn read(swim: swim_cluster::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut messages = swim.messages();
    /// while let Some(message) = messages.next().await {
    ///     match message {
    ///         Message::Bytes { from, bytes, .. } => println!("{from}: {} bytes", bytes.len()),
    ///         Message::Query(query) if &*query.name == "version" => {
    ///             // Ignore the error if the sender has died, and keep serving other members.
    ///             let _ = query.reply("v2").await;
    ///         }
    ///         other => println!("{other:?}"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn messages(&self) -> Messages {
        Messages(self.shared.messaging.subscribers.subscribe())
    }

    async fn broadcast_as(
        &self,
        kind: PayloadKind,
        message: Vec<u8>,
    ) -> Result<LamportTime, SendError> {
        let driver = self.message_driver()?;
        driver.call(move |driver, cx| driver.broadcast(cx, kind, &message)).await?
    }

    /// Sends a message to one member, and waits for its acknowledgment.
    async fn send_as(
        &self,
        to: NodeId,
        kind: PayloadKind,
        message: Vec<u8>,
        timeout: Duration,
    ) -> Result<(), SendError> {
        let driver = self.message_driver()?;
        let sent = driver.call(move |driver, cx| driver.send(cx, to, (kind, &message), timeout));
        let delivery = sent.await??;
        delivery.await.map_err(|_| SendError::Closed)?
    }

    fn message_driver(&self) -> Result<&LayerHandle<MessageDriver>, SendError> {
        self.message_driver.as_ref().ok_or(SendError::Disabled)
    }

    /// Encodes a query and returns it with its sequence number. The number is random, so that
    /// responses meant for a previous run of this member do not match.
    fn encode_query(&self, filter: &str, name: &str, payload: &[u8]) -> (u32, Vec<u8>) {
        let seq = self.shared.messaging.rng.lock().u32(..);
        let request = swim_messages::QueryRequest { seq, filter: Filter(filter), name, payload };
        let len = filter.len().saturating_add(name.len()).saturating_add(payload.len());
        (seq, encode_message_body(len, |buffer| request.write(buffer)))
    }
}

/// # Messages
/// # Message counters
impl Cluster {
    /// Returns the counters of the messaging layer.
    ///
    /// # Errors
    ///
    /// Returns [`SendError::Disabled`] if messaging is disabled, or [`SendError::Closed`] if this
    /// member has stopped.
    pub async fn message_stats(&self) -> Result<MessageStats, SendError> {
        let driver = self.message_driver()?;
        Ok(MessageStats(driver.call(|driver, _| driver.stats()).await?))
    }
}

impl IncomingQuery {
    /// Sends a response. Only the first response from each member counts.
    ///
    /// This method returns once the response is queued, so that a sender that has crashed does not
    /// delay a loop that serves other members. It waits only while 16 MiB of responses do not fit
    /// in the send buffer. One slow sender can cause that, so send large responses from a separate
    /// task.
    ///
    /// `Ok` does not confirm delivery: a response that cannot be delivered is dropped after
    /// [`MessageOptions::timeout`](crate::config::MessageOptions::timeout). Before the process
    /// exits, call [`leave`](swim_tokio::Swim::leave), which gives the queued responses half a
    /// second.
    ///
    /// The sender of a query waits for every member that matches its filter, so respond promptly,
    /// with an empty payload if there is nothing to report.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Cluster::send`](crate::Cluster::send), except for
    /// [`SendError::TimedOut`]. Nothing is then sent, so after [`SendError::TooLong`], send a short
    /// response that spares the sender its timeout.
    pub async fn reply(&self, response: impl AsRef<[u8]>) -> Result<(), SendError> {
        let (to, payload) = (self.from.id, response.as_ref());
        let response = QueryResponse { seq: self.seq, payload };
        let message = encode_message_body(payload.len(), |buffer| response.write(buffer));
        let delivery = self.endpoint.respond(to, message).await?;
        delivery.await.map_err(|_| SendError::Closed)?
    }
}

/// A `Stream` of messages from other members. Created by
/// [`Cluster::messages`](crate::Cluster::messages).
///
/// A slow subscriber does not delay other subscribers. It misses the oldest messages if its queue
/// exceeds [`subscriber_capacity`](crate::config::MessageOptions::subscriber_capacity) messages or
/// 16 MiB.
#[derive(Debug)]
pub struct Messages(Receiver<Message>);

impl Messages {
    /// Waits for the next message. Returns `None` once the member has stopped and all messages have
    /// been read, or if [messaging](crate::Builder::message_options) is disabled. Cancel safe.
    pub async fn next(&mut self) -> Option<Message> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for Messages {
    type Item = Message;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Message>> {
        let lagged = |missed| Message::Lagged { missed };
        self.0.poll_next(context).map(|next| Some(next?.unwrap_or_else(lagged)))
    }
}

/// The counters of the messaging layer. Returned by
/// [`Cluster::message_stats`](crate::Cluster::message_stats).
#[derive(Clone, Copy, Debug)]
pub struct MessageStats(pub(super) swim_messages::Stats);

impl MessageStats {
    /// Returns the name, value and plain-text description of each counter.
    pub fn described(self) -> impl Iterator<Item = (&'static str, u64, &'static str)> {
        self.0.described()
    }

    /// Returns the name and value of each counter, such as `bytes_sent`.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        self.0.into_iter()
    }
}

fn encode_named_event(name: &str, payload: &[u8]) -> Vec<u8> {
    let len = name.len().saturating_add(payload.len());
    encode_message_body(len, |buffer| NamedEvent { name, payload }.write(buffer))
}

/// Encodes a [`swim_messages`] message body into a new buffer. `len` is the combined length of the
/// body's strings and payload.
fn encode_message_body<F>(len: usize, write: F) -> Vec<u8>
where
    F: for<'b> FnOnce(&'b mut [u8]) -> Option<&'b [u8]>,
{
    let mut buffer = vec![0; len.saturating_add(ENCODING_OVERHEAD)];
    // Writing cannot fail, because the buffer is large enough.
    let written = write(&mut buffer).map_or(0, <[u8]>::len);
    buffer.truncate(written);
    buffer
}
