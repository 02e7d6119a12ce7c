//! Graceful leave, using the sequence of messages that Serf agents expect.

use std::sync::Arc;
use std::time::Duration;

use swim_protocol::Instant;

use super::Serf;
use super::broadcast_queue::BroadcastSubject;
use super::event::Event;

/// The maximum time to wait for the broadcast of each leave phase to be sent.
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to keep responding to pings after announcing the leave, so that no member suspects this
/// one.
const LEAVE_PROPAGATE_DELAY: Duration = Duration::from_secs(1);

/// The phases of a graceful leave, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeavePhase {
    /// The leave intent is being broadcast. Without it, other members would report a failure.
    Intent,
    /// The dead message that marks this member as having left is being broadcast.
    Dead,
    Linger,
    Left,
}

#[derive(Debug)]
pub(super) struct LeaveState {
    phase: LeavePhase,
    /// The latest time at which the current phase ends.
    deadline: Instant,
}

impl Serf {
    /// Starts leaving the cluster gracefully. Keep driving the state machine until it returns
    /// [`Event::Left`], which takes a few seconds.
    pub fn leave(&mut self, now: Instant) {
        if self.leave.is_some() {
            return;
        }
        let deadline = now.saturating_add(BROADCAST_TIMEOUT);
        self.leave = Some(LeaveState { phase: LeavePhase::Intent, deadline });
        for name in self.local_member_names() {
            self.broadcast_intent(&name, true);
        }
    }

    pub(super) fn advance_leave_phase(&mut self, now: Instant) {
        let is_alone = self.members.live_remote_members().next().is_none();
        let Some(leave) = &mut self.leave else { return };
        // A member with a join in progress does not count as alone, because the cluster may already
        // list it.
        let is_alone =
            is_alone && !(leave.phase == LeavePhase::Intent && self.streams.is_joining());
        let name = Arc::clone(&self.name);
        let (subject, next, time) = match leave.phase {
            LeavePhase::Intent => {
                (Some(BroadcastSubject::Intent(name)), LeavePhase::Dead, BROADCAST_TIMEOUT)
            }
            LeavePhase::Dead => {
                (Some(BroadcastSubject::Member(name)), LeavePhase::Linger, LEAVE_PROPAGATE_DELAY)
            }
            LeavePhase::Linger | LeavePhase::Left => (None, LeavePhase::Left, Duration::MAX),
        };
        let is_sent = subject.is_some_and(|subject| !self.broadcasts.contains(&subject));
        if !is_sent && !is_alone && now < leave.deadline {
            return;
        }
        let has_left = leave.phase == LeavePhase::Linger;
        *leave = LeaveState { phase: next, deadline: now.saturating_add(time) };
        if next == LeavePhase::Dead {
            self.local_member_names().iter().for_each(|name| self.broadcast_dead(name, name));
        }
        self.events.extend(has_left.then_some(Event::Left));
    }

    fn local_member_names(&self) -> Vec<Arc<str>> {
        let local = self.members.0.values().filter(|row| row.is_local);
        local.map(|row| Arc::clone(&row.name)).collect()
    }

    pub(super) fn is_local_member(&self, name: &str) -> bool {
        self.members.get(name).is_some_and(|row| row.is_local)
    }
}
