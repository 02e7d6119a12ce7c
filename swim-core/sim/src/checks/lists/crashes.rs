//! Checks the guarantee "Every crash is reported", and decides which time limit applies.

use core::time::Duration;

use swim_protocol::storage::Storage;
use swim_protocol::{Instant, Status};

use super::ListOracle;
use crate::checks::exemption::Exemption;
use crate::checks::view::ClusterView;
use crate::rule;
use crate::storage::SimLimits;
use crate::violation::Violation;

impl ListOracle {
    /// Returns whether no member listed one that is down or cannot receive at the last check.
    pub fn are_all_crashes_reported(&self, cluster: &ClusterView<'_>) -> bool {
        let mut pairs = cluster.live_nodes().flat_map(|it| self.pairs.get(it)).flatten();
        pairs.all(|pair| pair.stale_since.is_none())
    }

    /// Returns the longest limit for reporting a crash that the current faults can cause.
    pub fn longest_report_limit(&self, cluster: &ClusterView<'_>) -> Duration {
        let lacks_nacks = cluster.processes.iter().any(|process| process.drops_nacks);
        if lacks_nacks { self.unwitnessed_limit(cluster) } else { self.degraded_limit(cluster) }
    }

    /// Returns the limit for reporting a crash or an isolation while a node is degraded.
    pub fn degraded_limit(&self, cluster: &ClusterView<'_>) -> Duration {
        self.slowed_down(cluster, cluster.limits.during_backoff().report)
    }

    /// Returns the limit for reporting a crash while a relay sends no nacks.
    fn unwitnessed_limit(&self, cluster: &ClusterView<'_>) -> Duration {
        self.slowed_down(cluster, cluster.limits.unwitnessed_report)
    }

    fn slowed_down(&self, cluster: &ClusterView<'_>, limit: Duration) -> Duration {
        limit.mul_f64(cluster.limits.slowdown(self.blocked_time))
    }

    /// Returns for how long the ordinary limits have applied to a node.
    pub fn time_since_degraded(&self, cluster: &ClusterView<'_>, node: usize) -> Duration {
        cluster.time_since(self.nodes[node].degraded_until)
    }

    pub(super) fn check_crashes_are_reported(
        &self,
        cluster: &ClusterView<'_>,
        observer: usize,
    ) -> Result<(), Violation> {
        for (subject, pair) in self.pairs[observer].iter().enumerate() {
            let Some(stale_since) = pair.stale_since else { continue };
            let limits = self.backoff.current_limits(cluster);
            // A record from before the fault can arrive late, and end a suspicion. The observer has
            // then met the detection limit, and must still meet the report limit.
            let was_suspected = pair.recovered_at > Some(stale_since);
            let limit = match cluster.status_seen_by(observer, subject) {
                Some(Status::Alive) if !was_suspected && !is_distant_device(cluster, observer) => {
                    limits.detection
                }
                _ => limits.report,
            };
            let waited =
                cluster.time_since(stale_since).min(self.time_without_changes(cluster, observer));
            let is_late = waited > self.unwitnessed_limit(cluster)
                || self.is_overdue(
                    cluster,
                    observer,
                    subject,
                    stale_since.max(pair.unwitnessed_at),
                    limit,
                );
            if is_late
                && !self.may_return_after_isolation(cluster, observer, subject)
                && !(waited <= 2 * limit
                    && Self::is_withheld_with_overdue_member(cluster, observer, subject))
            {
                return Err(Violation::WrongList {
                    subject,
                    rule: rule::CRASHES_ARE_REPORTED,
                    expected: "a crash is reported in time",
                });
            }
        }
        Ok(())
    }

    /// Returns whether the observer has had enough undisturbed time to detect the subject's failure
    /// at `failed_at`, which ordinarily takes up to `limit`.
    pub(super) fn is_overdue(
        &self,
        cluster: &ClusterView<'_>,
        observer: usize,
        subject: usize,
        failed_at: Instant,
        limit: Duration,
    ) -> bool {
        let waited =
            cluster.time_since(failed_at).min(self.time_without_changes(cluster, observer));
        // Only then can the extra time matter, and finding it takes a scan of all nodes.
        if waited <= limit.min(self.degraded_limit(cluster)) {
            return false;
        }
        let needs_own_probe = self.may_need_own_probe(cluster, observer, subject);
        let extra =
            if needs_own_probe { cluster.time_to_probe_all(observer) } else { Duration::ZERO };
        waited.min(self.time_since_degraded(cluster, observer)) > limit + extra
            || waited > self.degraded_limit(cluster) + extra
    }

