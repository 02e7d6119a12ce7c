//! Checks the rule "Readiness": a node waits for its seeds and saved peers, says what it waits for,
//! and stops waiting when nothing is left to wait for, or in bounded time if it has a peer.

use core::time::Duration;
use std::collections::BTreeSet;

use swim_protocol::driver::{SnapshotRecord, WaitingFor};
use swim_protocol::unstable::NodeExt;
use swim_protocol::{Event, Lifecycle, Member, NodeId, Warning};

use super::view::ClusterView;
use crate::rule::READINESS;
use crate::scenario::{SimAddress, SimNode};
use crate::violation::{Violation, require};

/// The time until a wait is reported, and until one for departed peers ends, in probe intervals.
/// Each has a margin for the checks, which run once per interval.
const INTERVALS_BEFORE_REPORT: u32 = 3 + 3;
const INTERVALS_BEFORE_START: u32 = 20 + 3;
/// In how many intervals a waiting node may get an ack while its list does not grow. Acks that are
/// late can fall into one of the node's own intervals, and the rest is a margin for those.
const MAX_INTERVALS_WITH_ACK: u32 = 30 + 15;
pub(crate) const READY_IN_TIME: &str = "a node that lists a live peer becomes synchronized";

/// What has been observed of the waits of one process.
#[derive(Clone, Debug, Default)]
pub(super) struct Waits {
    /// For how long the node has waited while its timers ran and its members stayed the same.
    waited: Duration,
    /// In how many checks it has had a new ack since its list was last longer than ever.
    intervals_with_ack: u32,
    probes_acked: u64,
    longest_list: usize,
    /// Whether it has been synchronized with a peer in its current membership.
    was_ready_with_peer: bool,
    is_reported: bool,
    has_met_peer: bool,
    has_started_alone: bool,
}

impl Waits {
    pub fn record_event(&mut self, event: &Event<SimAddress>) {
        match event {
            Event::Warning(Warning::NotSynchronized(_)) => self.is_reported = true,
            Event::Warning(Warning::StartedAlone) => self.has_started_alone = true,
            Event::Warning(_) => {}
            Event::IdLost { .. } => self.record_new_membership(),
            _ => self.restart_wait(),
        }
        self.has_met_peer |= matches!(event, Event::JoinAccepted { .. } | Event::MemberJoined(_));
    }

    pub fn restart_wait(&mut self) {
        self.waited = Duration::ZERO;
    }

    pub fn record_new_membership(&mut self) {
        self.restart_wait();
        self.intervals_with_ack = 0;
        self.longest_list = 0;
        self.was_ready_with_peer = false;
    }

    /// Checks a node, `elapsed` after its last check.
    pub fn check(
        &mut self,
        cluster: &ClusterView<'_>,
        index: usize,
        elapsed: Duration,
    ) -> Result<(), Violation> {
        let Some(node) = cluster.node(index) else { return Ok(()) };
        let process = &cluster.processes[index];
        self.check_wait_with_peer(node)?;
        if node.is_synchronized() {
            self.waited = Duration::ZERO;
            self.is_reported = false;
            return if self.has_met_peer { Ok(()) } else { self.check_founder(cluster, index) };
        }
        if !process.is_running_member() || !cluster.are_timers_running(index) {
            self.waited = Duration::ZERO;
            return Ok(());
        }
        let interval = cluster.limits.interval;
        let lacks_peer = node.is_alone() || node.is_isolated();
        let is_overdue = lacks_peer && self.waited > INTERVALS_BEFORE_REPORT * interval;
        require(READINESS, "a node says what it waits for", self.is_reported || !is_overdue)?;
        let has_peer = awaited_peers(&Vec::from_iter(node.snapshot())).next().is_some();
        let is_reason_true = match node.waiting_for() {
            Some(WaitingFor::MemberList) => !lacks_peer,
            Some(WaitingFor::SavedPeer) => lacks_peer && has_peer,
            Some(WaitingFor::Seed) => lacks_peer,
            Some(WaitingFor::DepartedPeers) => node.is_alone(),
            _ => false,
        };
        require(READINESS, "the reason for a wait is true", is_reason_true)?;
        let may_wait = has_peer
            || !node.is_alone()
            || !process.seeds.is_empty()
            || self.waited <= INTERVALS_BEFORE_START * interval;
        require(READINESS, "a node whose peers have all left starts alone", may_wait)?;
        let is_past_timeout =
            process.start_alone_after.is_some_and(|it| self.waited > it + 2 * interval);
        require(
            READINESS,
            "a node starts alone after its timeout",
            !lacks_peer || !is_past_timeout,
        )?;
        self.waited += process.timer_progress(elapsed);
        Ok(())
    }

