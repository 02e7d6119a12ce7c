//! Joins and messages that wait for the name of a member. They can arrive before the member table
//! has it, or after the member was removed.

use std::collections::VecDeque;
use std::future::pending;
use std::time::Duration;

use swim_tokio::NodeId;
use tokio::time::{Instant, sleep_until};

use crate::agent::feed::Feed;
use crate::print::unnamed;
use crate::report::AgentEvent;

/// How long an event waits for the name.
const NAME_TIMEOUT: Duration = Duration::from_secs(1);
/// Events that wait for names. If there are more, the oldest gets the id instead.
const WAITING_MAX: usize = 64;

/// Events without a name, oldest first.
pub struct Unnamed {
    feed: Feed,
    waiting: VecDeque<Waiting>,
}

struct Waiting {
    event: AgentEvent,
    /// `None` if it is about several members.
    from: Option<NodeId>,
    deadline: Instant,
}

impl Unnamed {
    pub fn new(feed: Feed) -> Self {
        Self { feed, waiting: VecDeque::new() }
    }

    pub fn push(&mut self, event: AgentEvent, from: Option<NodeId>) {
        let deadline = Instant::now() + NAME_TIMEOUT;
        self.waiting.push_back(Waiting { event, from, deadline });
    }

    /// The oldest event, as soon as [`take`](Self::take) has it. Call this again after each change
    /// of a member. Cancel safe.
    pub async fn next(&mut self) -> AgentEvent {
        loop {
            if let Some(event) = self.take() {
                return event;
            }
            match self.waiting.front() {
                Some(first) => sleep_until(first.deadline).await,
                None => pending().await,
            }
        }
    }

    /// The oldest event, once the name is known or has not arrived in time.
    pub fn take(&mut self) -> Option<AgentEvent> {
        let first = self.waiting.front()?;
        let name = first.from.map(|id| self.feed.name_of(id).ok_or(id));
        let name = match name {
            Some(Err(_)) if !self.is_late(first) => return None,
            Some(Err(id)) => Some(unnamed(id)),
            Some(Ok(name)) => Some(name),
            None => None,
        };
        self.waiting.pop_front().map(|first| with_name(first.event, name))
    }

    fn is_late(&self, first: &Waiting) -> bool {
        first.deadline <= Instant::now() || self.waiting.len() > WAITING_MAX
    }
}

fn with_name(mut event: AgentEvent, name: Option<String>) -> AgentEvent {
    match &mut event {
        AgentEvent::Joined { by: member, .. }
        | AgentEvent::UserEvent { from: member, .. }
        | AgentEvent::Query { from: member, .. } => *member = name.unwrap_or_default(),
        AgentEvent::MessagesLost { from } => *from = name,
        _ => {}
    }
    event
}

#[cfg(test)]
mod tests {
    use swim_tokio::{Event, Swim, TagsBuf, Update};

    use super::*;

    #[tokio::test]
    async fn messages_wait_for_the_names_of_new_members_and_stay_in_order() {
        let swim = Swim::builder("a").bind("127.0.0.1:0").start().await.unwrap();
        let feed = Feed::new(swim.clone(), std::time::Instant::now());
        let mut unnamed = Unnamed::new(feed.clone());
        let lost = |from: &str| Some(AgentEvent::MessagesLost { from: Some(from.to_owned()) });
        let b = NodeId::from_name("b");
        for from in [b, swim.id()] {
            unnamed.push(AgentEvent::MessagesLost { from: None }, Some(from));
        }
        assert_eq!(unnamed.take(), None);
        let tags: TagsBuf = TagsBuf::new("b").unwrap();
        let mut member = swim.member(swim.id()).unwrap();
        (member.id, member.metadata) = (b, tags.as_bytes().into());
        feed.note(&Update::Event { event: Event::MemberJoined(b), member: Some(member) });
        assert_eq!((unnamed.take(), unnamed.take()), (lost("b"), lost("a")));

        let unknown = NodeId::from_name("c");
        for _ in 0..=WAITING_MAX {
            unnamed.push(AgentEvent::MessagesLost { from: None }, Some(unknown));
        }
        assert_eq!(unnamed.take(), lost(&format!("@{unknown}")));
        assert_eq!(unnamed.take(), None, "the others wait");
    }
}
