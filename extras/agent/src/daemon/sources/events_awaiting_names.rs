//! Holds back join and message events until the member's name is known. These events can arrive
//! before the name is in the member table, or after the member was removed.

use std::collections::VecDeque;
use std::future::pending;
use std::time::Duration;

use swim_tokio::NodeId;
use tokio::time::{Instant, sleep_until};

use crate::agent_event::AgentEvent;
use crate::daemon::feed::EventFeed;
use crate::print::fallback_name;

/// How long an event waits for its member's name.
const NAME_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of events that wait for names. Beyond this limit, the oldest event is
/// reported with the member's ID in place of its name.
const MAX_PENDING_EVENTS: usize = 64;

/// A queue of events that are waiting for a member's name, oldest first.
pub struct EventsAwaitingNames {
    feed: EventFeed,
    waiting: VecDeque<PendingEvent>,
}

struct PendingEvent {
    event: AgentEvent,
    /// The member that the event refers to, or `None` if it concerns several members.
    from: Option<NodeId>,
    deadline: Instant,
}

impl EventsAwaitingNames {
    pub fn new(feed: EventFeed) -> Self {
        Self { feed, waiting: VecDeque::new() }
    }

    pub fn push(&mut self, event: AgentEvent, from: Option<NodeId>) {
        let deadline = Instant::now() + NAME_TIMEOUT;
        self.waiting.push_back(PendingEvent { event, from, deadline });
    }

    /// Waits until [`try_next`](Self::try_next) can return the oldest event. Call this again after
    /// every membership change. Cancel safe.
    pub async fn next(&mut self) -> AgentEvent {
        loop {
            if let Some(event) = self.try_next() {
                return event;
            }
            match self.waiting.front() {
                Some(first) => sleep_until(first.deadline).await,
                None => pending().await,
            }
        }
    }

    /// Returns the oldest event if its member's name is known or the wait has timed out.
    pub fn try_next(&mut self) -> Option<AgentEvent> {
        let first = self.waiting.front()?;
        let name = first.from.map(|id| self.feed.name_of(id).ok_or(id));
        let name = match name {
            Some(Err(_)) if !self.is_overdue(first) => return None,
            Some(Err(id)) => Some(fallback_name(id)),
            Some(Ok(name)) => Some(name),
            None => None,
        };
        self.waiting.pop_front().map(|first| with_member_name(first.event, name))
    }

    fn is_overdue(&self, first: &PendingEvent) -> bool {
        first.deadline <= Instant::now() || self.waiting.len() > MAX_PENDING_EVENTS
    }
}

fn with_member_name(mut event: AgentEvent, name: Option<String>) -> AgentEvent {
    match &mut event {
        AgentEvent::Joined { by: member, .. }
        | AgentEvent::DeclaredDead { by: member }
        | AgentEvent::UserEvent { from: member, .. }
        | AgentEvent::Query { from: member, .. } => *member = name.unwrap_or_default(),
        AgentEvent::MessagesLost { from } => *from = name,
        _ => {}
    }
    event
}

#[cfg(test)]
mod tests {
    use swim_tokio::{Event, TagsBuf, Update};

    use super::*;

    #[tokio::test]
    async fn messages_wait_for_the_names_of_new_members_and_stay_in_order() {
        let swim = crate::start_test_member().await;
        let feed = EventFeed::new(swim.clone(), std::time::Instant::now());
        let mut unnamed = EventsAwaitingNames::new(feed.clone());
        let lost = |from: &str| Some(AgentEvent::MessagesLost { from: Some(from.to_owned()) });
        let b = NodeId::from_name("b");
        for from in [b, swim.id()] {
            unnamed.push(AgentEvent::MessagesLost { from: None }, Some(from));
        }
        assert_eq!(unnamed.try_next(), None);
        let tags: TagsBuf = TagsBuf::new("b").unwrap();
        let mut member = swim.member(swim.id()).unwrap();
        (member.id, member.metadata) = (b, tags.as_bytes().into());
        feed.record_update(&Update::Event { event: Event::MemberJoined(b), member: Some(member) });
        assert_eq!((unnamed.try_next(), unnamed.try_next()), (lost("b"), lost("a")));

        let unknown = NodeId::from_name("c");
        for _ in 0..=MAX_PENDING_EVENTS {
            unnamed.push(AgentEvent::MessagesLost { from: None }, Some(unknown));
        }
        assert_eq!(unnamed.try_next(), lost(&format!("@{unknown}")));
        assert_eq!(unnamed.try_next(), None, "the others wait");
    }
}
