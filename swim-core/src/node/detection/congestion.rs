//! **Congestion backoff** (after RFC 8085 section 3.1 and RFC 6298 section 5.5).
//!
//! On a full link, timeouts cause ping-reqs and false suspicions, whose traffic keeps the link
//! full. Timeouts alone may be crashes, and late refutations alone a healed partition. A node that
//! keeps seeing both waits exponentially longer for acks.
//!
//! That does not suffice in a large cluster, where a few failed probes cause enough gossip to fill
//! the link. So during a **hold-down**, the node accuses no member, and the gossip drains.

use core::time::Duration;

use crate::address::Address;
use crate::config::ValidatedConfig;
use crate::event::{Event, Warning};
use crate::member::{NodeId, Status};
use crate::merge::MemberState;
use crate::node::Node;
use crate::storage::{Counter, Storage};
use crate::table::Row;
use crate::time::{CompactDuration, Instant};

/// The number of probe intervals that undo one step. With half as many, congestion often returns.
const INTERVALS_PER_STEP: u32 = 64;

/// The first step has no effect, because one signal can be a coincidence. Each other step doubles
/// the ack timeout of a nearby member, to 6.4 s on a LAN, which covers a queue of 3 s each way.
const MAX_STEPS: u32 = 6;

/// For how many probe intervals a late response can become part of a signal.
const SIGNAL_INTERVALS: u32 = 16;

/// The hold-down after a late response, in ack timeouts. A probe takes as long to fail.
const HOLD_DOWN_TIMEOUTS: u32 = 4;

/// Hold-downs are allowed in this many protocol periods at the start of each cycle.
const HOLD_DOWN_WINDOW: u16 = 48;

/// A power of two, so that no cycle is cut short when the period number wraps.
const HOLD_DOWN_CYCLE: u16 = 128;

/// How far this node has backed off, and the evidence for backing off further.
#[derive(Debug, Default)]
pub(crate) struct CongestionBackoff {
    /// When the last step is undone.
    ends_at: Instant,
    /// The steps after the first. Follows `ends_at` with each period and each signal.
    doublings: u8,
    /// The member of the last late refutation or ack, unless a signal has used it.
    late_member: Option<NodeId>,
    late_response_at: Instant,
    has_pending_warning: bool,
}

/// # Congestion
impl<A: Address, S: Storage> Node<A, S> {
    /// Returns how much longer this node waits for each ack because the network seems congested.
    ///
    /// This is normally zero, and at most 6.2 s with [`Config::lan`](crate::Config::lan). A host
    /// crash is detected later by about seven times this value. [`Warning::Congestion`] reports the
    /// start of a backoff, which ends by itself within 384 probe intervals after the congestion.
    pub fn congestion_backoff(&self) -> Duration {
        self.detector.congestion.delay(&self.config).into()
    }

    /// Returns whether `state` refutes a death or an old suspicion. Suspicions that come from
    /// random loss are refuted sooner. `period` is from the header of the packet.
    pub(in crate::node) fn is_late_refutation(
        &self,
        known: Row<'_, A>,
        state: &MemberState,
        period: u16,
    ) -> bool {
        let is_refutation = state.status == Status::Alive
            && state.incarnation > known.incarnation
            && state.incarnation.generation() == known.incarnation.generation();
        let age = self.now.compact_since(known.since);
        let is_late = match known.status() {
            // The death of a member that this node has never listed may be a replay.
            Status::Dead => known.has_node_info(),
            Status::Suspect => age >= self.config.probe_interval,
            Status::Alive | Status::Left => false,
        };
        // A packet from before the accusation may be a replay, with which an outsider could take a
        // newcomer through old suspicions and refutations.
        let periods_ago = self.detector.period_sync.periods_since(period);
        let is_fresh = self.config.probe_interval.saturating_mul(periods_ago.into()) <= age;
        is_refutation && is_late && is_fresh
    }

    /// Checks the RTT of a running probe. A queue that exceeds the longest ack timeout makes every
    /// probe ask relays, which keeps the link full without a single suspicion.
    pub(super) fn check_rtt_for_congestion(&mut self, target: NodeId, rtt: CompactDuration) {
        let backoff = self.detector.congestion.delay(&self.config);
        if rtt > self.config.ack_timeout_bounds().max.saturating_add(backoff) {
            self.record_probe_timeout(target);
            self.detector.congestion.record_late_response(target, self.now);
        }
    }

