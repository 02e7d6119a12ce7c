//! The pings that layers request, and their RTT samples (**Adaptive ack timeout**).

use swim_protocol::NodeId;
use swim_protocol::wire::{Message, MonitorPing};

use super::members::Member;
use super::timers::smooth;
use super::{Micros, Model};

pub struct TimedPing {
    ping: MonitorPing,
    /// The incarnation of the target's node info.
    incarnation: Option<(u32, u16, u16)>,
    sent_at: Micros,
}

impl Model {
    pub(super) fn handle_requested_ping(&mut self, id: NodeId, is_timed: bool, is_accepted: bool) {
        let is_present = |member: &Member| member.is_live() && !member.is_absent;
        let is_possible = self.is_probing() && self.members.get(&id).is_some_and(is_present);
        assert_eq!(is_accepted, is_possible, "Requested pings: is the request accepted");
        if !is_possible {
            return;
        }
        let to = self.members[&id].address();
        let sent = self.expect("Requested pings", &|sent| {
            sent.to == to
                && matches!(sent.message, Some(Message::MonitorPing(it)) if it.target == id)
        });
        let Some(Message::MonitorPing(ping)) = sent.and_then(|sent| sent.message) else { return };
        self.timed_pings.retain(|timed| timed.ping != ping);
        if !is_timed {
            return;
        }
        if self.timed_pings.len() == self.limits.timed_pings {
            self.note("Requested pings: the oldest is no longer timed");
            self.timed_pings.remove(0);
        }
        let incarnation = self.members[&id].info_incarnation();
        self.timed_pings.push(TimedPing { ping, incarnation, sent_at: self.now });
    }

    /// The ack of a repeated ping could belong to either transmission.
    pub(super) fn discard_repeated_pings(&mut self) {
        for sent in &self.sent {
            let Some(Message::MonitorPing(ping)) = sent.message else { continue };
            self.timed_pings.retain(|timed| timed.ping != ping);
        }
    }

    pub(super) fn handle_requested_ack(&mut self, seq: u32, sender: NodeId) {
        let ping = MonitorPing { seq, target: sender };
        let Some(index) = self.timed_pings.iter().position(|it| it.ping == ping) else { return };
        let TimedPing { incarnation, sent_at, .. } = self.timed_pings.remove(index);
        let Some(member) = self.members.get_mut(&sender) else { return };
        let has_kept_running = self.is_active && self.stall_ended_at <= sent_at;
        let is_in_time = self.now - sent_at <= self.timers.longest_ack_timeout();
        if has_kept_running && is_in_time && member.info_incarnation() == incarnation {
            member.rtt = Some(smooth(member.rtt, self.now - sent_at));
            self.note("Requested pings: an RTT sample");
        }
    }
}
