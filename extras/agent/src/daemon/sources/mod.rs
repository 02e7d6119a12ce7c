//! The sources of the events that an agent reports, with one source per file.

mod decision_logger;
pub mod encryption_key_events;
mod events_awaiting_names;
mod key_rejection;
mod message_dispatcher;
mod status_poller;

use futures_util::FutureExt;
use swim_tokio::error::Closed;
use swim_tokio::net::Seed;
use swim_tokio::{Event, Events, Update};
use tokio::sync::mpsc;
use tokio::task::unconstrained;

use super::Agent;
use crate::agent_event::AgentEvent;
use crate::print::to_agent_events;
use decision_logger::DecisionLogger;
use events_awaiting_names::EventsAwaitingNames;
use key_rejection::KeyRejectionDetector;
use message_dispatcher::MessageDispatcher;
use status_poller::StatusPoller;

/// The most updates that are printed ahead of `ready`, which is more than [`Events`] can queue.
const MAX_QUEUED_UPDATES: usize = 2_048;

/// Merges all sources of printable events.
pub struct EventSources {
    agent: Agent,
    events: Events,
    messages: MessageDispatcher,
    reported: mpsc::Receiver<AgentEvent>,
    /// Join and message events that are waiting for their member's name.
    pending_names: EventsAwaitingNames,
    key_rejection: KeyRejectionDetector,
    decisions: DecisionLogger,
    poller: StatusPoller,
}

impl EventSources {
    /// Joins the cluster and starts all event sources. `reported` delivers handler errors and the
    /// results of SIGHUP reloads.
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if the node has stopped.
    pub async fn join_and_start(
        agent: &Agent,
        events: Events,
        reported: mpsc::Receiver<AgentEvent>,
        seeds: Vec<Seed>,
    ) -> Result<Self, Closed> {
        Ok(Self {
            agent: agent.clone(),
            events,
            messages: MessageDispatcher::new(agent),
            reported,
            pending_names: EventsAwaitingNames::new(agent.feed.clone()),
            key_rejection: KeyRejectionDetector::new(agent),
            decisions: DecisionLogger::new(agent).await?,
            poller: StatusPoller::start_joining(agent, seeds).await,
        })
    }

    /// Waits for the next batch of events, which may be empty. Returns `None` once the node has
    /// stopped. Cancel safe.
    pub async fn next_events(&mut self) -> Option<Vec<AgentEvent>> {
        let event = tokio::select! {
            update = self.events.next() => return Some(self.handle_update(&update?)),
            () = self.agent.keys.wait_for_key_change() => {
                encryption_key_events::active_keys_event(&self.agent.keys)
            }
            event = self.pending_names.next() => event,
            event = self.key_rejection.next_event() => event,
            (event, from) = self.messages.next_printable_message() => {
                self.pending_names.push(event, from);
                return Some(Vec::new());
            }
            event = self.decisions.next_event() => event,
            Some(event) = self.reported.recv() => event,
            event = self.poller.next_event() => event,
        };
        // The node publishes its members' joins before it is synchronized, but `select!` can pick
        // the poller first. A reader must have all members when it sees `ready`.
        let mut events =
            if event == AgentEvent::Ready { self.take_queued_updates() } else { Vec::new() };
        events.push(event);
        Some(events)
    }

    /// Returns the events for all updates that the node has published so far.
    fn take_queued_updates(&mut self) -> Vec<AgentEvent> {
        // Tokio's task budget would make a long queue look empty.
        let updates = std::iter::from_fn(|| unconstrained(self.events.next()).now_or_never()?);
        let updates: Vec<_> = updates.take(MAX_QUEUED_UPDATES).collect();
        updates.iter().flat_map(|update| self.handle_update(update)).collect()
    }

    /// Records an update, and returns its events.
    fn handle_update(&mut self, update: &Update) -> Vec<AgentEvent> {
        self.agent.feed.record_update(update);
        self.agent.stats.update_incident_log(update);
        if let Update::Event { event: Event::JoinAccepted { seed, by }, .. } = *update {
            let joined = AgentEvent::Joined { seed, by: String::new() };
            self.pending_names.push(joined, Some(by));
        }
        if let Update::Event { event: Event::DeclaredDead { by }, .. } = *update {
            let declared_dead = AgentEvent::DeclaredDead { by: String::new() };
            self.pending_names.push(declared_dead, Some(by));
        }
        // This update may supply the names that earlier events are waiting for. Those
        // events are printed first.
        let mut events: Vec<_> = std::iter::from_fn(|| self.pending_names.try_next()).collect();
        events.extend(to_agent_events(update));
        events.extend(self.poller.skipped_address_event(update));
        for event in &mut events {
            encryption_key_events::add_member_name_and_key_ids(event, &self.agent);
            if let AgentEvent::Conflict { other_address, same_address, .. } = event {
                *same_address = *other_address == self.agent.swim.address();
            }
            self.key_rejection.record_event(event);
        }
        events
    }
}