    /// Returns whether only the observer's own probe may find the subject's crash.
    fn may_need_own_probe(
        &self,
        cluster: &ClusterView<'_>,
        observer: usize,
        subject: usize,
    ) -> bool {
        let mut peers = (0..cluster.len()).filter(|&peer| peer != observer);
        let can_sync = !cluster.may_have_partial_view(observer)
            && peers.clone().any(|it| !cluster.may_have_partial_view(it));
        if !can_sync {
            return cluster.grants(Exemption::MissedGossip);
        }
        // Most probes in a fleet are those of the devices. They may not know a new member yet, and
        // their seeds are the only servers that their gossip is sure to reach.
        let is_fleet = peers.clone().any(|peer| cluster.may_have_partial_view(peer));
        let is_listed = self.pairs[observer][subject].is_listed_by_device;
        if is_fleet && !(is_listed && is_any_server_a_seed_of_devices(cluster)) {
            return true;
        }
        // Few members list a device, and all of them may have crashed too.
        cluster.may_have_partial_view(subject)
            && peers.any(|peer| peer != subject && !cluster.can_respond(peer, observer))
    }

    /// Returns whether the observer's isolation has just ended, and it waits for a member that it
    /// lost meanwhile. This can happen long after the last fault, if the observer did not know the
    /// address of its only peer.
    fn may_return_after_isolation(
        &self,
        cluster: &ClusterView<'_>,
        observer: usize,
        subject: usize,
    ) -> bool {
        let listed = cluster.node(observer).and_then(|node| node.member(cluster.id(subject)));
        let ended_at = self.nodes[observer].isolation_ended_at;
        listed.is_some_and(|it| it.withheld)
            && cluster.time_since(ended_at) <= cluster.limits.detection
            && cluster.grants(Exemption::ReturnTime)
    }

    /// Returns whether the observer withholds the death together with that of an overdue member.
    /// It could not know of its isolation before that absence had ended.
    fn is_withheld_with_overdue_member(
        cluster: &ClusterView<'_>,
        observer: usize,
        subject: usize,
    ) -> bool {
        cluster.node(observer).is_some_and(|node| {
            node.member(cluster.id(subject)).is_some_and(|it| it.withheld)
                && node.members().any(|it| it.withheld && it.asleep)
        })
    }

    /// While a fleet is forming, the devices that list a crashed member can all evict it before
    /// they have probed it.
    pub(super) fn record_eviction(&mut self, cluster: &ClusterView<'_>, subject: usize) {
        if cluster.node(subject).is_none() && !is_listed_by_device(cluster, subject) {
            for pairs in &mut self.pairs {
                pairs[subject].is_listed_by_device = false;
            }
        }
    }

    /// Returns whether a member that runs undisturbed gets no packet, so that it is as good as
    /// down. A start, a wake-up or a move announces it as alive again.
    pub(super) fn cannot_receive(&self, cluster: &ClusterView<'_>, node: usize) -> bool {
        let history = &self.nodes[node];
        let announced_at = history.faulty_until.max(history.moved_at.unwrap_or_default());
        let mut senders = (0..cluster.len()).filter(|&it| it != node && cluster.node(it).is_some());
        cluster.time_since(announced_at) > cluster.limits.interval
            && senders.all(|sender| !cluster.network.is_reachable(sender, node))
    }
}

fn is_any_server_a_seed_of_devices(cluster: &ClusterView<'_>) -> bool {
    let (devices, servers): (Vec<_>, Vec<_>) =
        cluster.live_nodes().partition(|&node| cluster.may_have_partial_view(node));
    let mut seeds = devices.iter().flat_map(|&device| &cluster.processes[device].seeds);
    seeds.any(|&seed| servers.iter().any(|&server| cluster.address(server) == seed))
}

/// A device finds the deaths that it has missed by a sweep, which follows its table pulls. Each
/// of the two phases takes a dozen round trips.
fn is_distant_device(cluster: &ClusterView<'_>, node: usize) -> bool {
    let is_distant =
        |peer| cluster.network.min_rtt_between(node, peer) > cluster.limits.max_rtt / 2;
    matches!(cluster.processes[node].storage.limits(), SimLimits::Embedded)
        && (0..cluster.len()).filter(|&peer| peer != node).all(is_distant)
        && cluster.grants(Exemption::DistantDevice)
}

pub(super) fn is_listed_by_device(cluster: &ClusterView<'_>, subject: usize) -> bool {
    let mut devices = (0..cluster.len()).filter(|&node| cluster.may_have_partial_view(node));
    devices.any(|device| cluster.status_seen_by(device, subject).is_some_and(Status::is_live))
}

/// Returns whether a relay responds, but sends no nack about the subject. That also happens if
/// its timers have stopped, or if a jump of the observer's clock has ended a sleep early.
pub(super) fn has_relay_without_nack(
    cluster: &ClusterView<'_>,
    observer: usize,
    subject: usize,
) -> bool {
    (0..cluster.len()).filter(|&relay| cluster.can_respond(relay, observer)).any(|relay| {
        let listed = cluster.node(relay).and_then(|node| node.member(cluster.id(subject)));
        listed.is_some_and(|it| it.asleep)
            || cluster.processes[relay].drops_nacks
            || cluster.processes[relay].clock.is_catching_up(cluster.now)
    })
}
