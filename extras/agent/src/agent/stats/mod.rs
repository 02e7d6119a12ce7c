//! What each agent records for `swim stats`: its traffic, and the suspicions and deaths it has
//! seen. All times are milliseconds of uptime, on the monotonic clock.

mod incidents;
mod query;
mod traffic;

use std::sync::{Arc, Mutex};
use std::time::Instant;

use swim_tokio::{Swim, Update};

use super::lock;
use super::sources::polls;
use crate::clock::millis;
use incidents::{FalsePositives, IncidentLog};
#[cfg(test)]
pub use query::Incident;
pub use query::{Outcome, STATS, StatsRequest, StatsResponse};
use traffic::TrafficLog;
pub use traffic::{MAX_TRAFFIC_WINDOW, Traffic};

/// Records the statistics of this agent, and responds to [`STATS`] queries. Clones share the state.
#[derive(Clone)]
pub struct StatsRecorder {
    swim: Swim,
    started: Instant,
    incidents: Arc<Mutex<IncidentLog>>,
    traffic: Arc<Mutex<TrafficLog>>,
}

impl StatsRecorder {
    /// Spawns the task that samples the traffic counters.
    pub fn start(swim: Swim, started: Instant) -> Self {
        let recorder = Self { swim, started, incidents: Arc::default(), traffic: Arc::default() };
        tokio::spawn(recorder.clone().sample_traffic());
        recorder
    }

    /// Records what a membership event says about suspicions and deaths.
    pub fn note(&self, update: &Update) {
        lock(&self.incidents).note(update, self.uptime_ms());
    }

    /// The false positives that this agent has seen since it started.
    pub fn false_positives(&self) -> FalsePositives {
        lock(&self.incidents).false_positives()
    }

    /// The response to the payload of a [`STATS`] query. Empty if the payload is not a request.
    pub fn respond_to(&self, payload: &[u8]) -> Vec<u8> {
        let Ok(request) = serde_json::from_slice(payload) else { return Vec::new() };
        // A response can always be written as JSON.
        serde_json::to_vec(&self.response(&request)).unwrap_or_default()
    }

    /// The statistics of this agent.
    pub fn response(&self, request: &StatsRequest) -> StatsResponse {
        let uptime_ms = self.uptime_ms();
        let totals = self.traffic_totals();
        let traffic = lock(&self.traffic).recent(request.traffic_window_ms, totals, uptime_ms);
        let (incidents, is_truncated) = lock(&self.incidents).recent(request, uptime_ms);
        StatsResponse { uptime_ms, traffic, incidents, is_truncated }
    }

    async fn sample_traffic(self) {
        let mut ticks = polls();
        loop {
            ticks.tick().await;
            lock(&self.traffic).push(self.traffic_totals(), self.uptime_ms());
        }
    }

    fn traffic_totals(&self) -> Traffic {
        let counters = self.swim.diagnostics().socket_stats();
        Traffic {
            membership_packets: counters.membership_packets_sent,
            membership_bytes: counters.membership_bytes_sent,
            layer_packets: counters.layer_packets_sent,
            layer_bytes: counters.layer_bytes_sent,
        }
    }

    fn uptime_ms(&self) -> u64 {
        millis(self.started.elapsed())
    }
}
