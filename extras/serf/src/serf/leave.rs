//! Leaves in an order that all members understand.

use std::sync::Arc;
use std::time::Duration;

use swim_protocol::Instant;

use super::Serf;
use super::broadcasts::Subject;
use super::event::Event;

/// Maximum time until the others know of a step.
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to answer afterwards, so that no member suspects this one.
const LINGER: Duration = Duration::from_secs(1);

/// The steps of a member that leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// All learn that it will leave. Without this they would report a failure.
    Intent,
    /// All learn that it has left.
    Dead,
    Linger,
    Left,
}

#[derive(Debug)]
pub(super) struct Leave {
    step: Step,
    /// When the step ends at the latest.
    ends_at: Instant,
}

impl Serf {
    /// Leaves the cluster. Go on with the loop until [`Event::Left`], which takes a few seconds.
    pub fn leave(&mut self, now: Instant) {
        if self.leave.is_some() {
            return;
        }
        let ends_at = now.after(BROADCAST_TIMEOUT);
        self.leave = Some(Leave { step: Step::Intent, ends_at });
        for name in self.local_names() {
            self.send_intent(&name, true);
        }
    }

    pub(super) fn run_leave(&mut self, now: Instant) {
        let is_alone = self.members.live_others().next().is_none();
        let Some(leave) = &mut self.leave else { return };
        // The members of the cluster that this agent is about to join see the agent already.
        let is_alone = is_alone && !(leave.step == Step::Intent && self.streams.is_joining());
        let name = Arc::clone(&self.name);
        let (subject, next, time) = match leave.step {
            Step::Intent => (Some(Subject::Intent(name)), Step::Dead, BROADCAST_TIMEOUT),
            Step::Dead => (Some(Subject::Member(name)), Step::Linger, LINGER),
            Step::Linger | Step::Left => (None, Step::Left, Duration::MAX),
        };
        let is_sent = subject.is_some_and(|subject| !self.broadcasts.has(&subject));
        if !is_sent && !is_alone && now < leave.ends_at {
            return;
        }
        let has_left = leave.step == Step::Linger;
        *leave = Leave { step: next, ends_at: now.after(time) };
        if next == Step::Dead {
            self.local_names().iter().for_each(|name| self.tell_death(name, name));
        }
        self.events.extend(has_left.then_some(Event::Left));
    }

    fn local_names(&self) -> Vec<Arc<str>> {
        let local = self.members.0.values().filter(|row| row.is_local);
        local.map(|row| Arc::clone(&row.name)).collect()
    }

    pub(super) fn is_local(&self, name: &str) -> bool {
        self.members.get(name).is_some_and(|row| row.is_local)
    }
}
