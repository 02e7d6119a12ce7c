//! The member events that a handler has missed while its command ran for a user event or a query.

use std::collections::{BTreeMap, VecDeque};

use super::MAX_MESSAGES;
use super::event_encoding::HandlerEvent;
use super::event_filter::EventType;
use super::member_events::name_and_address;

/// Batches of member lines, oldest first. If there are too many, the oldest is dropped.
#[derive(Default)]
pub struct DeferredEvents {
    batches: VecDeque<(EventType, String)>,
    dropped: u64,
}

impl DeferredEvents {
    pub fn push(&mut self, change: EventType, lines: &str) {
        if self.batches.len() == MAX_MESSAGES {
            self.batches.pop_front();
            self.dropped += 1;
        }
        self.batches.push_back((change, lines.to_owned()));
    }

    /// Drops the events that `change` undoes. Call this for a change that the handler does not get:
    /// a late script would otherwise add a server that another script has removed since.
    pub fn cancel(&mut self, change: EventType, lines: &str) {
        let members =
            BTreeMap::from_iter(lines.split_inclusive('\n').map(|it| (member_of(it), it)));
        if change == EventType::MemberUpdate {
            // A late script must not undo the update with older tags either.
            for (_, earlier) in &mut self.batches {
                let latest = |line| members.get(&member_of(line)).copied().unwrap_or(line);
                *earlier = earlier.split_inclusive('\n').map(latest).collect();
            }
        }
        for (_, earlier) in self.batches.iter_mut().filter(|(it, _)| undoes(change, *it)) {
            let kept =
                earlier.split_inclusive('\n').filter(|it| !members.contains_key(&member_of(it)));
            *earlier = kept.collect();
        }
        self.batches.retain(|(_, lines)| !lines.is_empty());
    }

    pub fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.dropped == 0
    }

    /// Returns the next event, or first the number of those that were dropped.
    pub fn pop(&mut self) -> Option<Result<HandlerEvent, u64>> {
        if self.dropped > 0 {
            return Some(Err(std::mem::take(&mut self.dropped)));
        }
        let (change, lines) = self.batches.pop_front()?;
        Some(Ok(HandlerEvent::Members { change, lines }))
    }
}

fn member_of(line: &str) -> Vec<&str> {
    name_and_address(line).collect()
}

const fn undoes(later: EventType, earlier: EventType) -> bool {
    use EventType::*;
    matches!(
        (later, earlier),
        (MemberJoin, MemberFailed | MemberLeave | MemberReap | MemberSuspected)
            | (
                MemberFailed | MemberLeave,
                MemberJoin | MemberUpdate | MemberRecovered | MemberResponsive
            )
            | (MemberSuspected, MemberRecovered)
            | (MemberRecovered, MemberSuspected)
            | (MemberUnresponsive, MemberResponsive)
            | (MemberResponsive, MemberUnresponsive)
    )
}
