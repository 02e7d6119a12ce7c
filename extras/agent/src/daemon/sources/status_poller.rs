//! Polls once per second for status changes that the swim library does not report as events, such
//! as seed failures and disk errors.

use std::collections::{BTreeMap, VecDeque};
use std::mem::replace;
use std::net::SocketAddr;

use swim_cluster::Cluster;
use swim_cluster::error::DataError;
use swim_tokio::diagnostics::Stats;
use swim_tokio::net::{JoinFailure, NotSentReason, Seed};
use tokio::time::Interval;

use crate::agent_event::AgentEvent;
use crate::daemon::feed::EventFeed;
use crate::daemon::handlers::reap_orphans;
use crate::daemon::poll_interval::new_poll_interval;
use crate::print::PUBLIC_ADDRESS_ADVICE;

/// Detects changes by comparing the node's status with the last reported status.
pub struct StatusPoller {
    swim: Cluster,
    feed: EventFeed,
    /// The readiness that was last reported, if any.
    was_ready: Option<bool>,
    poll_timer: Interval,
    pending: VecDeque<AgentEvent>,
    advertised: SocketAddr,
    seed_errors: BTreeMap<Seed, JoinFailure>,
    data_errors: ReportedDataErrors,
    /// The number of expired tombstones at the last poll.
    reaped: u64,
}

impl StatusPoller {
    /// Starts joining through all seeds in the background, retrying indefinitely.
    pub async fn start_joining(swim: Cluster, feed: EventFeed, seeds: Vec<Seed>) -> Self {
        let advertised = swim.advertised_addr();
        for seed in &seeds {
            tracing::info!("joining {seed}");
        }
        // This fails only if the agent is already leaving or has stopped, and needs no seeds then.
        let skipped = swim.add_seeds(seeds).await.unwrap_or_default();
        let pending =
            skipped.into_iter().filter_map(|(seed, why)| seed_failure_event(&seed, &why)).collect();
        let (polls, seed_errors) = (new_poll_interval(), BTreeMap::new());
        Self {
            swim,
            feed,
            was_ready: None,
            poll_timer: polls,
            pending,
            advertised,
            seed_errors,
            data_errors: ReportedDataErrors::default(),
            reaped: 0,
        }
    }

    /// Waits for the next change. Never resolves once the node has stopped. Cancel safe.
    pub async fn next_event(&mut self) -> AgentEvent {
        loop {
            if let Some(event) = self.pending.pop_front() {
                return event;
            }
            tokio::select! {
                _ = self.poll_timer.tick() => {}
                () = self.feed.wait_synchronized(), if !self.feed.is_synchronized() => {}
            }
            reap_orphans();
            if !self.swim.is_closed() {
                let stats = self.swim.diagnostics().stats();
                self.detect_changes(&stats);
            }
        }
    }

    fn detect_changes(&mut self, stats: &Stats) {
        let address = self.swim.advertised_addr();
        if address != self.advertised {
            let previous = replace(&mut self.advertised, address);
            self.pending.push_back(AgentEvent::AddressChanged { address, previous });
        }
        let error = self.swim.data_error();
        self.pending.extend(self.data_errors.update(error));
        let members = stats.reaped - replace(&mut self.reaped, stats.reaped);
        if members > 0 {
            self.pending.push_back(AgentEvent::TombstonesExpired { members });
        }
        self.detect_seed_failures();
        self.detect_readiness_change();
    }

    fn detect_seed_failures(&mut self) {
        for status in self.swim.seeds() {
            let Some(error) = status.last_error else {
                self.seed_errors.remove(&status.seed);
                continue;
            };
            if self.seed_errors.get(&status.seed) != Some(&error) {
                self.pending.extend(seed_failure_event(&status.seed, &error));
                self.seed_errors.insert(status.seed, error);
            }
        }
    }

