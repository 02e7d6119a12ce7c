//! Checks the guarantee "Isolation is noticed".
//!
//! The network decides whether a node is cut off. Once two of the peers that it lists have been
//! silent for the time for lost contact, they keep counting when it declares them dead, because
//! that is what a node does that fails to notice its isolation.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::unstable::NodeExt;
use swim_protocol::wire::{Message, Packet};
use swim_protocol::{DeathCause, Event, Instant, NodeId, Status};

use super::CoveredRules;
use super::exemption::Exemption;
use super::lists::ListOracle;
use super::time_limits::{lost_contact_time, server_lost_contact_time};
use super::view::ClusterView;
use crate::network::second_channel::Filter;
use crate::rule;
use crate::scenario::SimAddress;
use crate::violation::{Violation, require};

/// A single silent peer is declared dead as usual.
const MIN_SILENT_PEERS: usize = 2;

/// Checks one process, and remembers what it has observed of it.
#[derive(Debug, Default)]
pub(super) struct IsolationOracle {
    /// The awake peers of a node that is cut off, and since when each has been one.
    silent_peers: BTreeMap<NodeId, Instant>,
    /// The suspects whose hosts have reported a closed port, which is not silence.
    closed_peers: BTreeSet<NodeId>,
    /// When the node last became isolated, by its own clock.
    isolated_at: Instant,
    /// Whether it has had a response since then.
    has_response: bool,
    /// When the isolation began whose timeout is running, by the same clock.
    withheld_since: Instant,
    /// Whether deaths were still withheld at the last event outside an isolation.
    has_withheld_deaths: bool,
    /// Whether the node was synchronized before its current input.
    pub was_synchronized: bool,
    /// The members that were last reported as left.
    reported_left: BTreeSet<NodeId>,
    /// Since when the node has been cut off from the same members, and how many of them have died.
    deaths_while_cut_off: Option<(Instant, usize)>,
}

impl IsolationOracle {
    fn remove_peer(&mut self, id: NodeId) {
        self.silent_peers.remove(&id);
    }

    /// A node that is cut off can still get the response to a request that was already in flight.
    pub fn record_received(&mut self, packet: &Packet<'_, SimAddress>) {
        let is_response = matches!(
            packet.message,
            Some(Message::Ack(_) | Message::Nack(_) | Message::Welcome(_))
        );
        if is_response {
            self.deaths_while_cut_off = None;
            self.has_response = true;
        }
        if is_response && self.silent_peers.contains_key(&packet.header.sender) {
            self.silent_peers.clear();
        }
    }

