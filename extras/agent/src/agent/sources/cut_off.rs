//! Finds out that no other member accepts the key with which this agent encrypts. The library
//! reports single nodes that reject it: one of many may have missed a change, or this agent has.

use std::net::SocketAddr;
use std::time::Duration;

use swim_tokio::Stats;
use tokio::time::{Instant, Interval};

use super::polls;
use crate::agent::Agent;
use crate::report::AgentEvent;

/// Probes that fail before the agent counts as cut off, if others have answered earlier ones.
const FAILURES_MIN: u64 = 2;
/// Without new reports for this time, the other members have gone.
const REPORT_AGE_MAX: Duration = Duration::from_secs(300);

/// Polls whether other members answer, after one of them has rejected packets of this agent.
pub struct CutOff {
    agent: Agent,
    report: Option<MismatchReport>,
    polls: Interval,
}

/// The latest report about a member or a seed that rejects packets of this agent.
struct MismatchReport {
    reason: String,
    at: Instant,
    /// Probes that were answered, and that failed, when the first report came.
    before: Option<(u64, u64)>,
}

impl CutOff {
    pub fn new(agent: &Agent) -> Self {
        Self { agent: agent.clone(), report: None, polls: polls() }
    }

    /// Only packets under a key of this agent count: any host can send others, also in the name of
    /// a member that is down.
    pub fn note(&mut self, event: &AgentEvent) {
        let AgentEvent::PacketsRejected { key_id, from, own_key, .. } = event else { return };
        let reason = match own_key {
            Some(_) => format!(
                "the other members reject its key, and encrypt with {key_id}. Run here: swim keys \
                 --use {key_id} --local-only"
            ),
            None => "the other members reject cleartext: see --encryption".to_owned(),
        };
        if self.is_known(*from) {
            let before = self.report.take().and_then(|report| report.before);
            self.report = Some(MismatchReport { reason, at: Instant::now(), before });
        }
    }

    /// The next time that the agent is cut off, or not any more. Cancel safe.
    pub async fn next(&mut self) -> AgentEvent {
        loop {
            self.polls.tick().await;
            if self.report.is_none() {
                continue;
            }
            let Ok(stats) = self.agent.swim.diagnostics().stats().await else { continue };
            let reason = self.check(&stats);
            let was_cut_off = self.agent.feed.readiness.set_cut_off(reason.clone());
            match reason {
                Some(reason) if !was_cut_off => return AgentEvent::CutOff { reason },
                None if was_cut_off => return AgentEvent::CutOffEnded,
                _ => {}
            }
        }
    }

    /// Why the agent is cut off. Ends the report if a member has answered since.
    fn check(&mut self, stats: &Stats) -> Option<String> {
        let report = self.report.as_mut()?;
        let (acked, failed) = (stats.probes_acked, stats.probes_failed);
        let before = *report.before.get_or_insert((acked, failed));
        if acked > before.0 || report.at.elapsed() > REPORT_AGE_MAX {
            self.report = None;
            return None;
        }
        let has_failed = acked == 0 || failed >= before.1 + FAILURES_MIN;
        has_failed.then(|| report.reason.clone())
    }

    fn is_known(&self, address: SocketAddr) -> bool {
        let members = self.agent.swim.members();
        members.iter().any(|member| member.address == Some(address))
            || self.agent.swim.seeds().iter().any(|seed| seed.addresses.contains(&address))
    }
}
