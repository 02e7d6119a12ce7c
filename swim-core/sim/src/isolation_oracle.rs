//! Checks the guarantee "Isolation is noticed".
//!
//! The network decides whether a node is cut off. Once two of the peers that it lists have been
//! silent for the time for lost contact, they keep counting when it declares them dead, because
//! that is what a node does that fails to notice its isolation.

use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::wire::{Message, Packet};
use swim_protocol::{DeathCause, Event, Instant, NodeId};

use super::cluster::Cluster;
use super::exemption::Exemption;
use super::oracle::Violation;
use super::rule;
use super::scenario::SimAddress;
use super::time_limits::lost_contact_time;

/// A single silent peer is declared dead as usual.
const MIN_SILENT_PEERS: usize = 2;

/// What the oracle has observed of one process.
#[derive(Debug, Default)]
pub(super) struct IsolationHistory {
    /// The awake peers of a node that is cut off, and since when each has been one.
    silent_peers: BTreeMap<NodeId, Instant>,
    /// When the node last became isolated, by its own clock.
    isolated_at: Instant,
    /// When the isolation began whose timeout is running, by the same clock.
    withheld_since: Instant,
    /// Whether deaths were still withheld at the last event outside an isolation.
    has_withheld_deaths: bool,
    /// Whether the node was synchronized before its current input.
    pub was_synchronized: bool,
    /// The members that were last reported as left.
    reported_left: BTreeSet<NodeId>,
}

impl IsolationHistory {
    pub fn remove_peer(&mut self, id: NodeId) {
        self.silent_peers.remove(&id);
    }

    /// A node that is cut off can still get the response to a request that was already in flight.
    pub fn record_received(&mut self, packet: &Packet<'_, SimAddress>) {
        let is_response = matches!(
            packet.message,
            Some(Message::Ack(_) | Message::Nack(_) | Message::Welcome(_))
        );
        if is_response && self.silent_peers.contains_key(&packet.header.sender) {
            self.silent_peers.clear();
        }
    }
}

impl Cluster {
    /// Checks that a node that has been cut off for long enough is isolated.
    pub(super) fn check_isolation_is_noticed(&mut self, observer: usize) -> Result<(), Violation> {
        let cut_off_for = self.time_without_peers(observer);
        let is_degraded = self.time_since_degraded(observer) < self.limits.detection;
        let limit = if is_degraded { self.degraded_limit() } else { self.limits.detection };
        // A host that reports a closed port has responded, which shows that the network works.
        let has_closed_port = self.reads_icmp(observer)
            && (0..self.len()).any(|peer| {
                (self.processes[peer].is_killed_with_host_up()
                    || self.network.rejects_inbound(peer))
                    && self.network.reaches_host(observer, peer)
                    && self.network.is_reachable(peer, observer)
                    && self.status_seen_by(observer, peer).is_some_and(|it| it.is_live())
            });
        let process = &mut self.processes[observer];
        let Some(node) = &process.node else { return Ok(()) };
        let silent_peers = &mut process.isolation.silent_peers;
        if cut_off_for.is_zero() || has_closed_port {
            silent_peers.clear();
            return Ok(());
        }
        // The node cannot wait for a peer whose row has been evicted or has expired.
        silent_peers.retain(|&id, _| node.member(id).is_some());
        for peer in node.members().filter(|it| it.id != node.id() && it.status.is_live()) {
            if peer.asleep {
                silent_peers.remove(&peer.id);
            } else {
                silent_peers.entry(peer.id).or_insert(self.now);
            }
        }
        let silences = silent_peers.values().map(|&at| self.now.saturating_duration_since(at));
        let overdue = silences.filter(|&silence| silence.min(cut_off_for) >= limit);
        if overdue.count() < MIN_SILENT_PEERS {
            return Ok(());
        }
        let rule = rule::ISOLATION_IS_NOTICED;
        self.covered_rules.insert(rule);
        if node.is_isolated() {
            return Ok(());
        }
        Err(Violation::Broken { rule, expected: "a node without responses is isolated" })
    }

    /// Checks that an isolated node reports no live member as dead before its isolation timeout.
    pub(super) fn check_isolation_after_event(
        &mut self,
        observer: usize,
        event: &Event<SimAddress>,
    ) -> Result<(), Violation> {
        self.update_isolation_history(observer, event);
        let Event::MemberDead { id, cause } = *event else { return Ok(()) };
        if !self.has_lost_contact_with(observer, id) {
            self.processes[observer].isolation.remove_peer(id);
        }
        if self.may_report_death(observer, id, cause) {
            return Ok(());
        }
        Err(Violation::DeathInIsolation(id))
    }

    fn update_isolation_history(&mut self, observer: usize, event: &Event<SimAddress>) {
        let now = self.local_time(observer);
        let process = &mut self.processes[observer];
        let Some(node) = &process.node else { return };
        let history = &mut process.isolation;
        match *event {
            Event::MemberJoined(id) => _ = history.reported_left.remove(&id),
            Event::MemberLeft(id) => {
                history.reported_left.insert(id);
                history.remove_peer(id);
            }
            Event::MemberForgotten(id) => history.remove_peer(id),
            Event::Isolated => {
                history.isolated_at = now;
                if !history.has_withheld_deaths {
                    history.withheld_since = now;
                }
                history.has_withheld_deaths = true;
            }
            _ => {}
        }
        if history.has_withheld_deaths && !node.is_isolated() {
            history.has_withheld_deaths = node.members().any(|member| member.withheld);
        }
    }

    /// Returns whether `id` is one of at least two peers that have been silent for long enough.
    fn has_lost_contact_with(&self, observer: usize, id: NodeId) -> bool {
        let silent_peers = &self.processes[observer].isolation.silent_peers;
        let Some(since) = silent_peers.get(&id) else { return false };
        let lost_contact = lost_contact_time(&self.config_of(observer));
        // Stalls delay the loss of contact.
        let undisturbed = self.time_without_peers(observer).min(self.time_since_degraded(observer));
        let is_lost = |since: &Instant| self.time_since(*since).min(undisturbed) >= lost_contact;
        is_lost(since)
            && silent_peers.values().filter(|since| is_lost(since)).count() >= MIN_SILENT_PEERS
    }

    fn may_report_death(&self, observer: usize, id: NodeId, cause: DeathCause) -> bool {
        let Some(node) = self.node(observer) else { return true };
        let history = &self.processes[observer].isolation;
        let now = self.local_time(observer);
        let timeout = node.config().isolation_timeout;
        // Starting alone ends the timeout. Its warning comes after these events.
        let is_starting_alone = self.processes[observer].start_alone_after.is_some()
            && !history.was_synchronized
            && node.is_synchronized();
        let is_simultaneous = cause != DeathCause::Isolation && now == history.isolated_at;
        !node.is_isolated()
            || is_starting_alone
            || now >= history.withheld_since.saturating_add(timeout)
            || history.reported_left.contains(&id)
            || (is_simultaneous && self.grants(Exemption::SimultaneousDeath))
    }
}
