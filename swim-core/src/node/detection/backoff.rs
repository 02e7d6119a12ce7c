//! **Congestion backoff** (after RFC 8085 section 3.1 and RFC 6298 section 5.5), as a state
//! machine. [`congestion`](super::congestion) supplies its inputs.
//!
//! On a full link, timeouts cause ping-reqs and false suspicions, whose traffic keeps the link
//! full. Timeouts alone may be crashes, and late responses alone a healed partition, so it takes
//! both to make a **signal**. Signals add steps, each of which doubles the ack timeout.
//!
//! ```text
//!          a second step              16 on-time acks in a row
//!   idle ----------------> active ------------------------------> suspended
//!                                 <------------------------------
//!                                  a signal, or any other ack
//! ```
//!
//! Time undoes the steps in either state. That takes minutes, because congestion would otherwise
//! return, and the suspension keeps those minutes from delaying the detection of a crash.
//!
//! Longer timeouts do not suffice in a large cluster, where a few failed probes cause enough gossip
//! to fill the link. So during a **hold-down**, the node accuses no member, and the gossip drains.

use crate::config::ValidatedConfig;
use crate::event::{Event, Warning};
use crate::member::NodeId;
use crate::pause_tolerance::PauseTolerance;
use crate::time::{CompactDuration, Instant};

/// The number of probe intervals that undo one step. With half as many, congestion often returns.
const INTERVALS_PER_STEP: u32 = 64;

/// The first step has no effect, because one signal can be a coincidence. Each other step doubles
/// the ack timeout of a nearby member, to 6.4 s on a LAN, which covers a queue of 3 s each way.
const MAX_STEPS: u32 = 6;

/// For how many probe intervals a late response can become part of a signal.
const SIGNAL_INTERVALS: u32 = 16;

/// This many on-time acks in a row suspend the backoff.
const ON_TIME_ACKS: u8 = 16;

/// The hold-down after a late response, in ack timeouts. A probe takes as long to fail.
const HOLD_DOWN_TIMEOUTS: u32 = 4;

/// Hold-downs are allowed in this many protocol periods at the start of each cycle.
const HOLD_DOWN_WINDOW: u16 = 48;

/// A power of two, so that no cycle is cut short when the period number wraps.
const HOLD_DOWN_CYCLE: u16 = 128;

/// How far this node has backed off and toward which members, and the evidence for going further.
#[derive(Debug)]
pub(crate) struct CongestionBackoff {
    /// When the last step is undone.
    ends_at: Instant,
    /// The steps after the first. Follows `ends_at` with each period and each signal.
    doublings: u8,
    /// How many more on-time acks suspend the backoff.
    on_time_acks_needed: u8,
    /// The member of the last late response, unless a signal has used it.
    late_member: Option<NodeId>,
    late_response_at: Instant,
    /// The least tolerance of the members that were late recently. The backoff spares members with
    /// a lower one, so that flaky devices do not delay the detection of a server's crash.
    least_late_tolerance: PauseTolerance,
    /// When a member with that tolerance was last late.
    least_late_at: Instant,
    has_pending_warning: bool,
}

impl CongestionBackoff {
    pub(super) const fn new() -> Self {
        Self {
            ends_at: Instant::ZERO,
            doublings: 0,
            on_time_acks_needed: 0,
            late_member: None,
            late_response_at: Instant::ZERO,
            least_late_tolerance: PauseTolerance::MAX,
            least_late_at: Instant::ZERO,
            has_pending_warning: false,
        }
    }

    /// Returns whether the node has backed off, and the backoff is not suspended.
    pub(super) const fn is_active(&self) -> bool {
        self.doublings > 0 && self.on_time_acks_needed > 0
    }

    /// Returns the factor by which retries slow down, which is one unless the backoff is active.
    pub(crate) const fn multiplier(&self) -> u32 {
        if self.is_active() { 1 << self.doublings } else { 1 }
    }

    /// Returns the time to add to the ack timeout of a member with the given tolerance.
    pub(super) fn delay(
        &self,
        target: PauseTolerance,
        config: &ValidatedConfig,
    ) -> CompactDuration {
        if !self.applies_to(target) {
            return CompactDuration::ZERO;
        }
        config.scaled.min_ack_timeout.saturating_mul(self.multiplier().saturating_sub(1))
    }

