//! Handles messages from other members: prints them, dispatches them to handlers, and responds to
//! built-in queries.

use std::future::{pending, ready};

use swim_cluster::NodeId;
use swim_cluster::messages::{IncomingQuery, Message, Messages};

use crate::agent_event::AgentEvent;
use crate::daemon::query_reply::spawn_reply;
use crate::daemon::stats::{STATS_QUERY, StatsRecorder};
use crate::daemon::{Agent, Handlers, KEYS_QUERY, Responder};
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
        let (swim, keys) = (agent.swim.clone(), agent.keys.clone());
        Self {
            messages: swim.messages(),
            responder: Responder::new(swim, keys),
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
            Message::Event { from, name, payload } => {
                self.handlers.dispatch_user_event(&name, &payload);
                let (name, payload) = (name.to_string(), payload_to_string(&payload));
                (AgentEvent::UserEvent { name, payload, from: String::new() }, Some(from.id))
            }
            Message::Query(query) if *query.name == *STATS_QUERY => {
                let response = self.stats.respond_to(&query.payload);
                spawn_reply(query, ready(response));
                return None;
            }
            Message::Query(query) if self.uses_builtin_response(&query.name) => {
                self.respond_builtin(query);
                return None;
            }
            Message::Query(query) => {
                let (name, payload) = (query.name.to_string(), payload_to_string(&query.payload));
                let from = query.from.id;
                self.handlers.dispatch_query(query);
                (AgentEvent::Query { name, payload, from: String::new() }, Some(from))
            }
            Message::Missed { from, .. } => {
                (AgentEvent::MessagesLost { from: None }, Some(from.id))
            }
            Message::Lagged { .. } => (AgentEvent::MessagesLost { from: None }, None),
            // Unnamed raw messages are meant for applications that use the library.
            _ => return None,
        })
    }

    /// Returns `true` if the agent itself responds to this query. A handler for the query's name
    /// overrides the built-in response, except for [`KEYS_QUERY`].
    fn uses_builtin_response(&self, name: &str) -> bool {
        Responder::is_builtin(name)
            && (name == KEYS_QUERY || !self.handlers.handles_query_by_name(name))
    }

    fn respond_builtin(&self, query: IncomingQuery) {
        let (name, payload) = (query.name.clone(), query.payload.clone());
        let responder = self.responder.clone();
        let from = query.from.id;
        let response = async move { responder.respond(&name, &payload, from).await.into_bytes() };
        spawn_reply(query, response);
    }
}
