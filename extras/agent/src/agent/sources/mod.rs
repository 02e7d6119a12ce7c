//! What an agent reports. Each file has one source of events.

mod cut_off;
mod decisions;
pub mod keys;
pub mod messages;
mod polled;
mod unnamed;

use std::time::Duration;

use swim_tokio::{Closed, Event, Events, Seed, Update};
use tokio::sync::mpsc;
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::Agent;
use crate::print::events_of;
use crate::report::AgentEvent;
use cut_off::CutOff;
use decisions::DecisionLog;
use messages::MemberMessages;
use polled::Polled;
use unnamed::Unnamed;

/// Time between two checks for changes without an event of the library. A change that is undone
/// sooner may not be reported.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// All sources of events to print.
pub struct Sources {
    agent: Agent,
    events: Events,
    messages: MemberMessages,
    reported: mpsc::Receiver<AgentEvent>,
    /// Joins and messages, which are reported with the name of a member.
    unnamed: Unnamed,
    cut_off: CutOff,
    decisions: DecisionLog,
    polled: Polled,
}

impl Sources {
    /// Joins the cluster. `reported` has problems of handlers, and what SIGHUP has changed.
    ///
    /// # Errors
    ///
    /// The node has ended.
    pub async fn start(
        agent: &Agent,
        events: Events,
        reported: mpsc::Receiver<AgentEvent>,
        seeds: Vec<Seed>,
    ) -> Result<Self, Closed> {
        Ok(Self {
            agent: agent.clone(),
            events,
            messages: MemberMessages::new(agent),
            reported,
            unnamed: Unnamed::new(agent.feed.clone()),
            cut_off: CutOff::new(agent),
            decisions: DecisionLog::new(agent).await?,
            polled: Polled::join(agent.swim.clone(), seeds).await,
        })
    }

    /// The next events, maybe none. `None` once the node has ended. Cancel safe.
    pub async fn next(&mut self) -> Option<Vec<AgentEvent>> {
        let event = tokio::select! {
            update = self.events.next() => {
                let update = update?;
                self.agent.feed.note(&update);
                self.agent.stats.note(&update);
                if let Update::Event { event: Event::Joined { seed, by }, .. } = update {
                    self.unnamed.push(AgentEvent::Joined { seed, by: String::new() }, Some(by));
                }
                // This update may have the names of former ones, which are printed before it.
                let mut events: Vec<_> = std::iter::from_fn(|| self.unnamed.take()).collect();
                events.extend(events_of(&update));
                for event in &mut events {
                    keys::complete(event, &self.agent);
                    self.cut_off.note(event);
                }
                return Some(events);
            }
            () = self.agent.keys.changed() => keys::in_use(&self.agent.keys),
            event = self.unnamed.next() => event,
            event = self.cut_off.next() => event,
            (event, from) = self.messages.next() => {
                self.unnamed.push(event, from);
                return Some(Vec::new());
            }
            event = self.decisions.next() => event,
            Some(event) = self.reported.recv() => event,
            event = self.polled.next() => event,
        };
        Some(vec![event])
    }
}

/// Ticks at once, and then every [`POLL_INTERVAL`].
pub fn polls() -> Interval {
    let mut polls = interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    polls
}
