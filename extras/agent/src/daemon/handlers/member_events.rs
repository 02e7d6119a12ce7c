//! Converts membership changes into Serf-style events.

use std::collections::{BTreeMap, BTreeSet};

use swim_cluster::Cluster;
use swim_tokio::{Changes, MemberInfo, MemberWatch, NodeId, Status};
use tokio::sync::watch;
use tokio::time::Interval;

use super::event_encoding::{HandlerEvent, format_member_line};
use super::event_filter::EventType;
use super::event_filter::EventType::{
    MemberFailed, MemberJoin, MemberLeave, MemberReap, MemberRecovered, MemberResponsive,
    MemberSuspected, MemberUnresponsive, MemberUpdate,
};
use crate::daemon::poll_interval::new_poll_interval;

/// The lines of the monitored members whose φ is above the threshold.
pub type UnresponsiveMembers = BTreeMap<NodeId, String>;

/// Produces membership events by comparing each member with what the handlers were last told about
/// it.
///
/// Member liveness comes only from the member watch, not from the member table. The table may be
/// ahead of the watch, so reading the table could make the handlers miss a change.
pub struct MemberEventSource {
    swim: Cluster,
    watch: MemberWatch,
    known: BTreeMap<NodeId, KnownMember>,
    unresponsive: watch::Receiver<UnresponsiveMembers>,
    known_unresponsive: BTreeSet<NodeId>,
    /// The pending events, by event type, with one line per member.
    lines: BTreeMap<EventType, String>,
    poll_timer: Interval,
}

struct KnownMember {
    /// The last join, leave or failure event reported for the member.
    last_event: EventType,
    /// Whether the member was reported as suspected since its last join or recovery.
    is_suspected: bool,
    generation: u16,
    line: String,
}

impl MemberEventSource {
    pub fn new(swim: Cluster, unresponsive: watch::Receiver<UnresponsiveMembers>) -> Self {
        let watch = swim.watch(|_| true).with_suspected();
        let (known, lines) = Default::default();
        // Adding a handler must not trigger a failover for an earlier hang.
        let known_unresponsive = unresponsive.borrow().keys().copied().collect();
        let poll_timer = new_poll_interval();
        Self { swim, watch, known, unresponsive, known_unresponsive, lines, poll_timer }
    }

    /// Waits for the next membership events. The first call reports all current members as joined.
    /// Returns `None` once the agent has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<Vec<HandlerEvent>> {
        while self.lines.is_empty() {
            let has_departed = self.known.values().any(|known| known.last_event != MemberJoin);
            let changes = tokio::select! {
                changes = self.watch.changed() => changes.ok()?,
                Ok(()) = self.unresponsive.changed() => self.watch.take_changes(),
                // Poll dead members, because the watch does not report further changes to them.
                _ = self.poll_timer.tick(), if has_departed => self.watch.take_changes(),
            };
            self.record_changes(changes);
        }
        Some(to_events(std::mem::take(&mut self.lines)))
    }

    /// Like [`next`](Self::next), but returns immediately, with no events if nothing has changed.
    pub fn take_pending(&mut self) -> Vec<HandlerEvent> {
        let changes = self.watch.take_changes();
        self.record_changes(changes);
        to_events(std::mem::take(&mut self.lines))
    }

    /// Returns the events that tell a new handler what all events so far add up to.
    pub fn summary(&self) -> Vec<HandlerEvent> {
        let mut lines = BTreeMap::<_, String>::new();
        for known in self.known.values().filter(|known| known.last_event == MemberJoin) {
            lines.entry(MemberJoin).or_default().push_str(&known.line);
            if known.is_suspected {
                lines.entry(MemberSuspected).or_default().push_str(&known.line);
            }
        }
        to_events(lines)
    }

    fn record_changes(&mut self, Changes { added, changed, removed, .. }: Changes) {
        let departed = self.known.iter().filter(|(_, known)| known.last_event != MemberJoin);
        let departed = departed.map(|(id, _)| *id).chain(removed.iter().map(|member| member.id));
        for id in departed.collect::<Vec<_>>() {
            self.record_departed(id, self.swim.member(id).map(|member| member.status));
        }
        added.iter().chain(&changed).for_each(|member| self.record_live(member));
        self.record_responsiveness();
    }

    fn record_responsiveness(&mut self) {
        let unresponsive = self.unresponsive.borrow_and_update().clone();
        for id in self.known_unresponsive.clone() {
            // A departed member stays unresponsive until it rejoins. Otherwise a script would add
            // it back to its list after the departure.
            let live = self.known.get(&id).filter(|known| known.last_event == MemberJoin);
            if let Some(known) = live.filter(|_| !unresponsive.contains_key(&id)) {
                self.queue_event(MemberResponsive, &known.line.clone());
                self.known_unresponsive.remove(&id);
            }
        }
        for (id, line) in unresponsive {
            if self.known_unresponsive.insert(id) {
                self.queue_event(MemberUnresponsive, &line);
            }
        }
    }

    fn record_live(&mut self, member: &MemberInfo) {
        let (generation, line) = (member.generation, format_member_line(member));
        // A withheld suspicion says more about this agent's network than about the member.
        let is_suspected = member.status == Status::Suspect && !member.withheld;
        let now =
            KnownMember { last_event: MemberJoin, is_suspected, generation, line: line.clone() };
        let before =
            self.known.insert(member.id, now).filter(|known| known.last_event == MemberJoin);
        let was_suspected = match before {
            None => {
                self.queue_event(MemberJoin, &line);
                false
            }
            Some(before) if name_and_address(&before.line).eq(name_and_address(&line)) => {
                if before.generation != generation || before.line != line {
                    self.queue_event(MemberUpdate, &line);
                }
                before.is_suspected
            }
            // Report a changed name or address as a leave and a join, because many scripts store
            // addresses and ignore update events.
            Some(before) => {
                self.queue_event(MemberLeave, &before.line);
                self.queue_event(MemberJoin, &line);
                false
            }
        };
        if is_suspected != was_suspected {
            self.queue_event(if is_suspected { MemberSuspected } else { MemberRecovered }, &line);
        }
    }

    /// Records that a member is no longer live. `status` is `None` if the member is no longer in
    /// the member table.
    fn record_departed(&mut self, id: NodeId, status: Option<Status>) {
        let Some(mut known) = self.known.remove(&id) else { return };
        let changes: &[EventType] = match (known.last_event, status) {
            (MemberJoin, None) => &[MemberFailed, MemberReap],
            (_, None) => &[MemberReap],
            (MemberJoin | MemberFailed, Some(Status::Left)) => &[MemberLeave],
            // Report the failure even if the member is already back. The watch will then report the
            // rejoin.
            (MemberJoin, Some(_)) => &[MemberFailed],
            _ => &[],
        };
        for change in changes {
            self.queue_event(*change, &known.line);
            known.last_event = *change;
        }
        self.known.extend(status.map(|_| (id, known)));
    }

    fn queue_event(&mut self, change: EventType, line: &str) {
        self.lines.entry(change).or_default().push_str(line);
    }
}