    /// Checks that a node that has been cut off for long enough is isolated.
    pub fn check_isolation_is_noticed(
        &mut self,
        cluster: &ClusterView<'_>,
        lists: &ListOracle,
        observer: usize,
        covered_rules: &mut CoveredRules,
    ) -> Result<(), Violation> {
        let cut_off_for = lists.time_without_peers(cluster, observer);
        let is_degraded = lists.time_since_degraded(cluster, observer) < cluster.limits.detection;
        let limit = match (is_degraded, cluster.is_server(observer)) {
            (true, _) => lists.degraded_limit(cluster),
            (false, true) => cluster.limits.step_down,
            (false, false) => cluster.limits.detection,
        };
        // A host that reports a closed port has responded, which shows that the network works.
        let is_closed = |&peer: &usize| {
            cluster.reads_icmp(observer)
                && (cluster.processes[peer].is_killed_with_host_up()
                    || cluster.network.rejects_inbound(peer)
                    || cluster.rejects_primary(observer, peer))
                && cluster.network.reaches_host(observer, peer)
                && cluster.network.second_channel.filter(observer, peer) != Some(Filter::Drop)
                && cluster.network.reaches_host(peer, observer)
                && !cluster.network.rejects_inbound(observer)
                && cluster.status_seen_by(observer, peer).is_some_and(|it| it.is_live())
        };
        let closed: Vec<_> =
            (0..cluster.len()).filter(is_closed).map(|it| cluster.id(it)).collect();
        let has_closed_port = !closed.is_empty();
        let Some(node) = cluster.node(observer) else { return Ok(()) };
        self.closed_peers.extend(closed);
        self.closed_peers.retain(|&id| node.gossiped_status(id) == Some(Status::Suspect));
        let silent_peers = &mut self.silent_peers;
        if cut_off_for.is_zero() || has_closed_port {
            silent_peers.clear();
            self.deaths_while_cut_off = None;
            return Ok(());
        }
        self.deaths_while_cut_off.get_or_insert((cluster.now, 0));
        // The node cannot wait for a peer whose row has been evicted or has expired.
        silent_peers.retain(|&id, _| node.member(id).is_some());
        for peer in node.members().filter(|it| it.id != node.id() && it.status.is_live()) {
            if peer.asleep || self.closed_peers.contains(&peer.id) {
                silent_peers.remove(&peer.id);
            } else {
                silent_peers.entry(peer.id).or_insert(cluster.now);
            }
        }
        let silences = silent_peers.values().map(|&at| cluster.now.saturating_duration_since(at));
        let overdue = silences.filter(|&silence| silence.min(cut_off_for) >= limit);
        if overdue.count() < MIN_SILENT_PEERS {
            return Ok(());
        }
        let rule = rule::ISOLATION_IS_NOTICED;
        covered_rules.insert(rule);
        if node.is_isolated() {
            return Ok(());
        }
        Err(Violation::Broken { rule, expected: "a node without responses is isolated" })
    }

    /// Checks that an isolated node reports no live member as dead before its isolation timeout.
    pub fn check_event(
        &mut self,
        cluster: &ClusterView<'_>,
        lists: &ListOracle,
        observer: usize,
        event: &Event<SimAddress>,
    ) -> Result<(), Violation> {
        self.record_event(cluster, observer, event);
        if *event == Event::IsolationEnded {
            return check_end_of_isolation(cluster, observer);
        }
        let Event::MemberDead { id, cause } = *event else { return Ok(()) };
        if !self.has_lost_contact_with(cluster, lists, observer, id) {
            self.remove_peer(id);
        }
        if !self.may_report_death(cluster, observer, id, cause) {
            return Err(Violation::DeathInIsolation(id));
        }
        if cause == DeathCause::Exit {
            // Its host has responded.
            self.deaths_while_cut_off = None;
            return Ok(());
        }
        self.check_survivor(cluster, lists, observer)
    }

    /// Checks that a node does not take all keys because two members have died while it was cut
    /// off, even if they were absent at first.
    fn check_survivor(
        &mut self,
        cluster: &ClusterView<'_>,
        lists: &ListOracle,
        observer: usize,
    ) -> Result<(), Violation> {
        let Some(node) = cluster.node(observer) else { return Ok(()) };
        let Some((since, deaths)) = &mut self.deaths_while_cut_off else { return Ok(()) };
        *deaths += 1;
        let undisturbed =
            time_cut_off_undisturbed(cluster, lists, observer).min(cluster.time_since(*since));
        // A response can be in flight when the outage begins.
        let lost_contact =
            lost_contact_time(&cluster.config_of(observer)) + cluster.limits.interval;
        let must_step_down = *deaths >= MIN_SILENT_PEERS
            && undisturbed >= lost_contact
            && cluster.processes[observer].start_alone_after.is_none();
        let serves_all = node.live_count() == 1 && node.is_synchronized() && !node.is_isolated();
        let expected = "a node that is cut off does not serve all keys";
        require(rule::ISOLATION_IS_NOTICED, expected, !(must_step_down && serves_all))
    }

