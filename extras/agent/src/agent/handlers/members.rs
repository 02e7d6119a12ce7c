//! Changes of members, as Serf reports them to its handlers.

use std::collections::BTreeMap;

use swim_tokio::{Changes, MemberInfo, MemberWatch, NodeId, Status, Swim};
use tokio::time::Interval;

use super::event::{HandlerEvent, member_line};
use super::filter::EventType;
use super::filter::EventType::{MemberFailed, MemberJoin, MemberLeave, MemberReap, MemberUpdate};
use crate::agent::sources::polls;

/// The members as one handler knows them.
///
/// The watch alone says which ones live. A newer look at the table could hide a change from it.
pub struct Members {
    swim: Swim,
    watch: MemberWatch,
    known: BTreeMap<NodeId, Known>,
    /// What the handler gets next: a line for each member.
    lines: BTreeMap<EventType, String>,
    polls: Interval,
}

struct Known {
    /// How the member has come or gone.
    last: EventType,
    generation: u16,
    line: String,
}

impl Members {
    pub fn new(swim: Swim) -> Self {
        let watch = swim.watch(|_| true).with_suspected();
        let (known, lines) = Default::default();
        Self { swim, watch, known, lines, polls: polls() }
    }

    /// What has changed, at first that the present members have joined. `None` once the agent has
    /// ended. Cancel safe.
    pub async fn next(&mut self) -> Option<Vec<HandlerEvent>> {
        while self.lines.is_empty() {
            let gone = self.known.iter().filter(|(_, known)| known.last != MemberJoin);
            let gone: Vec<_> = gone.map(|(id, _)| *id).collect();
            let (living, gone) = tokio::select! {
                changes = self.watch.changed() => {
                    let Changes { mut added, changed, removed, .. } = changes.ok()?;
                    added.extend(changed);
                    (added, removed.iter().map(|member| member.id).collect())
                }
                // The watch does not report what becomes of dead members.
                _ = self.polls.tick(), if !gone.is_empty() => (Vec::new(), gone),
            };
            for id in gone {
                self.note_gone(id, self.swim.member(id).map(|member| member.status));
            }
            living.iter().for_each(|member| self.note_living(member));
        }
        let event = |(change, lines)| HandlerEvent::Members { change, lines };
        Some(std::mem::take(&mut self.lines).into_iter().map(event).collect())
    }

    fn note_living(&mut self, member: &MemberInfo) {
        let (generation, line) = (member.generation, member_line(member));
        let now = Known { last: MemberJoin, generation, line: line.clone() };
        let before = self.known.insert(member.id, now).filter(|known| known.last == MemberJoin);
        let change = match before {
            None => MemberJoin,
            Some(before) if before.generation == generation && before.line == line => return,
            Some(before) if name_and_address(&before.line).eq(name_and_address(&line)) => {
                MemberUpdate
            }
            // Many scripts remember addresses, and ignore updates.
            Some(before) => {
                self.add(MemberLeave, &before.line);
                MemberJoin
            }
        };
        self.add(change, &line);
    }

    /// `status` is `None` if the member is no longer in the table.
    fn note_gone(&mut self, id: NodeId, status: Option<Status>) {
        let Some(mut known) = self.known.remove(&id) else { return };
        let changes: &[EventType] = match (known.last, status) {
            (MemberJoin, None) => &[MemberFailed, MemberReap],
            (_, None) => &[MemberReap],
            (MemberJoin | MemberFailed, Some(Status::Left)) => &[MemberLeave],
            // Also if it is back: the watch will report that.
            (MemberJoin, Some(_)) => &[MemberFailed],
            _ => &[],
        };
        for change in changes {
            self.add(*change, &known.line);
            known.last = *change;
        }
        self.known.extend(status.map(|_| (id, known)));
    }

    fn add(&mut self, change: EventType, line: &str) {
        self.lines.entry(change).or_default().push_str(line);
    }
}

fn name_and_address(line: &str) -> impl Iterator<Item = &str> {
    line.split('\t').take(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn changes_have_the_names_of_serf() {
        use Status::{Alive, Dead, Left};
        let swim = Swim::builder("a").bind("127.0.0.1:0").start().await.unwrap();
        let a = swim.member(swim.id()).unwrap();
        let mut members = Members::new(swim);
        for (status, expected) in [
            (Some(Dead), &[][..]),
            (Some(Alive), &[MemberJoin]),
            (Some(Alive), &[]),
            (Some(Dead), &[MemberFailed]),
            (Some(Dead), &[]),
            (Some(Left), &[MemberLeave]),
            (Some(Dead), &[]),
            (Some(Alive), &[MemberJoin]),
            (Some(Left), &[MemberLeave]),
            (None, &[MemberReap]),
            (None, &[]),
            (Some(Alive), &[MemberJoin]),
            (None, &[MemberFailed, MemberReap]),
            (Some(Alive), &[MemberJoin]),
        ] {
            match status {
                Some(Alive) => members.note_living(&a),
                status => members.note_gone(a.id, status),
            }
            let changes = std::mem::take(&mut members.lines);
            assert!(changes.keys().eq(expected), "{status:?}: {changes:?}");
        }
        let mut later = a.clone();
        later.generation = a.generation.wrapping_add(1);
        members.note_living(&later);
        assert!(std::mem::take(&mut members.lines).keys().eq(&[MemberUpdate]));
        later.address = "10.0.0.7:1".parse().ok();
        members.note_living(&later);
        let moved = [(MemberLeave, "a\t127.0.0.1\t\t\n"), (MemberJoin, "a\t10.0.0.7\t\t\n")];
        assert!(members.lines.iter().map(|(change, line)| (*change, &**line)).eq(moved));
    }
}