fn to_events(lines: BTreeMap<EventType, String>) -> Vec<HandlerEvent> {
    lines.into_iter().map(|(change, lines)| HandlerEvent::Members { change, lines }).collect()
}

pub fn name_and_address(line: &str) -> impl Iterator<Item = &str> {
    line.split('\t').take(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn changes_use_serf_event_names() {
        use Status::{Alive, Dead, Left};
        let swim = crate::start_test_member().await;
        let a = swim.member(swim.id()).unwrap();
        let mut members = MemberEventSource::new(swim, watch::Sender::default().subscribe());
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
                Some(Alive) => members.record_live(&a),
                status => members.record_departed(a.id, status),
            }
            let changes = std::mem::take(&mut members.lines);
            assert!(changes.keys().eq(expected), "{status:?}: {changes:?}");
        }
        let mut later = a.clone();
        later.generation = a.generation.wrapping_add(1);
        members.record_live(&later);
        assert!(std::mem::take(&mut members.lines).keys().eq(&[MemberUpdate]));
        later.address = "10.0.0.7:1".parse().ok();
        members.record_live(&later);
        let moved = [(MemberLeave, "a\t127.0.0.1\t\t\n"), (MemberJoin, "a\t10.0.0.7\t\t\n")];
        assert!(members.lines.iter().map(|(change, line)| (*change, &**line)).eq(moved));
    }

    #[tokio::test]
    async fn a_suspicion_ends_with_a_recovery_or_a_departure() {
        let swim = crate::start_test_member().await;
        let alive = swim.member(swim.id()).unwrap();
        let [mut suspect, mut withheld, mut restarted] = [(); 3].map(|()| alive.clone());
        suspect.status = Status::Suspect;
        (withheld.status, withheld.withheld) = (Status::Suspect, true);
        restarted.generation = alive.generation.wrapping_add(1);
        let mut members = MemberEventSource::new(swim, watch::Sender::default().subscribe());
        for (member, expected) in [
            (Some(&suspect), &[MemberJoin, MemberSuspected][..]),
            (Some(&suspect), &[]),
            (Some(&alive), &[MemberRecovered]),
            (Some(&withheld), &[]),
            (Some(&suspect), &[MemberSuspected]),
            (None, &[MemberFailed]),
            (Some(&alive), &[MemberJoin]),
            (Some(&suspect), &[MemberSuspected]),
            (Some(&restarted), &[MemberUpdate, MemberRecovered]),
        ] {
            match member {
                Some(member) => members.record_live(member),
                None => members.record_departed(alive.id, Some(Status::Dead)),
            }
            let changes = std::mem::take(&mut members.lines);
            assert!(changes.keys().eq(expected), "{member:?}: {changes:?}");
        }
    }

    #[tokio::test]
    async fn a_departed_member_is_responsive_only_after_it_has_rejoined() {
        let swim = crate::start_test_member().await;
        let a = swim.member(swim.id()).unwrap();
        let monitor = watch::Sender::default();
        let mut members = MemberEventSource::new(swim, monitor.subscribe());
        for (is_live, is_responsive, expected) in [
            (true, true, &[MemberJoin][..]),
            (true, false, &[MemberUnresponsive]),
            (true, false, &[]),
            (false, true, &[MemberFailed]),
            (true, true, &[MemberJoin, MemberResponsive]),
            (true, true, &[]),
        ] {
            match is_live {
                true => members.record_live(&a),
                false => members.record_departed(a.id, Some(Status::Dead)),
            }
            let unresponsive = (!is_responsive).then(|| (a.id, format_member_line(&a)));
            monitor.send_replace(unresponsive.into_iter().collect());
            members.record_responsiveness();
            let changes = std::mem::take(&mut members.lines);
            assert!(changes.keys().eq(expected), "{expected:?}: {changes:?}");
        }
    }
}