    fn detect_readiness_change(&mut self) {
        let readiness = self.feed.readiness.check(&self.swim);
        let is_starting = self.was_ready.is_none() && self.feed.is_starting();
        if self.was_ready == Some(readiness.is_ok()) || (readiness.is_err() && is_starting) {
            return;
        }
        self.was_ready = Some(readiness.is_ok());
        self.pending.push_back(match readiness {
            Ok(()) => AgentEvent::Ready,
            Err(reason) => AgentEvent::NotReady { reason },
        });
    }
}

/// Ensures that a persisting error in the data directory is reported only once.
#[derive(Default)]
struct ReportedDataErrors(Vec<DataError>);

impl ReportedDataErrors {
    /// Returns an event if the `current` error has not been reported yet.
    fn update(&mut self, current: Option<DataError>) -> Option<AgentEvent> {
        // A write can fail again after a recovery. The other errors describe what was found at
        // startup, and are not new when they reappear after a failed write.
        self.0.retain(|error| {
            !matches!(error, DataError::WriteFailed { .. }) || current.as_ref() == Some(error)
        });
        let error = current?;
        if self.0.contains(&error) {
            return None;
        }
        let reason = error.to_string();
        self.0.push(error);
        Some(AgentEvent::DataError { reason })
    }
}

fn seed_failure_event(seed: &Seed, error: &JoinFailure) -> Option<AgentEvent> {
    let seed = seed.to_string();
    match error {
        // The library emits its own events for these failures.
        JoinFailure::Rejected(_)
        | JoinFailure::UnknownKey(_)
        | JoinFailure::PacketsRejected(_)
        | JoinFailure::AddressUnreachable { .. }
        | JoinFailure::IdLost { .. }
        | JoinFailure::NoResponse => None,
        JoinFailure::NotSent(NotSentReason::PublicAddress) => Some(AgentEvent::SeedSkipped {
            seed,
            reason: format!(
                "its address is public, and this agent accepts cleartext; {PUBLIC_ADDRESS_ADVICE}"
            ),
        }),
        JoinFailure::LocalAddress => Some(AgentEvent::SeedIsSelf { seed }),
        JoinFailure::Hairpin => Some(AgentEvent::SeedHairpin { seed }),
        JoinFailure::NotSent(NotSentReason::BoundToLoopback(_)) => {
            Some(AgentEvent::SeedSendFailed {
                seed,
                reason: format!("{error}; remove --bind, or set another address"),
            })
        }
        JoinFailure::NotSent(NotSentReason::Io(_)) => Some(AgentEvent::SeedSendFailed {
            seed,
            reason: format!("{error}; check this host's routes and firewall"),
        }),
        JoinFailure::Unresolved(why) => {
            Some(AgentEvent::SeedUnresolved { seed, reason: why.to_string() })
        }
        other => Some(AgentEvent::SeedSkipped { seed, reason: other.to_string() }),
    }
}

#[cfg(test)]
mod tests {
    use swim_tokio::encryption::KeyId;
    use swim_tokio::net::{RejectReason, ResolveError};

    use super::*;

    #[test]
    fn a_persisting_data_error_is_reported_once() {
        let error = DataError::StateIgnored {
            path: "a".into(),
            moved_to: "b".into(),
            reason: "corrupt".into(),
        };
        let mut reported = ReportedDataErrors::default();
        assert!(reported.update(Some(error.clone())).is_some());
        for current in [Some(error.clone()), None, Some(error)] {
            assert_eq!(reported.update(current), None);
        }
    }

    #[test]
    fn only_errors_without_a_library_event_are_reported() {
        let seed = Seed::from("db:7946");
        for (error, event) in [
            (JoinFailure::Rejected(RejectReason::OtherCluster), None),
            (JoinFailure::UnknownKey(KeyId(7)), None),
            (JoinFailure::LocalAddress, Some(AgentEvent::SeedIsSelf { seed: "db:7946".into() })),
            (JoinFailure::NoResponse, None),
            (
                JoinFailure::Unresolved(ResolveError::NoAddress),
                Some(AgentEvent::SeedUnresolved {
                    seed: "db:7946".into(),
                    reason: "has no address".into(),
                }),
            ),
        ] {
            assert_eq!(seed_failure_event(&seed, &error), event);
        }
    }
}
