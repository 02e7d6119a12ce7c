//! The rule **Departure**: when a requested leave or sleep begins, and what its result is.

use swim_protocol::driver::DepartureId;
use swim_protocol::error::LeaveError;
use swim_protocol::{AnnouncementOutcome, Event};

use super::timers::{DAY, RECONNECT_TIME};
use super::{Micros, Model, NodeView, Step, micros};
use crate::node::layer::SlowLayer;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Goal {
    #[default]
    Leave,
    SleepFor(Micros),
    SleepUntil(Micros),
}

#[derive(Default)]
pub struct Departure {
    pub layer: Option<SlowLayer>,
    pub metadata_changed_at: Option<Micros>,
    /// The `Asleep` or `LeftCluster` that the current step must emit.
    pub report: Option<AnnouncementOutcome>,
    /// The ID of the latest departure before the current step.
    id: DepartureId,
    /// Whether the current step has requested another one.
    is_new: bool,
    goal: Goal,
    pending: Option<Pending>,
    result: Option<Result<AnnouncementOutcome, LeaveError>>,
    has_unconfirmed_data: bool,
    /// Since when the node has lacked both a peer and its list.
    searching_since: Option<Micros>,
}

#[derive(Clone, Copy)]
struct Pending {
    requested_at: Micros,
    /// When the layer is asked again.
    check_at: Micros,
}

impl Departure {
    pub fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    pub fn is_leave_pending(&self) -> bool {
        self.is_pending() && self.goal == Goal::Leave
    }

    pub fn cancel_leave(&mut self) {
        if self.goal == Goal::Leave {
            self.cancel();
        }
    }

    pub fn cancel_sleep(&mut self) {
        if self.goal != Goal::Leave {
            self.cancel();
        }
    }

    fn cancel(&mut self) {
        self.pending = None;
        self.result = Some(Err(LeaveError::Canceled));
    }

    /// A sleep that ends at a fixed time waits for nothing beyond that time.
    fn latest_start(&self) -> Micros {
        if let Goal::SleepUntil(until) = self.goal { until } else { Micros::MAX }
    }
}

impl Model {
    /// Returns whether the call is valid.
    pub(super) fn request_sleep(&mut self, duration: Micros, has_fixed_end: bool) -> bool {
        if !self.is_active || self.departure.is_leave_pending() || !(1..=DAY).contains(&duration) {
            return false;
        }
        let until = self.now + duration;
        self.request(if has_fixed_end {
            Goal::SleepUntil(until)
        } else {
            Goal::SleepFor(duration)
        });
        true
    }

    pub(super) fn request(&mut self, goal: Goal) {
        let departure = &mut self.departure;
        let repeated = departure.pending.filter(|_| departure.is_leave_pending());
        let requested_at = repeated.map_or(self.now, |pending| pending.requested_at);
        departure.pending = Some(Pending { requested_at, check_at: self.now });
        departure.is_new = repeated.is_none();
        departure.goal = goal;
        departure.result = None;
        departure.has_unconfirmed_data = false;
        self.run_departure_timer();
    }

    /// Runs before all other timers, even while the node is asleep.
    pub(super) fn run_departure_timer(&mut self) {
        let Some(Pending { requested_at, .. }) = self.departure.pending else { return };
        self.stop_if_cluster_is_uncertain();
        if self.departure_deadline() > Some(self.now) {
            if self.expects_cluster() {
                self.note("Departure: the node joins first");
            }
            return;
        }
        if let Some(check_at) = self.flush(requested_at)
            && self.now < self.departure.latest_start()
        {
            self.departure.pending = Some(Pending { requested_at, check_at });
            return;
        }
        self.departure.pending = None;
        match self.departure.goal {
            Goal::Leave => self.leave(),
            Goal::SleepFor(duration) => self.sleep(duration, 0),
            Goal::SleepUntil(until) if until <= self.now => {
                self.note("Departure: a sleep is over before it begins");
                self.wake();
                self.departure.report = Some(AnnouncementOutcome::Unacknowledged);
            }
            Goal::SleepUntil(until) => {
                self.note("Sleep: a device may be late");
                let duration = until - self.now;
                self.sleep(duration, duration / 10 + RECONNECT_TIME);
                self.has_link_off = true;
            }
        }
    }

    /// Returns when to look again, if the layer or new metadata needs more time.
    fn flush(&mut self, requested_at: Micros) -> Option<Micros> {
        let layer = self.departure.layer?;
        let flushed_at = Some(requested_at + micros(layer.flush_time)).filter(|at| self.now < *at);
        self.departure.has_unconfirmed_data = layer.loses_data || flushed_at.is_some();
        let spread_at = (self.departure.metadata_changed_at)
            .map(|at| at.min(requested_at) + self.timers.probe_interval)
            .filter(|at| self.now < *at && self.departure.goal == Goal::Leave && !self.is_alone());
        if flushed_at.is_some() {
            self.note("Departure: a layer flushes first");
        } else if spread_at.is_some() {
            self.note("Departure: new metadata spreads first");
        }
        flushed_at.into_iter().chain(spread_at).min()
    }

    pub(super) fn departure_deadline(&self) -> Option<Micros> {
        let check_at = self.departure.pending?.check_at;
        let since = self.departure.searching_since.filter(|_| self.expects_cluster());
        let joins_until = since.map_or(0, |since| since + micros(self.config.leave_timeout));
        Some(check_at.max(joins_until).min(self.departure.latest_start()))
    }

    pub(super) fn check_departure(&mut self, step: &Step<'_>, node: &NodeView<'_>) {
        if let Some(outcome) = self.departure.report.take() {
            self.report_departure(outcome);
        }
        let previous = core::mem::replace(&mut self.departure.id, node.departure);
        let is_new = core::mem::take(&mut self.departure.is_new);
        assert_eq!(node.departure != previous, is_new, "Departure: is it a new one");
        if is_new {
            let canceled = Some(Err(LeaveError::Canceled));
            assert_eq!((step.departure_result)(previous), canceled, "Departure: the replaced one");
        }
        let result = (step.departure_result)(node.departure);
        assert_eq!(result, self.departure.result, "Departure: the result");

        let lacks_list = self.is_active && (node.is_syncing || !node.is_synchronized);
        let since = self.departure.searching_since.unwrap_or(self.now);
        self.departure.searching_since = (lacks_list && self.lacks_peer()).then_some(since);
        if self.departure.is_pending() {
            self.stop_if_cluster_is_uncertain();
        }
    }

    fn report_departure(&mut self, outcome: AnnouncementOutcome) {
        if self.is_active {
            self.expect_event("Sleep", Event::Asleep(outcome));
        } else {
            self.expect_event("Leave", Event::LeftCluster(outcome));
        }
        let is_acknowledged = outcome != AnnouncementOutcome::Unacknowledged;
        let result = if self.departure.has_unconfirmed_data {
            self.note("Departure: data is unconfirmed");
            Err(LeaveError::Unconfirmed { is_acknowledged })
        } else if is_acknowledged {
            Ok(outcome)
        } else {
            Err(LeaveError::Unacknowledged)
        };
        self.departure.result.get_or_insert(result);
    }
}
