//! Checks the guarantee "Every crash is reported", and decides which time limit applies.

use core::time::Duration;

use swim_protocol::storage::Storage;
use swim_protocol::{Instant, Status};

use crate::cluster::Cluster;
use crate::exemption::Exemption;
use crate::failure::Failure;
use crate::oracle::Violation;
use crate::rule;
use crate::storage::SimLimits;

impl Cluster {
    /// Runs until no member lists one that is down or cannot receive. The oracle fails the run if
    /// that takes too long, so the wait times out only where no limit applies.
    pub(crate) fn await_crash_reports(&mut self) -> Result<(), Failure> {
        let started_at = self.now;
        let lacks_nacks = self.processes.iter().any(|process| process.drops_nacks);
        loop {
            let limit = if lacks_nacks { self.unwitnessed_limit() } else { self.degraded_limit() };
            self.run_for(self.limits.interval)?;
            let mut pairs =
                self.live_nodes().flat_map(|it| self.list_oracle.pairs.get(it)).flatten();
            if pairs.all(|pair| pair.stale_since.is_none())
                || self.time_since(started_at) > 2 * limit
            {
                return Ok(());
            }
        }
    }

    /// Returns the limit for reporting a crash or an isolation while a node is degraded.
    pub(crate) fn degraded_limit(&self) -> Duration {
        self.slowed_down(self.limits.during_backoff().report)
    }

    /// Returns the limit for reporting a crash while a relay sends no nacks.
    fn unwitnessed_limit(&self) -> Duration {
        self.slowed_down(self.limits.unwitnessed_report)
    }

    fn slowed_down(&self, limit: Duration) -> Duration {
        limit.mul_f64(self.limits.slowdown(self.list_oracle.blocked_time))
    }

    /// Returns for how long the ordinary limits have applied to a node.
    pub(crate) fn time_since_degraded(&self, node: usize) -> Duration {
        self.time_since(self.list_oracle.nodes[node].degraded_until)
    }