    /// Returns whether a member with the given tolerance must not be accused now.
    pub(super) fn is_holding_down(
        &self,
        target: PauseTolerance,
        period: u16,
        config: &ValidatedConfig,
        now: Instant,
    ) -> bool {
        let timeouts = self.multiplier().saturating_mul(HOLD_DOWN_TIMEOUTS);
        let length = config.scaled.min_ack_timeout.saturating_mul(timeouts);
        // The windows keep members that refute again and again from hiding a crash. They follow the
        // cluster's period number, because gossip drains only if all nodes hold down together.
        let is_in_window = period % HOLD_DOWN_CYCLE < HOLD_DOWN_WINDOW;
        self.applies_to(target) && is_in_window && now.compact_since(self.late_response_at) < length
    }

    pub(super) fn record_late_response(
        &mut self,
        member: NodeId,
        tolerance: PauseTolerance,
        config: &ValidatedConfig,
        now: Instant,
    ) {
        self.late_member = Some(member);
        self.late_response_at = now;
        let is_least_outdated = now.compact_since(self.least_late_at) >= step_time(1, config);
        if tolerance <= self.least_late_tolerance || is_least_outdated {
            self.least_late_tolerance = tolerance;
            self.least_late_at = now;
        }
    }

    /// Records a timeout in a probe of `target`. Returns whether it completes a signal.
    pub(super) fn record_timeout(
        &mut self,
        target: NodeId,
        config: &ValidatedConfig,
        now: Instant,
    ) -> bool {
        let lifetime = config.probe_interval.saturating_mul(SIGNAL_INTERVALS);
        if now.compact_since(self.late_response_at) > lifetime {
            return false;
        }
        // One member that fails and refutes says nothing about the network.
        let is_signal = self.late_member.take_if(|it| *it != target).is_some();
        if is_signal {
            self.add_steps(config, now);
        }
        is_signal
    }

    /// Records an ack that would have been in time without a backoff.
    pub(super) const fn record_on_time_ack(&mut self) {
        self.on_time_acks_needed = self.on_time_acks_needed.saturating_sub(1);
    }

    /// Applies the remaining steps again, if any, and starts counting on-time acks anew.
    pub(crate) const fn resume(&mut self) {
        self.on_time_acks_needed = ON_TIME_ACKS;
    }

    /// Drops the steps that have expired, which includes the time of a sleep or a stall.
    pub(crate) fn update(&mut self, config: &ValidatedConfig, now: Instant) {
        let remaining = self.ends_at.compact_since(now).as_micros();
        let doublings = remaining.saturating_sub(1).checked_div(step_time(1, config).as_micros());
        // Timers can run at an earlier time than the input that has set `ends_at`.
        self.doublings = doublings.unwrap_or(0).min(u64::from(MAX_STEPS - 1)) as u8;
    }

    pub(crate) const fn has_event(&self) -> bool {
        self.has_pending_warning
    }

    pub(crate) fn pop_event<A>(&mut self) -> Option<Event<A>> {
        core::mem::take(&mut self.has_pending_warning)
            .then_some(Event::Warning(Warning::Congestion))
    }

    fn applies_to(&self, target: PauseTolerance) -> bool {
        self.is_active() && target >= self.least_late_tolerance
    }

    fn add_steps(&mut self, config: &ValidatedConfig, now: Instant) {
        let had_backed_off = self.doublings > 0;
        // Longer timeouts make signals rarer, and every node that lags behind keeps accusing.
        let steps = if had_backed_off { 2 } else { 1 };
        let latest = now.saturating_add(step_time(MAX_STEPS, config));
        self.ends_at = self.ends_at.max(now).saturating_add(step_time(steps, config)).min(latest);
        self.update(config, now);
        // In the storm of a large cluster, almost only nearby members ack, and they are on time.
        self.resume();
        self.has_pending_warning |= self.doublings > 0 && !had_backed_off;
    }
}

/// Returns the time that undoes `steps` steps.
const fn step_time(steps: u32, config: &ValidatedConfig) -> CompactDuration {
    config.probe_interval.saturating_mul(INTERVALS_PER_STEP.saturating_mul(steps))
}
