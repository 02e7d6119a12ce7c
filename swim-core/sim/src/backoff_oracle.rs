//! Decides when the longer time limits of a congestion backoff apply.
//!
//! The decision rests on the faults alone. If it asked the nodes, a core that backs off without a
//! reason would excuse itself. It knows only the faults of a schedule, which has no bottlenecks.

use std::collections::BTreeMap;

use swim_protocol::{Config, Instant};

use super::cluster::Cluster;
use super::exemption::Exemption;
use super::rule;
use super::time_limits::{MAX_TOLERATED_LOSS_PERMILLE, TimeLimits};

/// A shorter outage causes no late refutation, because a probe must fail first.
const MIN_OUTAGE_INTERVALS: u32 = 2;
/// A backoff takes two signals. The first expires after 64 intervals, and can be 16 late.
const REPEAT_INTERVALS: u32 = 80;
/// Among more members, short datagrams spread the refutations after one outage so slowly that they
/// keep completing signals with the timeouts of the next fault.
const MAX_MEMBERS_FOR_PROMPT_RETURN: usize = 8;

/// The recent faults that look like congestion.
#[derive(Debug, Default)]
pub(super) struct BackoffOracle {
    /// The pairs of running members of which the first gets no response from the second, and
    /// since when.
    outages: BTreeMap<(usize, usize), Instant>,
    outage_ended_at: Option<Instant>,
    applies_until: Instant,
}

impl Cluster {
    /// Records the faults that are in effect now, and may last until `until`.
    pub(super) fn record_causes_of_backoff(&mut self, until: Instant) {
        let before = core::mem::take(&mut self.backoff_oracle.outages);
        let mut outages = BTreeMap::new();
        for node in self.live_nodes() {
            for peer in self.live_nodes().filter(|&peer| !self.can_respond(peer, node)) {
                let since = before.get(&(node, peer)).copied().unwrap_or(self.now);
                outages.insert((node, peer), since);
            }
        }
        self.backoff_oracle.outages = outages;
        let interval = self.scenario.config.probe_interval;
        let has_outage_ended = before.iter().any(|(&(node, peer), &since)| {
            self.can_respond(peer, node)
                && self.time_since(since) >= MIN_OUTAGE_INTERVALS * interval
        });

        let mut is_outage_repeated = false;
        if has_outage_ended {
            let previous = self.backoff_oracle.outage_ended_at.replace(self.now);
            is_outage_repeated = previous
                .is_some_and(|at| self.time_since(at) < REPEAT_INTERVALS * self.limits.interval);
        }
        let is_return_slow = has_outage_ended
            && self.len() > MAX_MEMBERS_FOR_PROMPT_RETURN
            && self.scenario.config.max_datagram_len <= Config::radio().max_datagram_len;
        let is_loss_heavy = self.network.link.loss_permille > MAX_TOLERATED_LOSS_PERMILLE;
        let reads_late = self.processes.iter().any(|process| process.is_late());
        if is_outage_repeated || is_return_slow || is_loss_heavy || reads_late {
            self.backoff_oracle.applies_until = until.saturating_add(self.limits.backoff_decay);
            self.covered_rules.insert(rule::CONGESTION_BACKOFF);
        }
    }

    /// Returns the time limits that apply after the recent faults.
    pub(super) fn current_limits(&self) -> TimeLimits {
        if self.now < self.backoff_oracle.applies_until && self.grants(Exemption::Backoff) {
            self.limits.during_backoff()
        } else {
            self.limits
        }
    }
}
