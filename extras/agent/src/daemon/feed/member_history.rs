//! The recent history of each member, for `swim why`.

use std::collections::VecDeque;
use std::net::SocketAddr;

use swim_tokio::encryption::KeyId;
use swim_tokio::unstable::Decision;
use swim_tokio::{Event, NodeId, Status, Update};

use crate::unix_time::now_unix_ms;

/// The maximum number of entries across all members. A new entry evicts the oldest.
const MAX_ENTRIES: usize = 4_096;
/// The maximum number of entries per member, so that a flapping member does not evict the entries
/// of other members. The limit also keeps a member's history short enough for one screen.
const MAX_ENTRIES_PER_MEMBER: usize = 12;

/// The most recent entries for all members, oldest first.
#[derive(Default)]
pub struct MemberHistory(VecDeque<(NodeId, HistoryEntry)>);

/// A timestamped event in a member's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryEntry {
    pub unix_ms: u64,
    /// The member's generation when the event happened, which tells restarts of the member apart.
    pub generation: u16,
    pub event: HistoryEvent,
}

/// A failure detector decision with its reasons, or a membership event that needs no explanation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryEvent {
    Decision(Decision<SocketAddr>),
    Joined,
    Restarted,
    /// The member's packets are encrypted with a key that this agent does not have or no longer
    /// uses.
    KeyMismatch(KeyId),
}

impl MemberHistory {
    /// Returns all entries for a member, oldest first.
    pub fn for_member(&self, id: NodeId) -> impl Iterator<Item = &HistoryEntry> {
        self.0.iter().filter(move |(member, _)| *member == id).map(|(_, entry)| entry)
    }

    /// Records an event for the given generation of a member, timestamped with the current time.
    pub fn record(&mut self, id: NodeId, generation: u16, event: HistoryEvent) {
        let known = self.0.iter().enumerate().filter(|(_, (member, _))| *member == id);
        let known: Vec<_> = known.map(|(index, (_, entry))| (index, entry.event)).collect();
        let replaced = match known[..] {
            [.., (_, last)] if last.subsumes(&event) => return,
            [.., (index, last)] if event.subsumes(&last) => Some(index),
            [(first, _), ..] if known.len() >= MAX_ENTRIES_PER_MEMBER => Some(first),
            _ => (self.0.len() >= MAX_ENTRIES).then_some(0),
        };
        if let Some(index) = replaced {
            self.0.remove(index);
        }
        self.0.push_back((id, HistoryEntry { unix_ms: now_unix_ms(), generation, event }));
    }
}

impl HistoryEvent {
    /// Extracts the member ID, generation and history event from an update. Returns `None` for
    /// updates that are recorded in more detail as failure detector decisions.
    pub fn from_update(update: &Update) -> Option<(NodeId, u16, Self)> {
        let (member, event) = match update {
            Update::Event { event: Event::MemberJoined(_), member } => {
                (member.as_ref()?, Self::Joined)
            }
            Update::Event { event: Event::MemberRestarted(_), member } => {
                (member.as_ref()?, Self::Restarted)
            }
            _ => return None,
        };
        Some((member.id, member.generation, event))
    }

    /// Returns `true` if this event makes the adjacent event `other` redundant. Decisions and
    /// membership events can arrive in either order.
    fn subsumes(&self, other: &Self) -> bool {
        let Self::Decision(decision) = self else {
            return matches!(self, Self::KeyMismatch(_)) && self == other;
        };
        match (decision, other) {
            (Decision::StatusChanged { after: Status::Alive, .. }, Self::Joined) => true,
            (
                Decision::ProbeFailed { suspects, port_closed, .. },
                Self::Decision(Decision::ProbeFailed {
                    suspects: suspects_too,
                    port_closed: port_closed_too,
                    ..
                }),
            ) => suspects == suspects_too && port_closed == port_closed_too,
            _ => false,
        }
    }

    /// Returns the member status that this event points to, such as suspect or dead, or `None` if
    /// the event does not indicate a problem.
    pub const fn implied_status(&self) -> Option<Status> {
        match self {
            Self::Decision(decision) => match decision {
                Decision::ProbeFailed { suspects: true, .. }
                | Decision::PortClosed { .. }
                | Decision::DeathDowngraded { .. }
                | Decision::Refuted { .. }
                | Decision::Stalled { .. } => Some(Status::Suspect),
                Decision::StatusChanged { after: Status::Alive, .. } => None,
                Decision::StatusChanged { after, .. } => Some(*after),
                Decision::SuspicionExpired { .. } => Some(Status::Dead),
                _ => None,
            },
            _ => None,
        }
    }
}

#[cfg(all(test, unix))]
mod tests {
    use swim_tokio::Incarnation;

    use super::*;

    #[test]
    fn a_flapping_member_evicts_only_its_own_entries() {
        let [stable, restless] = ["a", "b"].map(NodeId::from_name);
        let mut history = MemberHistory::default();
        history.record(stable, 0, HistoryEvent::Joined);
        (1..=100).for_each(|run| history.record(restless, run, HistoryEvent::Restarted));
        assert_eq!(history.for_member(stable).count(), 1);
        let runs: Vec<_> = history.for_member(restless).map(|entry| entry.generation).collect();
        assert_eq!(runs, (101 - MAX_ENTRIES_PER_MEMBER as u16..=100).collect::<Vec<_>>());
    }

    #[test]
    fn an_event_is_omitted_if_a_decision_subsumes_it() {
        let id = NodeId::from_name("a");
        let (before, after, incarnation) = (Status::Dead, Status::Alive, Incarnation::default());
        let accusers = [None; 4];
        let alive = Decision::StatusChanged {
            member: id,
            before,
            after,
            incarnation,
            accusers,
            host_responded: false,
            port_closed: false,
            by: id,
        };
        let alive = HistoryEvent::Decision(alive);
        for steps in [[HistoryEvent::Joined, alive], [alive, HistoryEvent::Joined]] {
            let mut history = MemberHistory::default();
            steps.into_iter().for_each(|event| history.record(id, 0, event));
            assert_eq!(
                history.for_member(id).map(|entry| entry.event).collect::<Vec<_>>(),
                [alive]
            );
        }
    }

    #[test]
    fn a_repeated_probe_is_kept_only_if_it_finds_the_port_closed() {
        let member = NodeId::from_name("a");
        let [silent, closed] = [false, true].map(|port_closed| {
            HistoryEvent::Decision(Decision::ProbeFailed {
                member,
                relays: 0,
                nacks: 0,
                nacked_by: [None; 4],
                host_responded: false,
                port_closed,
                suspects: true,
            })
        });
        let mut history = MemberHistory::default();
        for event in [silent, silent, closed, closed] {
            history.record(member, 0, event);
        }
        let events: Vec<_> = history.for_member(member).map(|entry| entry.event).collect();
        assert_eq!(events, [silent, closed]);
    }

    #[test]
    fn the_oldest_entry_of_all_members_is_replaced_when_the_history_is_full() {
        let mut history = MemberHistory::default();
        let id = |number: usize| NodeId::from_name(&number.to_string());
        (0..=MAX_ENTRIES).for_each(|number| history.record(id(number), 0, HistoryEvent::Joined));
        assert_eq!(history.0.len(), MAX_ENTRIES);
        assert_eq!(history.for_member(id(0)).count(), 0);
        assert_eq!(history.for_member(id(1)).count(), 1);
    }
}
