//! What has happened to each member, for `swim why`.

use std::collections::VecDeque;
use std::net::SocketAddr;

use swim_tokio::{Decision, Event, KeyId, NodeId, Status, Update};

use crate::clock::unix_ms;

/// Entries about all members. Further ones replace the oldest.
const ENTRIES_MAX: usize = 4_096;
/// Entries about one member, so that a restless one does not replace those of others. They fit a
/// screen.
const ENTRIES_PER_MEMBER_MAX: usize = 12;

/// The latest entries about all members, oldest first.
#[derive(Default)]
pub struct History(VecDeque<(NodeId, HistoryEntry)>);

/// Something that happened to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryEntry {
    pub unix_ms: u64,
    /// Identifies the process of the member at that time.
    pub generation: u16,
    pub step: Step,
}

/// A decision with its reasons, or an event that needs none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Decision(Decision<SocketAddr>),
    Joined,
    Restarted,
    /// A node with this id was not admitted, because it does not answer at its advertised address.
    Unreachable {
        announced: SocketAddr,
        observed: SocketAddr,
    },
    /// Its packets are encrypted with a key that this agent lacks or no longer uses.
    OtherKey(KeyId),
}

impl History {
    /// All entries about a member, oldest first.
    pub fn of(&self, id: NodeId) -> impl Iterator<Item = &HistoryEntry> {
        self.0.iter().filter(move |(member, _)| *member == id).map(|(_, entry)| entry)
    }

    /// Adds an entry about the process `generation` of a member, with the current time.
    pub fn record(&mut self, id: NodeId, generation: u16, step: Step) {
        let known = self.0.iter().enumerate().filter(|(_, (member, _))| *member == id);
        let known: Vec<_> = known.map(|(place, (_, entry))| (place, entry.step)).collect();
        let replaced = match known[..] {
            [.., (_, last)] if last.covers(&step) => return,
            [.., (place, last)] if step.covers(&last) => Some(place),
            [(first, _), ..] if known.len() >= ENTRIES_PER_MEMBER_MAX => Some(first),
            _ => (self.0.len() >= ENTRIES_MAX).then_some(0),
        };
        if let Some(place) = replaced {
            self.0.remove(place);
        }
        self.0.push_back((id, HistoryEntry { unix_ms: unix_ms(), generation, step }));
    }
}

impl Step {
    /// The member and its generation, and the step that an update tells of, if no decision tells
    /// more.
    pub fn of(update: &Update) -> Option<(NodeId, u16, Self)> {
        let (member, step) = match update {
            Update::Event { event: Event::MemberJoined(_), member } => {
                (member.as_ref()?, Self::Joined)
            }
            Update::Event { event: Event::MemberRestarted(_), member } => {
                (member.as_ref()?, Self::Restarted)
            }
            &Update::Event {
                event: Event::MemberUnreachable { id, announced, observed }, ..
            } => {
                return Some((id, 0, Self::Unreachable { announced, observed }));
            }
            _ => return None,
        };
        Some((member.id, member.generation, step))
    }

    /// Whether this step tells all that a neighbouring one tells. Decisions and events come in any
    /// order.
    fn covers(&self, other: &Self) -> bool {
        let Self::Decision(decision) = self else {
            return matches!(self, Self::OtherKey(_)) && self == other;
        };
        match (decision, other) {
            (Decision::StatusChanged { after: Status::Alive, .. }, Self::Joined) => true,
            (
                Decision::ProbeFailed { suspects, .. },
                Self::Decision(Decision::ProbeFailed { suspects: again, .. }),
            ) => suspects == again,
            _ => false,
        }
    }

    /// The status that the member had at most after this step, if it was not alive.
    pub const fn trouble(&self) -> Option<Status> {
        match self {
            Self::Decision(decision) => match decision {
                Decision::ProbeFailed { suspects: true, .. }
                | Decision::DeathDoubted { .. }
                | Decision::Refuted { .. }
                | Decision::Stalled { .. } => Some(Status::Suspect),
                Decision::StatusChanged { after: Status::Alive, .. } => None,
                Decision::StatusChanged { after, .. } => Some(*after),
                Decision::SuspicionExpired { .. } | Decision::PortUnreachable { .. } => {
                    Some(Status::Dead)
                }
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
    fn a_restless_member_replaces_its_own_entries_only() {
        let [stable, restless] = ["a", "b"].map(NodeId::from_name);
        let mut history = History::default();
        history.record(stable, 0, Step::Joined);
        (1..=100).for_each(|run| history.record(restless, run, Step::Restarted));
        assert_eq!(history.of(stable).count(), 1);
        let runs: Vec<_> = history.of(restless).map(|entry| entry.generation).collect();
        assert_eq!(runs, (101 - ENTRIES_PER_MEMBER_MAX as u16..=100).collect::<Vec<_>>());
    }

    #[test]
    fn an_event_is_left_out_if_a_decision_tells_more() {
        let id = NodeId::from_name("a");
        let (before, after, incarnation) = (Status::Dead, Status::Alive, Incarnation::default());
        let accusers = [None; 4];
        let alive = Decision::StatusChanged {
            member: id,
            before,
            after,
            incarnation,
            accusers,
            host_answers: false,
            by: id,
        };
        let alive = Step::Decision(alive);
        for steps in [[Step::Joined, alive], [alive, Step::Joined]] {
            let mut history = History::default();
            steps.into_iter().for_each(|step| history.record(id, 0, step));
            assert_eq!(history.of(id).map(|entry| entry.step).collect::<Vec<_>>(), [alive]);
        }
    }

    #[test]
    fn the_oldest_entry_of_all_members_is_replaced_when_the_history_is_full() {
        let mut history = History::default();
        let id = |number: usize| NodeId::from_name(&number.to_string());
        (0..=ENTRIES_MAX).for_each(|number| history.record(id(number), 0, Step::Joined));
        assert_eq!(history.0.len(), ENTRIES_MAX);
        assert_eq!(history.of(id(0)).count(), 0);
        assert_eq!(history.of(id(1)).count(), 1);
    }
}