    fn record_event(
        &mut self,
        cluster: &ClusterView<'_>,
        observer: usize,
        event: &Event<SimAddress>,
    ) {
        let now = cluster.local_time(observer);
        let Some(node) = cluster.node(observer) else { return };
        match *event {
            Event::MemberJoined(id) => {
                self.deaths_while_cut_off = None;
                self.reported_left.remove(&id);
            }
            Event::MemberLeft(id) => {
                self.deaths_while_cut_off = None;
                self.reported_left.insert(id);
                self.remove_peer(id);
            }
            Event::MemberForgotten(id) => self.remove_peer(id),
            Event::Isolated => {
                self.isolated_at = now;
                self.has_response = false;
                if !self.has_withheld_deaths {
                    self.withheld_since = now;
                }
                self.has_withheld_deaths = true;
            }
            _ => {}
        }
        if self.has_withheld_deaths && !node.is_isolated() {
            self.has_withheld_deaths = node.members().any(|member| member.withheld);
        }
    }

    /// Returns whether `id` is one of at least two peers that have been silent for long enough.
    fn has_lost_contact_with(
        &self,
        cluster: &ClusterView<'_>,
        lists: &ListOracle,
        observer: usize,
        id: NodeId,
    ) -> bool {
        let silent_peers = &self.silent_peers;
        let Some(since) = silent_peers.get(&id) else { return false };
        let lost_contact = lost_contact_time(&cluster.config_of(observer));
        let undisturbed = time_cut_off_undisturbed(cluster, lists, observer);
        let is_lost = |since: &Instant| cluster.time_since(*since).min(undisturbed) >= lost_contact;
        is_lost(since)
            && silent_peers.values().filter(|since| is_lost(since)).count() >= MIN_SILENT_PEERS
    }

    fn may_report_death(
        &self,
        cluster: &ClusterView<'_>,
        observer: usize,
        id: NodeId,
        cause: DeathCause,
    ) -> bool {
        let Some(node) = cluster.node(observer) else { return true };
        let now = cluster.local_time(observer);
        let mut timeout = node.config().isolation_timeout;
        if cluster.is_server(observer) {
            // It has noticed its isolation this much sooner.
            let config = cluster.config_of(observer);
            timeout += lost_contact_time(&config) - server_lost_contact_time(&config);
        }
        // Starting alone ends the timeout. Its warning comes after these events.
        let is_starting_alone = cluster.processes[observer].start_alone_after.is_some()
            && !self.was_synchronized
            && node.is_synchronized();
        let is_simultaneous = cause != DeathCause::Isolation && now == self.isolated_at;
        // Light checks do not look at delivered packets.
        let has_response = self.has_response || cluster.uses_light_checks();
        let is_fetching_list = has_response && node.is_syncing() && cluster.is_server(observer);
        !node.is_isolated()
            || is_fetching_list
            || is_starting_alone
            || now >= self.withheld_since.saturating_add(timeout)
            || self.reported_left.contains(&id)
            || (is_simultaneous && cluster.grants(Exemption::SimultaneousDeath))
    }
}

/// Checks that a server does not resume with all keys while it only presumes that others are dead.
fn check_end_of_isolation(cluster: &ClusterView<'_>, index: usize) -> Result<(), Violation> {
    let Some(node) = cluster.node(index).filter(|_| cluster.is_server(index)) else {
        return Ok(());
    };
    let is_presumed = |id| node.gossiped_status(id).is_none();
    let serves_all = cluster.is_running_member(index)
        && node.live_count() == 1
        && node.members().any(|member| is_presumed(member.id));
    require(
        rule::ISOLATION_IS_NOTICED,
        "a node that has lost its peers stays isolated",
        !serves_all,
    )
}

/// Stalls delay the loss of contact, so the time during which the node was degraded does not count.
fn time_cut_off_undisturbed(
    cluster: &ClusterView<'_>,
    lists: &ListOracle,
    node: usize,
) -> Duration {
    lists.time_without_peers(cluster, node).min(lists.time_since_degraded(cluster, node))
}
