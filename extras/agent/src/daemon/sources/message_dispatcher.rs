//! Handles messages from other members: prints them, dispatches them to handlers, and responds to
//! built-in queries.

use std::future::{pending, ready};

use swim_cluster::messages::{IncomingQuery, Message, Messages};
use swim_tokio::NodeId;

use crate::agent_event::{AgentEvent, MessageTime};
use crate::daemon::query_reply::{Requester, spawn_reply};
use crate::daemon::stats::{STATS_QUERY, StatsRecorder};
use crate::daemon::{Agent, Handlers, Responder};
use crate::print::payload_to_string;

/// Receives messages from other members.
pub struct MessageDispatcher {
    messages: Messages,
    responder: Responder,
    stats: StatsRecorder,
    handlers: Handlers,
}

impl MessageDispatcher {
    pub fn new(agent: &Agent) -> Self {
        Self {
            messages: agent.swim.messages(),
            responder: agent.responder.clone(),
            stats: agent.stats.clone(),
            handlers: agent.handlers.clone(),
        }
    }

    /// Waits for the next message to print, and returns it with the ID of its sender. Cancel safe.
    pub async fn next_printable_message(&mut self) -> (AgentEvent, Option<NodeId>) {
        loop {
            let Some(message) = self.messages.next().await else { pending().await };
            if let Some(printed) = self.dispatch(message) {
                return printed;
            }
        }
    }

    /// Dispatches a message immediately. Returns the event to print, if any, and the ID of its
    /// sender.
    fn dispatch(&mut self, message: Message) -> Option<(AgentEvent, Option<NodeId>)> {
        Some(match message {
            Message::Event { from, name, payload, time } => {
                let time = MessageTime::from(time);
                self.handlers.dispatch_user_event(&name, &payload, time.clone());
                let (name, payload) = (name.to_string(), payload_to_string(&payload));
                (AgentEvent::UserEvent { name, payload, from: String::new(), time }, Some(from.id))
            }
            Message::Query(query) if *query.name == *STATS_QUERY => {
                let response = self.stats.respond_to(&query.payload);
                spawn_reply(query, ready(response));
                return None;
            }
            Message::Query(query) if self.handlers.uses_builtin_response(&query.name) => {
                self.respond_builtin(query);
                return None;
            }
            Message::Query(query) => {
                let (name, payload) = (query.name.to_string(), payload_to_string(&query.payload));
                let from = query.from.id;
                let time = query.time.map(MessageTime::from).unwrap_or_default();
                let requester = Requester::Remote(Box::new(query.clone()));
                self.handlers.dispatch_query(&query.name, &query.payload, time.clone(), requester);
                (AgentEvent::Query { name, payload, from: String::new(), time }, Some(from))
            }
            Message::Missed { from, .. } => {
                (AgentEvent::MessagesLost { from: None }, Some(from.id))
            }
            Message::Lagged { .. } => (AgentEvent::MessagesLost { from: None }, None),
            // Unnamed raw messages are meant for applications that use the library.
            _ => return None,
        })
    }

    fn respond_builtin(&self, query: IncomingQuery) {
        let (name, payload) = (query.name.clone(), query.payload.clone());
        let responder = self.responder.clone();
        let from = query.from.id;
        let response = async move { responder.respond(&name, &payload, from).await.into_bytes() };
        spawn_reply(query, response);
    }
}
