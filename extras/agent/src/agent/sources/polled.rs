//! Changes for which the library has no event. The agent looks for them every second.

use std::collections::{BTreeMap, VecDeque};
use std::mem::replace;
use std::net::SocketAddr;

use swim_tokio::{DataError, JoinFailure, Seed, Stats, Swim};
use swim_trace::Stopped;
use tokio::time::Interval;

use super::polls;
use crate::agent::handlers::reap_orphans;
use crate::report::AgentEvent;

/// What was reported last.
pub struct Polled {
    swim: Swim,
    polls: Interval,
    pending: VecDeque<AgentEvent>,
    advertised: SocketAddr,
    seed_errors: BTreeMap<Seed, JoinFailure>,
    data_error: Option<DataError>,
    /// How many tombstones have expired.
    reaped: u64,
    has_trace_ended: bool,
}

impl Polled {
    /// Joins through every seed for as long as it takes.
    pub async fn join(swim: Swim, seeds: Vec<Seed>) -> Self {
        let advertised = swim.advertised();
        for seed in &seeds {
            tracing::info!("joining {seed}");
        }
        let skipped = swim.keep_joining(seeds).await;
        let pending = skipped.into_iter().filter_map(|(seed, why)| event_of(&seed, &why)).collect();
        let (polls, seed_errors) = (polls(), BTreeMap::new());
        let (data_error, reaped, has_trace_ended) = (None, 0, false);
        Self { swim, polls, pending, advertised, seed_errors, data_error, reaped, has_trace_ended }
    }

    /// The next change. Never resolves once the node has ended. Cancel safe.
    pub async fn next(&mut self) -> AgentEvent {
        loop {
            if let Some(event) = self.pending.pop_front() {
                return event;
            }
            self.polls.tick().await;
            reap_orphans();
            if let Ok(stats) = self.swim.diagnostics().stats().await {
                self.poll(&stats);
            }
        }
    }

    fn poll(&mut self, stats: &Stats) {
        let address = self.swim.advertised();
        if address != self.advertised {
            let previous = replace(&mut self.advertised, address);
            self.pending.push_back(AgentEvent::AddressChanged { address, previous });
        }
        let error = self.swim.diagnostics().data_error();
        if error != self.data_error {
            let reason = error.as_ref().map(ToString::to_string);
            self.pending.extend(reason.map(|reason| AgentEvent::DataError { reason }));
            self.data_error = error;
        }
        let members = stats.reaped - replace(&mut self.reaped, stats.reaped);
        if members > 0 {
            self.pending.push_back(AgentEvent::TombstonesExpired { members });
        }
        let stopped =
            self.swim.diagnostics().trace_progress().and_then(|progress| progress.stopped);
        if let Some(reason) = stopped.and_then(end_of_trace)
            && !replace(&mut self.has_trace_ended, true)
        {
            self.pending.push_back(AgentEvent::TraceEnded { reason });
        }
        self.poll_seeds();
    }

    fn poll_seeds(&mut self) {
        for status in self.swim.seeds() {
            let Some(error) = status.last_error else {
                self.seed_errors.remove(&status.seed);
                continue;
            };
            if self.seed_errors.get(&status.seed) != Some(&error) {
                self.pending.extend(event_of(&status.seed, &error));
                self.seed_errors.insert(status.seed, error);
            }
        }
    }
}

/// `None` if the trace ended with the agent.
fn end_of_trace(stopped: Stopped) -> Option<String> {
    match stopped {
        Stopped::Closed => None,
        Stopped::Full => Some("the file has reached --trace-len-max".to_owned()),
        Stopped::Failed(kind) => Some(format!("cannot write the file: {kind}")),
        _ => Some("an entry is too long for the format".to_owned()),
    }
}

fn event_of(seed: &Seed, error: &JoinFailure) -> Option<AgentEvent> {
    let seed = seed.to_string();
    match error {
        // The library has events for these.
        JoinFailure::Rejected(_)
        | JoinFailure::UnknownKey(_)
        | JoinFailure::PacketsRejected(_)
        | JoinFailure::AddressUnreachable { .. }
        | JoinFailure::NoAnswer => None,
        JoinFailure::OwnAddress => Some(AgentEvent::SeedIsSelf { seed }),
        JoinFailure::LeadsBack => Some(AgentEvent::SeedLeadsBack { seed }),
        JoinFailure::OnLoopback(_) => Some(AgentEvent::SeedNotSent {
            seed,
            reason: format!("{error}; remove --bind, or set another address"),
        }),
        JoinFailure::NotSent(_) => Some(AgentEvent::SeedNotSent {
            seed,
            reason: format!("{error}; check its routes and its own firewall"),
        }),
        JoinFailure::Unresolved(why) => {
            Some(AgentEvent::SeedUnresolved { seed, reason: why.to_string() })
        }
        other => Some(AgentEvent::SeedSkipped { seed, reason: other.to_string() }),
    }
}

#[cfg(test)]
mod tests {
    use swim_tokio::{KeyId, RejectReason, ResolveError};

    use super::*;

    #[test]
    fn only_errors_without_an_event_of_the_library_are_reported() {
        let seed = Seed::from("db:7946");
        for (error, event) in [
            (JoinFailure::Rejected(RejectReason::OtherCluster), None),
            (JoinFailure::UnknownKey(KeyId(7)), None),
            (JoinFailure::OwnAddress, Some(AgentEvent::SeedIsSelf { seed: "db:7946".into() })),
            (JoinFailure::NoAnswer, None),
            (
                JoinFailure::Unresolved(ResolveError::NoAddress),
                Some(AgentEvent::SeedUnresolved {
                    seed: "db:7946".into(),
                    reason: "has no address".into(),
                }),
            ),
        ] {
            assert_eq!(event_of(&seed, &error), event);
        }
    }
}
