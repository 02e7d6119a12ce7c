//! Messages to other members.

use std::sync::Arc;
use std::time::Duration;

use swim_messages::{Answer, Filter, Kind, NamedEvent};
use swim_protocol::NodeId;
use tokio::sync::mpsc;

use crate::shared::{Command, Message, Query, Question, SendError, call, mailbox::Receiver};

use super::Swim;

/// Bytes of the contents of [`swim_messages`] besides name, payload and filter.
const CONTENT_OVERHEAD: usize = 40;

/// # Messages
impl Swim {
    /// Sends bytes to all other members. Each one that stays alive gets them once, and all messages
    /// of this member in their order. This returns before they have arrived.
    ///
    /// ```no_run
    /// # async fn invalidate(swim: swim_tokio::Swim) -> Result<(), swim_tokio::SendError> {
    /// swim.broadcast("user/4711 has changed").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Members that join later do not get the message. A member that was cut off for less than two
    /// minutes gets it later. After a longer time it gets
    /// [`Message::Missed`](crate::Message::Missed) instead.
    ///
    /// # Errors
    ///
    /// The message is longer than 4 MiB, or too many were sent in the last 5 s:
    /// [`MessageOptions`](crate::MessageOptions) changes both.
    pub async fn broadcast(&self, message: impl Into<Vec<u8>>) -> Result<(), SendError> {
        self.call(|reply| Command::Broadcast(Kind::Message, message.into(), reply)).await?
    }

