//! Decides when the longer time limits of a congestion backoff apply.
//!
//! The decision rests on the faults alone. If it asked the nodes, a core that backs off without a
//! reason would excuse itself. It knows only the faults of a schedule, which has no bottlenecks.

use std::collections::BTreeMap;

use swim_protocol::{Config, Instant};

use crate::checks::CoveredRules;
use crate::checks::exemption::Exemption;
use crate::checks::time_limits::{MAX_TOLERATED_LOSS_PERMILLE, TimeLimits};
use crate::checks::view::ClusterView;
use crate::rule;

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

impl BackoffOracle {
    /// Records the faults that are in effect now, and may last until `until`.
    pub fn record_faults_until(
        &mut self,
        cluster: &ClusterView<'_>,
        until: Instant,
        covered_rules: &mut CoveredRules,
    ) {
        let before = core::mem::take(&mut self.outages);
        let mut outages = BTreeMap::new();
        for node in cluster.live_nodes() {
            for peer in cluster.live_nodes().filter(|&peer| !cluster.can_respond(peer, node)) {
                let since = before.get(&(node, peer)).copied().unwrap_or(cluster.now);
                outages.insert((node, peer), since);
            }
        }
        self.outages = outages;
        let interval = cluster.scenario.config.probe_interval;
        let has_outage_ended = before.iter().any(|(&(node, peer), &since)| {
            cluster.can_respond(peer, node)
                && cluster.time_since(since) >= MIN_OUTAGE_INTERVALS * interval
        });

        let mut is_outage_repeated = false;
        if has_outage_ended {
            let previous = self.outage_ended_at.replace(cluster.now);
            is_outage_repeated = previous.is_some_and(|at| {
                cluster.time_since(at) < REPEAT_INTERVALS * cluster.limits.interval
            });
        }
        let is_return_slow = has_outage_ended
            && cluster.len() > MAX_MEMBERS_FOR_PROMPT_RETURN
            && cluster.scenario.config.max_datagram_len <= Config::radio().max_datagram_len;
        let is_loss_heavy = cluster.network.link.loss_permille > MAX_TOLERATED_LOSS_PERMILLE;
        let reads_late = cluster.processes.iter().any(|process| process.is_late());
        if is_outage_repeated || is_return_slow || is_loss_heavy || reads_late {
            self.applies_until = until.saturating_add(cluster.limits.backoff_decay);
            covered_rules.insert(rule::CONGESTION_BACKOFF);
        }
    }

    /// Returns the time limits that apply after the recent faults.
    pub fn current_limits(&self, cluster: &ClusterView<'_>) -> TimeLimits {
        if cluster.now < self.applies_until && cluster.grants(Exemption::Backoff) {
            cluster.limits.during_backoff()
        } else {
            *cluster.limits
        }
    }
}