    /// Records a timeout in a probe of `target`, and backs off if that completes a signal.
    pub(super) fn record_probe_timeout(&mut self, target: NodeId) {
        let congestion = &mut self.detector.congestion;
        if congestion.take_signal(target, &self.config, self.now) {
            congestion.increase(&self.config, self.now);
            self.stats.congestion_signals.inc();
        }
    }

    /// Returns whether this node must not accuse a member now.
    pub(super) fn is_holding_down(&self) -> bool {
        let congestion = &self.detector.congestion;
        let timeouts = congestion.multiplier().saturating_mul(HOLD_DOWN_TIMEOUTS);
        let length = self.config.scaled.min_ack_timeout.saturating_mul(timeouts);
        // The windows keep members that refute again and again from hiding a crash. They follow the
        // cluster's period number, because gossip drains only if all nodes hold down together.
        let is_in_window = self.detector.period_sync.current() % HOLD_DOWN_CYCLE < HOLD_DOWN_WINDOW;
        congestion.is_active()
            && is_in_window
            && self.now.compact_since(congestion.late_response_at) < length
    }
}

impl CongestionBackoff {
    pub(super) const fn is_active(&self) -> bool {
        self.doublings > 0
    }

    /// Returns the factor by which retries slow down, which is one without a backoff.
    pub(in crate::node) const fn multiplier(&self) -> u32 {
        1 << self.doublings
    }

    /// Returns the time to add to each ack timeout.
    pub(super) const fn delay(&self, config: &ValidatedConfig) -> CompactDuration {
        config.scaled.min_ack_timeout.saturating_mul(self.multiplier().saturating_sub(1))
    }

    pub(in crate::node) const fn record_late_response(&mut self, member: NodeId, now: Instant) {
        self.late_member = Some(member);
        self.late_response_at = now;
    }

    /// Drops the steps that have expired, which includes the time of a sleep or a stall.
    pub(super) fn update(&mut self, config: &ValidatedConfig, now: Instant) {
        let remaining = self.ends_at.compact_since(now).as_micros();
        let doublings = remaining.saturating_sub(1).checked_div(step_time(1, config).as_micros());
        // Timers can run at an earlier time than the input that has set `ends_at`.
        self.doublings = doublings.unwrap_or(0).min(u64::from(MAX_STEPS - 1)) as u8;
    }

    pub(in crate::node) const fn has_event(&self) -> bool {
        self.has_pending_warning
    }

    pub(in crate::node) fn pop_event<A>(&mut self) -> Option<Event<A>> {
        core::mem::take(&mut self.has_pending_warning)
            .then_some(Event::Warning(Warning::Congestion))
    }

    /// Returns whether the silence of `target` is a signal. Each response counts only once.
    fn take_signal(&mut self, target: NodeId, config: &ValidatedConfig, now: Instant) -> bool {
        let lifetime = config.probe_interval.saturating_mul(SIGNAL_INTERVALS);
        if now.compact_since(self.late_response_at) > lifetime {
            return false;
        }
        // One member that fails and refutes says nothing about the network.
        self.late_member.take_if(|member| *member != target).is_some()
    }

    fn increase(&mut self, config: &ValidatedConfig, now: Instant) {
        let was_active = self.is_active();
        // Longer timeouts make signals rarer, and every node that lags behind keeps accusing.
        let steps = if was_active { 2 } else { 1 };
        let latest = now.saturating_add(step_time(MAX_STEPS, config));
        self.ends_at = self.ends_at.max(now).saturating_add(step_time(steps, config)).min(latest);
        self.update(config, now);
        self.has_pending_warning |= self.is_active() && !was_active;
    }
}

/// Returns the time that undoes `steps` steps.
const fn step_time(steps: u32, config: &ValidatedConfig) -> CompactDuration {
    config.probe_interval.saturating_mul(INTERVALS_PER_STEP.saturating_mul(steps))
}
