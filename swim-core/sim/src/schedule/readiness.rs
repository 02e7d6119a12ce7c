//! Checks the rule "Readiness": a node waits for its seeds and saved peers, says what it waits for,
//! and stops waiting when nothing is left to wait for.

use core::time::Duration;

use swim_protocol::driver::{SnapshotRecord, WaitingFor};
use swim_protocol::{Event, Warning};

use super::observers::require;
use crate::cluster::Cluster;
use crate::oracle::Violation;
use crate::rule::READINESS;
use crate::scenario::SimAddress;

/// The time until a wait is reported, and until one for departed peers ends, in probe intervals.
/// Each has a margin for the checks, which run once per interval.
const INTERVALS_BEFORE_REPORT: u32 = 30 + 3;
const INTERVALS_BEFORE_START: u32 = 20 + 3;

/// What has been observed of the waits of one process.
#[derive(Clone, Debug, Default)]
pub(super) struct Waits {
    /// For how long the node has waited while its timers ran and its members stayed the same.
    waited: Duration,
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
            _ => self.waited = Duration::ZERO,
        }
        self.has_met_peer |= matches!(event, Event::JoinAccepted { .. } | Event::MemberJoined(_));
    }

    /// Checks a node, `elapsed` after its last check.
    pub fn check(
        &mut self,
        cluster: &Cluster,
        index: usize,
        elapsed: Duration,
    ) -> Result<(), Violation> {
        let Some(node) = cluster.node(index) else { return Ok(()) };
        let process = &cluster.processes[index];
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
        let is_overdue = self.waited > INTERVALS_BEFORE_REPORT * interval;
        require(READINESS, "a node says what it waits for", self.is_reported || !is_overdue)?;
        let has_peer = node.snapshot().any(|it| matches!(it, SnapshotRecord::Member { .. }));
        let is_reason_true = match node.waiting_for() {
            Some(WaitingFor::MemberList) => true,
            Some(WaitingFor::SavedPeer) => node.is_alone() && has_peer,
            Some(WaitingFor::Seed | WaitingFor::DepartedPeers) => node.is_alone(),
            _ => false,
        };
        require(READINESS, "the reason for a wait is true", is_reason_true)?;
        let may_wait = has_peer
            || !process.seeds.is_empty()
            || self.waited <= INTERVALS_BEFORE_START * interval;
        require(READINESS, "a node whose peers have all left starts alone", may_wait)?;
        self.waited += elapsed;
        Ok(())
    }

    /// Checks a node that is synchronized although it has never met a peer.
    fn check_founder(&self, cluster: &Cluster, index: usize) -> Result<(), Violation> {
        let process = &cluster.processes[index];
        for record in &process.restored {
            if let SnapshotRecord::Member { id, .. } = *record {
                let has_left =
                    cluster.processes.iter().any(|it| it.id == id && it.left_at.is_some());
                require(READINESS, "a node waits for a saved peer that has not left", has_left)?;
            }
        }
        let has_waited = !process.seeds.is_empty()
            || process.restored.iter().any(|it| !matches!(it, SnapshotRecord::Local { .. }));
        require(READINESS, "a node that starts alone warns", self.has_started_alone || !has_waited)
    }
}