    /// Sends a named event to all other members: as [`broadcast`](Self::broadcast), in the same
    /// order. They get it from [`messages`](Self::messages), as [`Message::Event`].
    ///
    /// ```no_run
    /// # async fn deploy(swim: swim_tokio::Swim) -> Result<(), swim_tokio::SendError> {
    /// swim.broadcast_event("deploy", "v2").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`broadcast`](Self::broadcast).
    pub async fn broadcast_event(
        &self,
        name: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<(), SendError> {
        let event = named(name, payload.as_ref());
        self.call(|reply| Command::Broadcast(Kind::Event, event, reply)).await?
    }

    /// Sends a named message to one other member, and returns when it has arrived. Messages to one
    /// member arrive in their order, as [`Message::Direct`](crate::Message::Direct).
    ///
    /// ```no_run
    /// # use swim_tokio::{NodeId, SendError};
    /// # async fn assign(swim: swim_tokio::Swim) -> Result<(), SendError> {
    /// let cache = NodeId::from_name("cache-1");
    /// match swim.send(cache, "forget", "user/4711").await {
    ///     Err(SendError::Late) => println!("{cache} may have it"),
    ///     sent => sent?,
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The member has the message then, whether its application reads [messages](Self::messages) or
    /// not: [`request`](Self::request) waits for the application. If the future is dropped, the
    /// message is taken back, unless a part of it has left.
    ///
    /// # Errors
    ///
    /// [`SendError::Late`]: the member has died, or has not confirmed it within
    /// [`MessageOptions::timeout`](crate::MessageOptions::timeout). It may have it, unless the
    /// message is too long for its memory. All other errors but [`SendError::Closed`] say why
    /// nothing was sent.
    pub async fn send(
        &self,
        to: NodeId,
        name: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<(), SendError> {
        send(&self.commands, to, Kind::Event, named(name, payload.as_ref()), None).await
    }

    /// Sends a question to one other member, and returns its answer. The member gets a
    /// [`Question`](crate::Question). To wait longer than for other messages, use
    /// [`request_within`](Self::request_within).
    ///
    /// ```no_run
    /// # async fn run(swim: swim_tokio::Swim) -> Result<(), swim_tokio::SendError> {
    /// let worker = swim_tokio::NodeId::from_name("worker-1");
    /// let result = swim.request(worker, "job", "resize 7.png").await?;
    /// println!("{}", String::from_utf8_lossy(&result));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// If the future is dropped, the question is taken back, unless a part of it has left.
    ///
    /// # Errors
    ///
    /// [`SendError::Late`]: the member has died, or has not answered within
    /// [`MessageOptions::timeout`](crate::MessageOptions::timeout). It may have got the question.
    /// All other errors but [`SendError::Closed`] say why nothing was sent.
    pub async fn request(
        &self,
        to: NodeId,
        name: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<Arc<[u8]>, SendError> {
        self.request_within(to, name, payload, self.shared.message_timeout).await
    }

    /// As [`request`](Self::request), with its own time limit instead of
    /// [`MessageOptions::timeout`](crate::MessageOptions::timeout). Use a short limit to ask
    /// another member soon, and a long one for long work.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn run(swim: swim_tokio::Swim) -> Result<(), swim_tokio::SendError> {
    /// let worker = swim_tokio::NodeId::from_name("worker-1");
    /// let film = swim.request_within(worker, "encode", "7.mov", Duration::from_secs(600)).await?;
    /// println!("{}", String::from_utf8_lossy(&film));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`request`](Self::request).
    pub async fn request_within(
        &self,
        to: NodeId,
        name: &str,
        payload: impl AsRef<[u8]>,
        timeout: Duration,
    ) -> Result<Arc<[u8]>, SendError> {
        let (number, question) = self.question("", name, payload.as_ref());
        let mut query = Query::open(number, vec![to], Vec::new(), timeout, &self.shared)?;
        tokio::select! {
            biased;
            answer = query.next() => answer.map(|it| it.payload).ok_or(SendError::Late),
            Err(error) = send(&self.commands, to, Kind::Query, question, Some(timeout)) => {
                Err(error)
            }
        }
    }

    /// Sends a question to all other members that have these tags, such as
    /// `"role=cache,zone=eu"`; `""` selects all, `"name=cache-1"` one. They get a
    /// [`Question`](crate::Question).
    ///
    /// ```no_run
    /// # async fn versions(swim: swim_tokio::Swim) -> Result<(), swim_tokio::SendError> {
    /// let mut answers = swim.query("role=cache", "version", "").await?;
    /// while let Some(answer) = answers.next().await {
    ///     println!("{}: {}", answer.from, String::from_utf8_lossy(&answer.payload));
    /// }
    /// for member in answers.missing() {
    ///     println!("{member} has not answered");
    /// }
    /// for member in answers.gone() {
    ///     println!("{member} has died or left");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A member whose application reads no [messages](Self::messages) does not answer. The query
    /// waits for it until [`MessageOptions::timeout`](crate::MessageOptions::timeout).
    ///
    /// # Errors
    ///
    /// As [`broadcast`](Self::broadcast), or 1 024 queries of this member are open.
    pub async fn query(
        &self,
        filter: &str,
        name: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<Query, SendError> {
        let (number, question) = self.question(filter, name, payload.as_ref());
        let filter = filter.to_owned();
        self.call(|reply| Command::Query { number, filter, question, reply }).await?
    }

    /// All messages of other members from now on, one `Messages` for each subscriber.
    ///
    /// ```no_run
    /// use swim_tokio::Message;
    ///
    /// # async fn read(swim: swim_tokio::Swim) -> Result<(), swim_tokio::SendError> {
    /// let mut messages = swim.messages();
    /// while let Some(message) = messages.next().await {
    ///     match message {
    ///         Message::Bytes { from, bytes } => println!("{from}: {} bytes", bytes.len()),
    ///         Message::Question(question) if &*question.name == "version" => {
    ///             // An error if the member has died: others still send questions.
    ///             let _ = question.reply("v2").await;
    ///         }
    ///         other => println!("{other:?}"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn messages(&self) -> Messages {
        Messages(self.shared.subscribers.subscribe())
    }

    /// A question with a new number. Answers to a former run of this member do not match.
    fn question(&self, filter: &str, name: &str, payload: &[u8]) -> (u32, Vec<u8>) {
        let number = self.shared.random.u64() as u32;
        let question = swim_messages::Question { number, filter: Filter(filter), name, payload };
        let len = filter.len().saturating_add(name.len()).saturating_add(payload.len());
        (number, encode(len, |buffer| question.write(buffer)))
    }
}

impl Question {
    /// Answers, and returns when the answer has arrived. Only the first answer of a member counts.
    /// The sender of the question waits for all members that its filter matches. So answer at once,
    /// with an empty answer if there is nothing to report.
    ///
    /// # Errors
    ///
    /// As [`Swim::send`](crate::Swim::send).
    pub async fn reply(&self, answer: impl AsRef<[u8]>) -> Result<(), SendError> {
        let commands = self.commands.upgrade().ok_or(SendError::Closed)?;
        let (to, payload) = (self.from.id, answer.as_ref());
        let answer = Answer { number: self.number, payload };
        let message = encode(payload.len(), |buffer| answer.write(buffer));
        send(&commands, to, Kind::Answer, message, None).await
    }
}

/// A subscription: made by [`Swim::messages`](crate::Swim::messages).
///
/// A slow subscriber does not delay others. It misses messages if more than
/// [`Options::updates_max`](crate::Options::updates_max), or more than 16 MiB, wait.
#[derive(Debug)]
pub struct Messages(Receiver<Message>);

impl Messages {
    /// The next message. `None` when the member has ended and all messages were read, and for a
    /// member without [messages](crate::Options::messages). Cancel safe.
    pub async fn next(&mut self) -> Option<Message> {
        let next = self.0.next().await?;
        Some(next.unwrap_or_else(|missed| Message::Lagged { missed }))
    }
}

/// The counters of messages: made by
/// [`Diagnostics::message_stats`](crate::Diagnostics::message_stats).
#[derive(Clone, Copy, Debug)]
pub struct MessageStats(pub(crate) swim_messages::Stats);

impl MessageStats {
    /// What each counter counts, in the order of [`iter`](Self::iter).
    pub const DOCS: &[&str] = &swim_messages::Stats::DOCS;

    /// The name and the value of each counter, such as `bytes_sent`.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        self.0.into_iter()
    }
}

/// Sends a message to one member, and waits until it has arrived.
async fn send(
    commands: &mpsc::Sender<Command>,
    to: NodeId,
    kind: Kind,
    message: Vec<u8>,
    timeout: Option<Duration>,
) -> Result<(), SendError> {
    let send = |reply| Command::Send { to, kind, message, timeout, reply };
    let delivery = call(commands, send).await??;
    delivery.await.map_err(|_| SendError::Closed)?
}

fn named(name: &str, payload: &[u8]) -> Vec<u8> {
    let len = name.len().saturating_add(payload.len());
    encode(len, |buffer| NamedEvent { name, payload }.write(buffer))
}

/// Writes a content of [`swim_messages`] whose texts and payload have `len` bytes.
fn encode<F>(len: usize, write: F) -> Vec<u8>
where
    F: for<'b> FnOnce(&'b mut [u8]) -> Option<&'b [u8]>,
{
    let mut buffer = vec![0; len.saturating_add(CONTENT_OVERHEAD)];
    // There is room for everything.
    let written = write(&mut buffer).map_or(0, <[u8]>::len);
    buffer.truncate(written);
    buffer
}
