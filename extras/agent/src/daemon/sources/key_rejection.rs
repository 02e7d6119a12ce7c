//! Detects that no other member accepts this agent's primary key. The library reports each
//! rejecting node separately, and one rejection does not show which side missed a key rotation.

use std::net::SocketAddr;
use std::time::Duration;

use swim_tokio::Stats;
use tokio::time::{Instant, Interval};

use crate::agent_event::AgentEvent;
use crate::daemon::Agent;
use crate::daemon::poll_interval::new_poll_interval;

/// The number of probes that must fail before the agent's key counts as rejected, if earlier probes
/// were acked.
const MIN_FAILED_PROBES: u64 = 2;
/// If no new rejection arrives within this time, the other members are presumed gone.
const MAX_REPORT_AGE: Duration = Duration::from_secs(300);

/// After a member rejects this agent's packets, polls whether any other member still acks probes.
pub struct KeyRejectionDetector {
    agent: Agent,
    report: Option<KeyRejectionReport>,
    poll_timer: Interval,
}

/// The latest report of a member or seed that rejects this agent's packets.
struct KeyRejectionReport {
    reason: String,
    at: Instant,
    /// The counts of acked and failed probes at the time of the first key rejection, for comparison
    /// with later counts.
    baseline: Option<(u64, u64)>,
}

impl KeyRejectionDetector {
    pub fn new(agent: &Agent) -> Self {
        Self { agent: agent.clone(), report: None, poll_timer: new_poll_interval() }
    }

    /// Records a `PacketsRejected` event. A rejection counts only if it was authenticated with one
    /// of this agent's keys, because any host can forge an unauthenticated packet, even in the name
    /// of a member that is down.
    pub fn record_event(&mut self, event: &AgentEvent) {
        let AgentEvent::PacketsRejected { key_id, from, local_key, .. } = event else { return };
        let reason = match local_key {
            Some(_) => format!(
                "the other members reject this agent's key and encrypt with {key_id}. On this \
                 host, run: swim keys --use {key_id} --local-only"
            ),
            None => "the other members reject cleartext: see --encryption".to_owned(),
        };
        if self.is_member_or_seed(*from) {
            let baseline = self.report.take().and_then(|report| report.baseline);
            self.report = Some(KeyRejectionReport { reason, at: Instant::now(), baseline });
        }
    }

    /// Waits until the cluster starts or stops rejecting this agent's key. Cancel safe.
    pub async fn next_event(&mut self) -> AgentEvent {
        loop {
            self.poll_timer.tick().await;
            if self.report.is_none() || self.agent.swim.is_closed() {
                continue;
            }
            let stats = self.agent.swim.stats();
            let reason = self.rejection_reason(&stats);
            let was_rejected = self.agent.feed.readiness.set_key_rejection(reason.clone());
            match reason {
                Some(reason) if !was_rejected => return AgentEvent::KeyRejected { reason },
                None if was_rejected => return AgentEvent::KeyAccepted,
                _ => {}
            }
        }
    }

    /// Returns the reason if the agent's key counts as rejected. Clears the report if a probe was
    /// acked since then, or if the report has expired.
    fn rejection_reason(&mut self, stats: &Stats) -> Option<String> {
        let report = self.report.as_mut()?;
        let (acked, failed) = (stats.probes_acked, stats.probes_failed);
        let before = *report.baseline.get_or_insert((acked, failed));
        if acked > before.0 || report.at.elapsed() > MAX_REPORT_AGE {
            self.report = None;
            return None;
        }
        let has_failed = acked == 0 || failed >= before.1 + MIN_FAILED_PROBES;
        has_failed.then(|| report.reason.clone())
    }

    fn is_member_or_seed(&self, address: SocketAddr) -> bool {
        let members = self.agent.swim.members();
        members.iter().any(|member| member.address == Some(address))
            || self.agent.swim.seeds().iter().any(|seed| seed.addresses.contains(&address))
    }
}
