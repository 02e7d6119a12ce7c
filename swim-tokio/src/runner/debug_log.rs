//! The debug log, which explains deaths and failed joins.
//!
//! It has the node's decisions, rejected packets, and a regular summary of the traffic, because a
//! firewall or a full link shows only in what is missing. It sets no timer, so enabling it does not
//! change what the member does.

use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use swim_protocol::unstable::{Decision, NodeExt};
use swim_protocol::{DisplayName, Instant, NodeId, RejectReason, Stats, Status};
use tracing::{Level, debug, enabled};

use crate::table::Node;

/// The minimum time between two summaries, each of which resets the rate limits.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(10);
/// The most deaths between two summaries, and the most other decisions.
const MAX_DECISIONS: usize = 100;
/// The most rejections between two summaries. Any host can cause them.
const MAX_REJECTIONS: usize = 20;
/// The share of one host, so that its flood does not hide the others.
const MAX_REJECTIONS_PER_HOST: usize = 2;

/// What has been logged since the last summary.
#[derive(Debug, Default)]
pub(super) struct DebugLog {
    /// The time of that summary and the counters then, or `None` while the log is disabled.
    baseline: Option<(Instant, Box<Stats>)>,
    deaths: usize,
    other_decisions: usize,
    /// The source of each rejection that was logged.
    rejected_sources: Vec<IpAddr>,
    rejections: u64,
    suppressed: u64,
}

impl DebugLog {
    /// Follows the log filter, which can change at runtime, and logs the summary if it is due.
    pub(super) fn update(&mut self, node: &mut Node, now: Instant) {
        if !enabled!(Level::DEBUG) {
            self.baseline = None;
            return;
        }
        node.record_decisions();
        if let Some((since, before)) = &self.baseline {
            let elapsed = now.saturating_duration_since(*since);
            if elapsed < SUMMARY_INTERVAL {
                return;
            }
            log_summary(node, before, self.rejections, elapsed);
            if self.suppressed > 0 {
                debug!("the rate limit has suppressed {} lines", self.suppressed);
            }
        }
        let baseline = Some((now, Box::new(node.stats().widened())));
        *self = Self { baseline, ..Self::default() };
    }

    pub(super) fn log_decision(&mut self, node: &Node, decision: &Decision<SocketAddr>) {
        if self.baseline.is_none() {
            return;
        }
        let count = match *decision {
            // That packet has already been logged, because the node returned an error for it.
            Decision::JoinRejected { reason: RejectReason::OtherCluster, .. } => return,
            Decision::JoinRejected { from, reason, .. } => return self.log_rejection(from, reason),
            // A storm of suspicions must not hide the deaths that follow from it.
            Decision::SuspicionExpired { .. }
            | Decision::StatusChanged { after: Status::Dead, .. } => &mut self.deaths,
            _ => &mut self.other_decisions,
        };
        if *count >= MAX_DECISIONS {
            self.suppressed += 1;
            return;
        }
        *count += 1;
        let text = decision.describe(|id| name(node, id));
        match decision.member() {
            Some(id) => debug!("{}: {text}", name(node, id)),
            None => debug!("{text}"),
        }
    }

    pub(super) fn log_rejection(&mut self, from: SocketAddr, reason: impl Display) {
        if self.baseline.is_none() {
            return;
        }
        self.rejections += 1;
        let from_host = self.rejected_sources.iter().filter(|&&ip| ip == from.ip()).count();
        if self.rejected_sources.len() >= MAX_REJECTIONS || from_host >= MAX_REJECTIONS_PER_HOST {
            self.suppressed += 1;
            return;
        }
        self.rejected_sources.push(from.ip());
        debug!("rejected a packet from {from}: {reason}");
    }
}

fn log_summary(node: &Node, before: &Stats, rejections: u64, elapsed: Duration) {
    let stats = node.stats();
    let increase = |name| Some(stats.get(name)? - before.get(name)?);
    debug!(
        packets_sent = stats.packets_sent - before.packets_sent,
        packets_received = stats.packets_received - before.packets_received,
        rejections,
        joins_sent = increase("joins_sent"),
        joins_accepted = increase("welcomes_sent"),
        probes = stats.probes - before.probes,
        probes_indirect = stats.probes_indirect - before.probes_indirect,
        probes_failed = stats.probes_failed - before.probes_failed,
        acks_late = increase("acks_late"),
        max_rtt = node.members().filter_map(|member| member.rtt).max().map(tracing::field::debug),
        "traffic in the last {} s:",
        elapsed.as_secs(),
    );
    let backoff = node.congestion_backoff();
    if !backoff.is_zero() {
        debug!("responses arrive late, so a link may be congested; probes wait {backoff:?} longer");
    }
}

fn name(node: &Node, id: NodeId) -> String {
    DisplayName::new(id, node.member(id).map_or(&[], |member| member.metadata)).to_string()
}
