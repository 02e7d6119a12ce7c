//! **Acknowledged announcement**, for a leave. The model stops when the node sleeps.

use swim_protocol::wire::{Ack, Introduction, KnownTargetState, Message};
use swim_protocol::{AnnouncementOutcome, Event, NodeId, Status};

use super::members::Member;
use super::{Input, Micros, Model, Step, micros};
use crate::node::setup::LOCAL;

const RULE: &str = "Acknowledged announcement";

#[derive(Default)]
pub struct Leave {
    is_running: bool,
    seq: Option<u32>,
    last_key: u64,
    is_acked: bool,
    retry_at: Micros,
    linger_until: Micros,
    timeout_at: Micros,
}

impl Leave {
    pub fn cancel(&mut self) {
        self.is_running = false;
    }

    pub fn deadline(&self) -> Option<Micros> {
        self.is_running.then_some(self.retry_at.min(self.timeout_at))
    }
}

impl Model {
    pub(super) fn start_leave(&mut self) {
        self.leave = Leave {
            is_running: true,
            last_key: LOCAL.id().sort_key(),
            retry_at: self.now + micros(self.config.probe_timeout) / 2,
            timeout_at: self.now + micros(self.config.leave_timeout),
            linger_until: self.leave.linger_until,
            ..Leave::default()
        };
        self.expect_leave_pings(1);
    }

    /// Runs before the timers of members, so a sleep that ends in this step does not count.
    pub(super) fn run_leave_timer(&mut self) {
        if self.leave.retry_at <= self.now && self.now < self.leave.timeout_at {
            self.leave.retry_at = self.now + micros(self.config.probe_timeout) / 2;
            self.expect_leave_pings(3);
        }
    }

    fn expect_leave_pings(&mut self, count: usize) {
        if !self.leave.is_running || self.leave.is_acked {
            return;
        }
        let mut targets = self.ids(Member::is_awake);
        targets.sort_by_key(|id| (id.sort_key() <= self.leave.last_key, id.sort_key()));
        for target in targets.into_iter().take(count) {
            let member = &self.members[&target];
            let to = member.info.as_ref().expect("a live member has an address").address;
            let known =
                KnownTargetState { incarnation: member.incarnation, status: member.state.status() };
            let sent = self.expect(RULE, |sent| {
                sent.first_update == Some(LOCAL.id())
                    && matches!(sent.message, Some(Message::Ping(ping))
                        if (sent.to, ping.target, ping.known_state) == (to, target, Some(known)))
            });
            self.leave.seq = sent.message.and_then(|it| it.as_ping()).map(|ping| ping.seq);
            self.leave.last_key = target.sort_key();
        }
    }

    pub(super) fn handle_leave_ack(&mut self, ack: Ack, sender: NodeId) -> bool {
        if self.leave.seq != Some(ack.seq) {
            return false;
        }
        if self.members.get(&sender).is_some_and(Member::is_awake) {
            self.leave.is_acked |= ack.introduction == Introduction::NotNeeded;
        } else {
            self.expect_leave_pings(1);
        }
        true
    }

    /// **Lingering**, for members that have left.
    pub(super) fn linger_for(&mut self, sender: NodeId) {
        let Some(member) = self.members.get(&sender) else { return };
        if member.state.status() == Status::Left {
            self.leave.linger_until = self.now + micros(self.config.probe_timeout);
        }
    }

    /// Checks when the leave ends, and its outcome. `had_peer` is from before the step.
    pub(super) fn check_leave(&mut self, step: &Step<'_>, had_peer: bool) {
        let Leave { is_running, is_acked, linger_until, timeout_at, .. } = self.leave;
        let outcome = step.events.iter().find_map(|event| match event {
            Event::LeftCluster(outcome) => Some(*outcome),
            _ => None,
        });
        let is_timed_out = self.now >= timeout_at;
        let Some(outcome) = outcome else {
            return assert!(!is_running || !is_timed_out, "{RULE}: the leave outlasts its timeout");
        };
        let has_peer = match step.input {
            Input::Timeout => had_peer,
            _ => self.members.values().any(Member::is_awake),
        };
        let is_done = self.now >= linger_until && (is_acked || !has_peer);
        assert!(is_running && (is_done || is_timed_out), "{RULE}: the leave ends too early");
        let expected = if is_acked {
            AnnouncementOutcome::Acknowledged
        } else if has_peer || self.isolation.is_isolated {
            AnnouncementOutcome::Unacknowledged
        } else {
            AnnouncementOutcome::NoPeers
        };
        assert_eq!(outcome, expected, "{RULE}: the outcome");
        self.leave.is_running = false;
    }
}
