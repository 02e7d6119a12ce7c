//! All that a check can see of a cluster. It has no means to change anything.

use core::time::Duration;

use swim_protocol::storage::Storage;
use swim_protocol::{Config, Instant, Member, NodeId, Status};

use super::exemption::Exemption;
use super::time_limits::TimeLimits;
use crate::network::Network;
use crate::network::second_channel::Filter;
use crate::process::Process;
use crate::scenario::{CheckLevel, IcmpReaders, Scenario, SimAddress, SimNode};
use crate::storage::SimLimits;

/// A cluster at one moment. A query that [`Cluster`](crate::Cluster) has too is documented there.
#[derive(Clone, Copy)]
pub(crate) struct ClusterView<'c> {
    pub now: Instant,
    pub processes: &'c [Process],
    pub network: &'c Network,
    pub scenario: &'c Scenario,
    pub limits: &'c TimeLimits,
    /// The nodes take turns in using these.
    pub pause_tolerances: &'c [Duration],
    /// The number of different IDs that nodes have had.
    pub id_count: usize,
    pub revoked: Option<Exemption>,
}

impl<'c> ClusterView<'c> {
    pub fn local_time(&self, node: usize) -> Instant {
        self.processes[node].clock.to_local_time(self.now)
    }

    pub fn len(&self) -> usize {
        self.processes.len()
    }

    pub fn id(&self, node: usize) -> NodeId {
        self.processes[node].id
    }

    pub fn address(&self, node: usize) -> SimAddress {
        self.processes[node].address
    }

    pub fn node(&self, node: usize) -> Option<&'c SimNode> {
        self.processes[node].node.as_ref().map(|layered| &layered.node)
    }

    pub fn is_running_member(&self, node: usize) -> bool {
        self.processes[node].is_running_member()
    }

    pub fn live_nodes(&self) -> impl Iterator<Item = usize> + use<'c> {
        let processes = self.processes;
        (0..processes.len()).filter(|&node| processes[node].is_running_member())
    }

    pub fn status_seen_by(&self, viewer: usize, subject: usize) -> Option<Status> {
        self.node(viewer)?.member(self.id(subject)).map(|member| member.status)
    }

    pub fn sleeps_until(&self, node: usize) -> Option<Instant> {
        let process = &self.processes[node];
        let sleeper = process.node.as_ref().filter(|node| node.local().asleep)?;
        Some(process.clock.to_sim_time(sleeper.poll_timeout()?))
    }

    /// Returns the configuration with which a node starts.
    pub fn config_of(&self, node: usize) -> Config {
        let tolerance = self.pause_tolerances[node % self.pause_tolerances.len()];
        let config = self.scenario.config.with_pause_tolerance(tolerance);
        // Names as seeds need a label, but the empty one will do.
        config.with_label(config.label).with_max_datagram_len(self.scenario.max_datagram_len(node))
    }

    /// Returns whether a node announces that it is a server, which takes a table of 64 rows.
    pub fn is_server(&self, node: usize) -> bool {
        let process = &self.processes[node];
        process.storage.limits() == SimLimits::Server && process.max_rows >= 64
    }

    /// Returns whether a row of `viewer` keeps the place of a member that is not running, or has
    /// returned without knowing the viewer.
    pub fn is_absent(&self, viewer: usize, listed: &Member<'_, SimAddress>) -> bool {
        let duplicates = || {
            let is_duplicate = move |&it: &usize| it != viewer && self.id(it) == self.id(viewer);
            self.live_nodes().filter(is_duplicate).map(|it| self.address(it))
        };
        let knows_viewer = |node| {
            // A node does not look for a device that it lists as asleep.
            let row = self.node(node).and_then(|it| it.member(self.id(viewer)));
            let row = row.filter(|it| !duplicates().any(|other| it.address == Some(other)));
            row.is_some_and(|it| it.status.is_live() && (!it.asleep || self.is_server(viewer)))
        };
        listed.asleep && !self.live_nodes().any(|it| self.id(it) == listed.id && knows_viewer(it))
    }

    /// Returns whether the firewall on the host of `to` rejects UDP from `from`.
    pub fn rejects_primary(&self, from: usize, to: usize) -> bool {
        self.network.second_channel.filter(from, to) == Some(Filter::Reject)
            && self.processes[to].node.is_some()
            && !self.processes[to].is_powered_off
    }

    pub fn reads_icmp(&self, node: usize) -> bool {
        match self.scenario.icmp {
            IcmpReaders::All => true,
            IcmpReaders::Servers => self.processes[node].storage.limits() == SimLimits::Server,
            IcmpReaders::EverySecond => node.is_multiple_of(2),
            IcmpReaders::None => false,
        }
    }

    /// Returns whether a node is awake, is not frozen, and has a clock that advances.
    pub fn are_timers_running(&self, node: usize) -> bool {
        let process = &self.processes[node];
        process.is_responsive()
            && !process.clock.is_catching_up(self.now)
            && self.sleeps_until(node).is_none()
    }

    pub fn time_since(&self, at: Instant) -> Duration {
        self.now.saturating_duration_since(at)
    }

    /// Returns whether the run has had more members than a node's table can hold.
    pub fn may_have_partial_view(&self, node: usize) -> bool {
        !self.table_can_hold(node, self.id_count)
    }

    /// Returns whether a node's member table can hold `members` members, including the node itself.
    pub fn table_can_hold(&self, node: usize, members: usize) -> bool {
        members <= self.processes[node].max_rows
    }

    pub fn has_seed(&self, node: usize, seed: usize) -> bool {
        self.processes[node].seeds.contains(&self.address(seed))
    }

    pub fn can_respond(&self, peer: usize, requester: usize) -> bool {
        self.network.is_reachable(requester, peer)
            && self.network.is_reachable(peer, requester)
            && self.processes[peer].is_responsive()
            && self.now >= self.processes[peer].link_up_at
            && (self.is_running_member(peer) || self.has_left_unnoticed(peer, requester))
    }

    /// Two probes of one member are up to two passes apart (SWIM section 4.3).
    pub fn time_to_probe_all(&self, node: usize) -> Duration {
        let rows = self.processes[node].max_rows.min(self.id_count);
        2 * rows as u32 * self.limits.interval
    }

    pub fn uses_light_checks(&self) -> bool {
        self.scenario.checks == CheckLevel::Light
    }

    pub fn grants(&self, exemption: Exemption) -> bool {
        self.revoked != Some(exemption)
    }

    /// A node that leaves still acks and relays, which is contact while it is listed as live.
    fn has_left_unnoticed(&self, peer: usize, observer: usize) -> bool {
        self.processes[peer].is_healthy_or_left()
            && self.status_seen_by(observer, peer).is_some_and(Status::is_live)
    }
}