    pub(super) fn check_crashes_are_reported(&self, observer: usize) -> Result<(), Violation> {
        for (subject, pair) in self.list_oracle.pairs[observer].iter().enumerate() {
            let Some(stale_since) = pair.stale_since else { continue };
            let limits = self.current_limits();
            // A record from before the fault can arrive late, and end a suspicion. The observer has
            // then met the detection limit, and must still meet the report limit.
            let was_suspected = pair.recovered_at > Some(stale_since);
            let limit = match self.status_seen_by(observer, subject) {
                Some(Status::Alive) if !was_suspected && !self.is_distant_device(observer) => {
                    limits.detection
                }
                _ => limits.report,
            };
            let waited = self.time_since(stale_since).min(self.time_without_changes(observer));
            let is_late = waited > self.unwitnessed_limit()
                || self.is_overdue(observer, subject, stale_since.max(pair.unwitnessed_at), limit);
            if is_late && !self.may_return_after_isolation(observer, subject) {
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
        observer: usize,
        subject: usize,
        failed_at: Instant,
        limit: Duration,
    ) -> bool {
        let waited = self.time_since(failed_at).min(self.time_without_changes(observer));
        // Only then can the extra time matter, and finding it takes a scan of all nodes.
        if waited <= limit.min(self.degraded_limit()) {
            return false;
        }
        let needs_own_probe = self.may_need_own_probe(observer, subject);
        let extra = if needs_own_probe { self.time_to_probe_all(observer) } else { Duration::ZERO };
        waited.min(self.time_since_degraded(observer)) > limit + extra
            || waited > self.degraded_limit() + extra
    }

    /// Returns whether only the observer's own probe may find the subject's crash.
    fn may_need_own_probe(&self, observer: usize, subject: usize) -> bool {
        let mut peers = (0..self.len()).filter(|&peer| peer != observer);
        let can_sync = !self.may_have_partial_view(observer)
            && peers.clone().any(|it| !self.may_have_partial_view(it));
        if !can_sync {
            return self.grants(Exemption::MissedGossip);
        }
        // Most probes in a fleet are those of the devices. They may not know a new member yet, and
        // their seeds are the only servers that their gossip is sure to reach.
        let is_fleet = peers.clone().any(|peer| self.may_have_partial_view(peer));
        let is_listed = self.list_oracle.pairs[observer][subject].is_listed_by_device;
        if is_fleet && !(is_listed && self.is_any_server_a_seed_of_devices()) {
            return true;
        }
        // Few members list a device, and all of them may have crashed too.
        self.may_have_partial_view(subject)
            && peers.any(|peer| peer != subject && !self.can_respond(peer, observer))
    }

    fn is_any_server_a_seed_of_devices(&self) -> bool {
        let (devices, servers): (Vec<_>, Vec<_>) =
            self.live_nodes().partition(|&node| self.may_have_partial_view(node));
        let mut seeds = devices.iter().flat_map(|&device| &self.processes[device].seeds);
        seeds.any(|&seed| servers.iter().any(|&server| self.address(server) == seed))
    }

    /// Two probes of one member are up to two passes apart (SWIM section 4.3).
    pub(crate) fn time_to_probe_all(&self, node: usize) -> Duration {
        let rows = self.processes[node].max_rows.min(self.oracle.id_count());
        2 * rows as u32 * self.limits.interval
    }

    /// A device finds the deaths that it has missed by a sweep, which follows its table pulls. Each
    /// of the two phases takes a dozen round trips.
    fn is_distant_device(&self, node: usize) -> bool {
        let is_distant = |peer| self.network.min_rtt_between(node, peer) > self.limits.max_rtt / 2;
        matches!(self.processes[node].storage.limits(), SimLimits::Embedded)
            && (0..self.len()).filter(|&peer| peer != node).all(is_distant)
            && self.grants(Exemption::DistantDevice)
    }

    /// Returns whether the observer's isolation has just ended, and it waits for a member that it
    /// lost meanwhile. This can happen long after the last fault, if the observer did not know the
    /// address of its only peer.
    fn may_return_after_isolation(&self, observer: usize, subject: usize) -> bool {
        let listed = self.node(observer).and_then(|node| node.member(self.id(subject)));
        let ended_at = self.list_oracle.nodes[observer].isolation_ended_at;
        listed.is_some_and(|it| it.withheld)
            && self.time_since(ended_at) <= self.limits.detection
            && self.grants(Exemption::ReturnTime)
    }

    /// While a fleet is forming, the devices that list a crashed member can all evict it before
    /// they have probed it.
    pub(super) fn record_eviction(&mut self, subject: usize) {
        if self.node(subject).is_none() && !self.is_listed_by_device(subject) {
            for pairs in &mut self.list_oracle.pairs {
                pairs[subject].is_listed_by_device = false;
            }
        }
    }

    pub(super) fn is_listed_by_device(&self, subject: usize) -> bool {
        let mut devices = (0..self.len()).filter(|&node| self.may_have_partial_view(node));
        devices.any(|device| self.status_seen_by(device, subject).is_some_and(Status::is_live))
    }

    /// Returns whether a member that runs undisturbed gets no packet, so that it is as good as
    /// down. A start, a wake-up or a move announces it as alive again.
    pub(super) fn cannot_receive(&self, node: usize) -> bool {
        let history = &self.list_oracle.nodes[node];
        let announced_at = history.faulty_until.max(history.moved_at.unwrap_or_default());
        let mut senders = (0..self.len()).filter(|&it| it != node && self.node(it).is_some());
        self.time_since(announced_at) > self.limits.interval
            && senders.all(|sender| !self.network.is_reachable(sender, node))
    }

    /// Returns whether a relay responds, but sends no nack about the subject. That also happens if
    /// its timers have stopped, or if a jump of the observer's clock has ended a sleep early.
    pub(super) fn has_relay_without_nack(&self, observer: usize, subject: usize) -> bool {
        (0..self.len()).filter(|&relay| self.can_respond(relay, observer)).any(|relay| {
            let listed = self.node(relay).and_then(|node| node.member(self.id(subject)));
            listed.is_some_and(|it| it.asleep)
                || self.processes[relay].drops_nacks
                || self.processes[relay].clock.is_catching_up(self.now)
        })
    }
}
