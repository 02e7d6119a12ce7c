//! Checks that a node keeps doing what a rule asks of it. Seeds, reconnect pings and exchanges
//! cover for each other, so converged tables do not show that each of them works.

use core::time::Duration;

use swim_protocol::unstable::NodeExt;
use swim_protocol::wire::{Message, Packet};
use swim_protocol::{Instant, Lifecycle, Status};

use super::view::ClusterView;
use crate::process::Process;
use crate::rule;
use crate::scenario::{SimAddress, SimNode};
use crate::violation::{Violation, require};

const RECONNECT_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(50);
const MAX_PROBES_PER_EXCHANGE: u64 = 16;
/// How many probe intervals with a free row end a partial view.
const PARTIAL_VIEW_INTERVALS: u32 = 100;

const DUTIES: [Duty; 5] = [
    Duty {
        rule: rule::RECONNECT_PINGS,
        expected: "a node keeps pinging dead members",
        is_owed: |node, _| has_lost_peer(node),
        progress: |node| node.stats().reconnects,
        limit: |node| {
            let shared = RECONNECT_INTERVAL_PER_MEMBER * node.members().count() as u32;
            with_jitter(node.config().reconnect_interval.max(shared))
        },
    },
    Duty {
        rule: rule::RECONNECT_PINGS,
        expected: "a node without peers pings dead members more often",
        is_owed: |node, _| node.is_alone() && has_lost_peer(node),
        progress: |node| node.stats().reconnects,
        limit: |node| with_jitter(node.config().tuning_values().max_join_retry / 4),
    },
    Duty {
        rule: rule::SEED_POLICY,
        expected: "a node without peers keeps trying its seeds",
        is_owed: |node, process| {
            process.is_running_member() && node.is_alone() && !process.seeds.is_empty()
        },
        progress: |node| node.stats().joins_sent,
        limit: |node| with_jitter(node.config().reconnect_interval),
    },
    Duty {
        rule: rule::LEAVE,
        expected: "a leave ends within its timeout",
        is_owed: |node, _| node.lifecycle() == Lifecycle::Leaving,
        progress: |node| node.incarnation().to_bits(),
        limit: |node| node.config().leave_timeout,
    },
    Duty {
        rule: rule::PARTIAL_VIEWS,
        expected: "a view with a free row stops being partial",
        is_owed: is_partial_with_free_row,
        // A member that has departed may have filled the table between two checks.
        progress: |node| node.stats().table_full + node.stats().died + node.stats().left,
        limit: |node| with_jitter(node.config().probe_interval * PARTIAL_VIEW_INTERVALS),
    },
];

/// While `is_owed` holds for a node whose timers run, `progress` must change within each `limit`.
struct Duty {
    rule: &'static str,
    expected: &'static str,
    is_owed: fn(&SimNode, &Process) -> bool,
    progress: fn(&SimNode) -> u64,
    limit: fn(&SimNode) -> Duration,
}

/// When one process last did each of its duties.
#[derive(Clone, Debug, Default)]
pub(super) struct Duties {
    /// The progress of each duty, and for how long it has not changed.
    timed: [(u64, Duration); DUTIES.len()],
    direct_acks_at_last_join: u64,
    /// When the node last sent a ping, or dropped a packet whose sender must be admitted first.
    reacted_at: Option<Instant>,
    /// Whether the view was partial at the last check. A complete one takes members unasked.
    was_partial: bool,
}

impl Duties {
    /// Checks a node, `elapsed` after its last check.
    pub fn check(
        &mut self,
        cluster: &ClusterView<'_>,
        index: usize,
        elapsed: Duration,
    ) -> Result<(), Violation> {
        let Some(node) = cluster.node(index) else { return Ok(()) };
        let process = &cluster.processes[index];
        self.was_partial = node.has_partial_view();
        let is_excused = !cluster.are_timers_running(index);
        let mut margin = cluster.limits.interval;
        if process.has_stopped_polling {
            margin += node.config().pause_tolerance.max(node.config().probe_interval);
        }
        for (duty, (last_progress, waited)) in DUTIES.iter().zip(&mut self.timed) {
            let progress = (duty.progress)(node);
            if is_excused || progress != *last_progress || !(duty.is_owed)(node, process) {
                *last_progress = progress;
                *waited = Duration::ZERO;
                continue;
            }
            // The duty may have arisen just before its first check, so one interval does not count.
            require(duty.rule, duty.expected, *waited <= (duty.limit)(node) + margin)?;
            *waited += process.timer_progress(elapsed);
        }
        // Light checks see only some of the Joins.
        if !node.has_partial_view() || cluster.uses_light_checks() {
            self.direct_acks_at_last_join = direct_acks(node);
        }
        // Twice the interval, because the counters do not show exactly which acks were direct.
        let is_in_time =
            direct_acks(node) <= self.direct_acks_at_last_join + 2 * MAX_PROBES_PER_EXCHANGE;
        require(rule::EXCHANGES, "a partial view keeps asking for members", is_in_time)
    }

    /// Checks that a partial view with a free row pings the new members in a Welcome that it has
    /// just accepted. It would otherwise find them only after it has stopped being partial.
    pub fn check_welcome(
        &self,
        process: &Process,
        welcome: &Packet<'_, SimAddress>,
        now: Instant,
    ) -> Result<(), Violation> {
        let Some(node) = &process.node else { return Ok(()) };
        let names_new_member = welcome.updates().any(|update| {
            update.state.status == Status::Alive
                && update.asleep.is_zero()
                && node.member(update.id).is_none()
        });
        let must_ping = names_new_member
            && self.was_partial
            && is_partial_with_free_row(node, process)
            && !process.has_stopped_polling;
        let expected = "a partial view pings the members that it is told of";
        require(rule::EXCHANGES, expected, !must_ping || self.reacted_at == Some(now))
    }

    /// Restarts the wait for each duty that does not apply now. A duty can lapse and arise again
    /// between two checks, and its timer may have expired in that gap.
    pub fn reset_lapsed(&mut self, node: &SimNode, process: &Process) {
        for (duty, (_, waited)) in DUTIES.iter().zip(&mut self.timed) {
            if !waited.is_zero() && !(duty.is_owed)(node, process) {
                *waited = Duration::ZERO;
            }
        }
    }

    pub fn record_sent(&mut self, node: &SimNode, message: &Message<SimAddress>, now: Instant) {
        match message {
            Message::Join(_) => self.direct_acks_at_last_join = direct_acks(node),
            Message::Ping(_) | Message::JoinRequired(_) => self.reacted_at = Some(now),
            _ => {}
        }
    }
}

fn is_partial_with_free_row(node: &SimNode, process: &Process) -> bool {
    process.is_running_member() && node.has_partial_view() && node.live_count() < process.max_rows
}

fn direct_acks(node: &SimNode) -> u64 {
    node.stats().probes_acked.saturating_sub(node.stats().probes_indirect)
}

fn has_lost_peer(node: &SimNode) -> bool {
    node.lifecycle() == Lifecycle::Alive
        && node.members().any(|it| it.status == Status::Dead && it.address.is_some())
}

fn with_jitter(interval: Duration) -> Duration {
    interval * 3 / 2
}
