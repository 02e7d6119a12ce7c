//! The statistics that each agent records for `swim stats`: its traffic, and the suspicions and
//! deaths it has observed. All times are in milliseconds of uptime, measured on the monotonic
//! clock.

mod incident_log;
mod query_types;
mod traffic_log;

use std::sync::{Arc, Mutex};
use std::time::Instant;

use swim_cluster::Cluster;
use swim_tokio::Update;

use super::lock;
use crate::daemon::poll_interval::new_poll_interval;
use crate::unix_time::duration_to_ms;
use incident_log::{FalsePositives, IncidentLog};
#[cfg(test)]
pub use query_types::Incident;
pub use query_types::{IncidentOutcome, STATS_QUERY, StatsRequest, StatsResponse};
use traffic_log::TrafficLog;
pub use traffic_log::{MAX_TRAFFIC_WINDOW, TrafficCounters};

/// Records the statistics of this agent, and responds to [`STATS_QUERY`] queries. Clones share the
/// state.
#[derive(Clone)]
pub struct StatsRecorder {
    swim: Cluster,
    started: Instant,
    incidents: Arc<Mutex<IncidentLog>>,
    traffic: Arc<Mutex<TrafficLog>>,
}

impl StatsRecorder {
    /// Spawns the task that samples the traffic counters.
    pub fn start(swim: Cluster, started: Instant) -> Self {
        let recorder = Self { swim, started, incidents: Arc::default(), traffic: Arc::default() };
        tokio::spawn(recorder.clone().sample_traffic());
        recorder
    }

    /// Updates the incident log from a membership update.
    pub fn update_incident_log(&self, update: &Update) {
        lock(&self.incidents).record_update(update, self.uptime_ms());
    }

    /// Returns the false positives that this agent has observed since it started.
    pub fn false_positives(&self) -> FalsePositives {
        lock(&self.incidents).false_positives()
    }

    /// Returns the response to a [`STATS_QUERY`] query, or an empty response if the payload is not
    /// a valid request.
    pub fn respond_to(&self, payload: &[u8]) -> Vec<u8> {
        let Ok(request) = serde_json::from_slice(payload) else { return Vec::new() };
        // Serializing the response cannot fail.
        serde_json::to_vec(&self.build_response(&request)).unwrap_or_default()
    }

    /// Returns this agent's statistics.
    pub fn build_response(&self, request: &StatsRequest) -> StatsResponse {
        let uptime_ms = self.uptime_ms();
        let totals = self.traffic_totals();
        let traffic =
            lock(&self.traffic).traffic_in_window(request.traffic_window_ms, totals, uptime_ms);
        let (incidents, is_truncated) = lock(&self.incidents).recent_incidents(request, uptime_ms);
        StatsResponse { uptime_ms, traffic, incidents, is_truncated }
    }

    async fn sample_traffic(self) {
        let mut ticks = new_poll_interval();
        loop {
            ticks.tick().await;
            lock(&self.traffic).push(self.traffic_totals(), self.uptime_ms());
        }
    }

    fn traffic_totals(&self) -> TrafficCounters {
        let counters = self.swim.socket_stats();
        TrafficCounters {
            membership_packets: counters.membership_packets_sent,
            membership_bytes: counters.membership_bytes_sent,
            layer_packets: counters.layer_packets_sent,
            layer_bytes: counters.layer_bytes_sent,
        }
    }

    fn uptime_ms(&self) -> u64 {
        duration_to_ms(self.started.elapsed())
    }
}
