//! The decisions of the member and their reasons: all in the log and the history, refutations and
//! long stalls as events too.

use std::net::SocketAddr;
use std::time::Duration;

use swim_tokio::{Closed, Decision, Decisions};
use tokio::time::{Instant, sleep_until};

use crate::agent::{Agent, Feed};
use crate::clock::millis;
use crate::print::{Reasons, subject};
use crate::report::AgentEvent;

/// Time from a refutation to its event. Further refutations within this time are combined into one
/// event. The accuser may be a new member, whose name arrives within this time.
const REFUTED_DELAY: Duration = Duration::from_secs(1);
/// Shorter stalls are common on a busy machine, and no event.
const STALL_MIN: Duration = Duration::from_secs(1);

/// Logs the decisions of the agent's member.
pub struct DecisionLog {
    feed: Feed,
    reasons: Reasons,
    decisions: Decisions,
    /// The latest refutation without an event, and when the event is due.
    refuted: Option<(Decision<SocketAddr>, Instant)>,
}

impl DecisionLog {
    /// Subscribes to the decisions from now on.
    ///
    /// # Errors
    ///
    /// The node has ended.
    pub async fn new(agent: &Agent) -> Result<Self, Closed> {
        let (swim, feed) = (agent.swim.clone(), agent.feed.clone());
        let decisions = swim.diagnostics().decisions().await?;
        Ok(Self { feed, reasons: Reasons(swim), decisions, refuted: None })
    }

    /// The next refutation or long stall. Logs all decisions before it. Cancel safe.
    pub async fn next(&mut self) -> AgentEvent {
        loop {
            let due = self.refuted.as_ref().map_or_else(Instant::now, |&(_, due)| due);
            tokio::select! {
                decision = self.decisions.next() => match decision {
                    Some(decision) => {
                        self.log(decision);
                        if let Some(event) = stall(&decision) {
                            return event;
                        }
                    }
                    None => std::future::pending().await,
                },
                () = sleep_until(due), if self.refuted.is_some() => {
                    let refuted = self.refuted.take();
                    if let Some(event) = refuted.and_then(|(it, _)| self.refutation(&it)) {
                        return event;
                    }
                }
            }
        }
    }

    fn log(&mut self, decision: Decision<SocketAddr>) {
        tracing::debug!("{}", self.explain(&decision));
        if let Some(member) = subject(&decision, self.reasons.0.id()) {
            self.feed.note_decision(member, decision);
        }
        if matches!(decision, Decision::Refuted { .. }) {
            let due = self.refuted.as_ref().map(|&(_, due)| due);
            let due = due.unwrap_or_else(|| Instant::now() + REFUTED_DELAY);
            self.refuted = Some((decision, due));
        }
    }

    /// The event of a refutation.
    fn refutation(&self, decision: &Decision<SocketAddr>) -> Option<AgentEvent> {
        let Decision::Refuted { claimed, incarnation, accusers, by } = *decision else {
            return None;
        };
        let (by, incarnation) = (self.reasons.accusers(&accusers, by), incarnation.number());
        Some(AgentEvent::Refuted { incarnation, claimed, by })
    }

    /// A decision with the name of its subject.
    fn explain(&self, decision: &Decision<SocketAddr>) -> String {
        let text = self.reasons.text(decision);
        match (decision, subject(decision, self.reasons.0.id())) {
            (Decision::Refuted { .. }, _) | (_, None) => text,
            (_, Some(member)) => format!("{}: {text}", self.reasons.name(member)),
        }
    }
}

fn stall(decision: &Decision<SocketAddr>) -> Option<AgentEvent> {
    match *decision {
        Decision::Stalled { lateness } if lateness >= STALL_MIN => {
            Some(AgentEvent::Stalled { ms: millis(lateness) })
        }
        _ => None,
    }
}
