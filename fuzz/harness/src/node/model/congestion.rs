//! The section "Congestion".

use swim_protocol::{Event, NodeId, Status, Warning};

use super::members::{Member, Record};
use super::{Micros, Model, rank};

#[derive(Default)]
pub struct Congestion {
    /// When the last step is undone.
    ends_at: Micros,
    doublings: usize,
    on_time_acks_needed: u8,
    late_response_at: Micros,
    /// When a member with the least tolerance was last late.
    least_late_at: Option<Micros>,
    /// The member that has responded late, until that has been part of a signal.
    late_member: Option<NodeId>,
}

impl Model {
    /// Call this before merging `record`, which has arrived in a packet of the given period.
    pub(super) fn is_late_refutation(&self, id: NodeId, record: &Record, period: u16) -> bool {
        let Some(member) = self.members.get(&id) else { return false };
        let refutes = record.status == Status::Alive
            && rank(record.incarnation) > rank(member.incarnation)
            && record.incarnation.generation() == member.incarnation.generation();
        let intervals = (self.now - member.since) / self.timers.probe_interval;
        let status = member.state.status();
        let is_late = status == Status::Dead || (status == Status::Suspect && intervals > 0);
        let is_old_packet = Micros::from(self.latest_period.wrapping_sub(period)) > intervals;
        refutes && is_late && member.info.is_some() && !is_old_packet
    }

    pub(super) fn detect_late_ack(&mut self, id: NodeId, rtt: Micros) {
        let backoff = self.timers.backoff_for(self.members[&id].tolerance());
        if rtt > self.timers.longest_ack_timeout() + backoff {
            self.detect_congestion(id);
            self.record_late_response(id);
        }
    }

    /// **Suspension**, after an ack in a probe of `target`.
    pub(super) fn detect_on_time_ack(
        &mut self,
        target: NodeId,
        is_first: bool,
        rtt: Option<Micros>,
    ) {
        let usual = self.members.get(&target).map(|it| self.timers.best_ack_timeout(it));
        if !is_first || rtt.zip(usual).is_some_and(|(rtt, usual)| rtt > usual) {
            return self.resume_backoff();
        }
        if self.congestion.on_time_acks_needed == 1 && self.timers.backoff > 0 {
            self.note("Suspension");
        }
        self.congestion.on_time_acks_needed = self.congestion.on_time_acks_needed.saturating_sub(1);
        self.apply_backoff();
    }

    pub(super) fn resume_backoff(&mut self) {
        self.congestion.on_time_acks_needed = 16;
        self.apply_backoff();
    }

    /// **Congestion signal**, after a timeout in a probe of `target`.
    pub(super) fn detect_congestion(&mut self, target: NodeId) {
        let Congestion { ends_at, late_response_at, late_member, .. } = self.congestion;
        let interval = self.timers.probe_interval;
        if late_member.is_none_or(|id| id == target) || self.now - late_response_at > 16 * interval
        {
            return;
        }
        self.note("Congestion signal");
        self.congestion.late_member = None;
        let had_backed_off = self.congestion.doublings > 0;
        let added = interval * if had_backed_off { 128 } else { 64 };
        self.congestion.ends_at = (ends_at.max(self.now) + added).min(self.now + 384 * interval);
        self.update_backoff();
        self.resume_backoff();
        if !had_backed_off && self.timers.backoff > 0 {
            self.expect_event("Congestion backoff", Event::Warning(Warning::Congestion));
        }
    }

    /// **Congestion backoff**
    pub(super) fn update_backoff(&mut self) {
        let remaining = self.congestion.ends_at - self.now;
        let step = 64 * self.timers.probe_interval;
        self.congestion.doublings = (1..=5).filter(|steps| remaining > steps * step).count();
        self.apply_backoff();
    }

    /// **Hold-down**
    pub(super) fn is_holding_down(&self, target: &Member) -> bool {
        let backoff = self.timers.backoff_for(target.tolerance());
        let length = 4 * (self.timers.least_ack_timeout + backoff);
        backoff > 0
            && self.period % 128 < 48
            && self.now - self.congestion.late_response_at < length
    }

    fn apply_backoff(&mut self) {
        let Congestion { doublings, on_time_acks_needed, .. } = self.congestion;
        let factor = if on_time_acks_needed > 0 { (1 << doublings) - 1 } else { 0 };
        self.timers.backoff = self.timers.least_ack_timeout * factor;
    }

    pub(super) fn record_late_response(&mut self, id: NodeId) {
        self.congestion.late_member = Some(id);
        self.congestion.late_response_at = self.now;
        let tolerance = self.members[&id].tolerance();
        let lifetime = 64 * self.timers.probe_interval;
        let is_current = self.congestion.least_late_at.is_some_and(|at| self.now - at < lifetime);
        if !is_current || tolerance <= self.timers.least_late_tolerance {
            self.timers.least_late_tolerance = tolerance;
            self.congestion.least_late_at = Some(self.now);
        }
    }
}