    /// Checks that responses end a wait for good, whatever the faults. A node that gets none
    /// becomes alone or isolated, which other oracles check.
    fn check_wait_with_peer(&mut self, node: &SimNode) -> Result<(), Violation> {
        let is_waiting = node.lifecycle() == Lifecycle::Alive && !node.is_synchronized();
        let has_relapsed = is_waiting && self.was_ready_with_peer;
        require(READINESS, "only a leave or a lost ID ends readiness", !has_relapsed)?;
        self.was_ready_with_peer |= node.is_synchronized() && !node.is_alone();

        if !is_waiting || node.live_count() > self.longest_list {
            self.intervals_with_ack = 0;
        } else if node.stats().probes_acked > self.probes_acked {
            self.intervals_with_ack += 1;
        }
        self.probes_acked = node.stats().probes_acked;
        self.longest_list = self.longest_list.max(node.live_count());
        require(READINESS, READY_IN_TIME, self.intervals_with_ack <= MAX_INTERVALS_WITH_ACK)
    }

    /// Checks a node that is synchronized although it has never met a peer.
    fn check_founder(&self, cluster: &ClusterView<'_>, index: usize) -> Result<(), Violation> {
        let process = &cluster.processes[index];
        for id in awaited_peers(&process.restored) {
            let mut peers = cluster.processes.iter().filter(|it| it.id == id);
            let has_left = peers.any(|it| it.left_at.or(it.removed_at).is_some());
            let may_start = has_left || process.start_alone_after.is_some();
            require(READINESS, "a node waits for a saved peer that has not left", may_start)?;
        }
        let has_waited = !process.seeds.is_empty()
            || process.restored.iter().any(|it| !matches!(it, SnapshotRecord::Local { .. }));
        require(READINESS, "a node that starts alone warns", self.has_started_alone || !has_waited)
    }
}

/// Returns the peers of a snapshot that had neither left nor announced an absence.
fn awaited_peers(records: &[SnapshotRecord<SimAddress>]) -> impl Iterator<Item = NodeId> {
    let absent = BTreeSet::from_iter(records.iter().filter_map(|record| match *record {
        SnapshotRecord::Absent { id, is_announced: true, .. } => Some(id),
        _ => None,
    }));
    records.iter().filter_map(move |record| match *record {
        SnapshotRecord::Member { id, .. } if !absent.contains(&id) => Some(id),
        _ => None,
    })
}

/// Returns whether no node that lists a live peer is waiting.
pub(crate) fn are_all_with_peers_ready(cluster: &ClusterView<'_>) -> bool {
    !cluster.live_nodes().filter_map(|node| cluster.node(node)).any(waits_with_peer)
}

fn waits_with_peer(node: &SimNode) -> bool {
    // An absent member cannot tell an isolated node which members it has missed.
    let is_absent = |it: Member<'_, _>| it.id == node.id() || it.asleep || !it.status.is_live();
    let lacks_peer = node.is_alone() || (node.is_isolated() && node.members().all(is_absent));
    node.lifecycle() == Lifecycle::Alive && !node.is_synchronized() && !lacks_peer
}
