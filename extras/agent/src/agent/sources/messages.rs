//! Messages of other members: they are printed and passed on to handlers, and some queries are
//! answered.

use std::future::{pending, ready};

use swim_tokio::{Message, Messages, NodeId, Question};
use tokio::sync::Semaphore;

use crate::agent::stats::{STATS, StatsRecorder};
use crate::agent::{Agent, Answers, Handlers, KEYS};
use crate::print::text_of;
use crate::report::AgentEvent;

/// Answers that are being sent at the same time. Further queries get none.
static REPLIES: Semaphore = Semaphore::const_new(256);

/// Reads the messages of other members.
pub struct MemberMessages {
    messages: Messages,
    answers: Answers,
    stats: StatsRecorder,
    handlers: Handlers,
}

impl MemberMessages {
    pub fn new(agent: &Agent) -> Self {
        let (swim, keys) = (agent.swim.clone(), agent.keys.clone());
        Self {
            messages: swim.messages(),
            answers: Answers::new(swim, keys),
            stats: agent.stats.clone(),
            handlers: agent.handlers.clone(),
        }
    }

    /// The next message to print, and the member that sent it. Cancel safe.
    pub async fn next(&mut self) -> (AgentEvent, Option<NodeId>) {
        loop {
            let Some(message) = self.messages.next().await else { pending().await };
            if let Some(printed) = self.handle(message) {
                return printed;
            }
        }
    }

    /// Passes the message to handlers at once, and returns what is printed.
    fn handle(&mut self, message: Message) -> Option<(AgentEvent, Option<NodeId>)> {
        Some(match message {
            Message::Event { from, name, payload } => {
                self.handlers.send_user_event(&name, &payload);
                let (name, payload) = (name.to_string(), text_of(&payload));
                (AgentEvent::UserEvent { name, payload, from: String::new() }, Some(from.id))
            }
            Message::Question(question) if *question.name == *STATS => {
                let response = self.stats.respond_to(&question.payload);
                reply(question, ready(response));
                return None;
            }
            Message::Question(question) if self.is_answered_here(&question.name) => {
                self.answer(question);
                return None;
            }
            Message::Question(question) => {
                let (name, payload) = (question.name.to_string(), text_of(&question.payload));
                let from = question.from.id;
                self.handlers.send_query(question);
                (AgentEvent::Query { name, payload, from: String::new() }, Some(from))
            }
            Message::Missed { from, .. } => {
                (AgentEvent::MessagesLost { from: None }, Some(from.id))
            }
            Message::Lagged { .. } => (AgentEvent::MessagesLost { from: None }, None),
            // Bytes without a name are for programs that use the library.
            _ => return None,
        })
    }

    /// A handler takes the place of an answer, except for [`KEYS`].
    fn is_answered_here(&self, name: &str) -> bool {
        Answers::has(name) && (name == KEYS || !self.handlers.names_query(name))
    }

    fn answer(&self, question: Question) {
        let (name, payload) = (question.name.clone(), question.payload.clone());
        let answers = self.answers.clone();
        let from = question.from.id;
        let answer = async move { answers.answer(&name, &payload, from).await.into_bytes() };
        reply(question, answer);
    }
}

/// Sends an answer without waiting until it has arrived.
pub fn reply(question: Question, answer: impl Future<Output = Vec<u8>> + Send + 'static) {
    let Ok(permit) = REPLIES.try_acquire() else { return };
    tokio::spawn(async move {
        if let Err(error) = question.reply(answer.await).await {
            tracing::info!("an answer to {} was not delivered: {error}", question.from);
        }
        drop(permit);
    });
}
