//! Queries all agents for their statistics, and maps their monotonic clocks onto this agent's
//! clock.
//!
//! An agent writes its response after the query is sent and before the response arrives. As in
//! Cristian's algorithm, the send time and the arrival time bound the offset of that agent's clock,
//! without assuming symmetric delays.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_cluster::Cluster;
use swim_tokio::{MemberInfo, NodeId, Status};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::StatsQueryParams;
use crate::control::extractors::ApiError;
use crate::daemon::stats::{STATS_QUERY, StatsRequest, StatsResponse};
use crate::daemon::{Agent, UNKNOWN_QUERY_RESPONSE};
use crate::print::member_name;

/// The total number of suspicions and deaths to request from all agents. This limit keeps the
/// responses to a few MB.
const INCIDENT_BUDGET: usize = 32_768;
/// The minimum number of suspicions and deaths that each agent is allowed to report, however large
/// the cluster is.
const MIN_INCIDENTS_PER_AGENT: usize = 16;
/// Extra time added to the reporting window when asking agents for their suspicions and deaths.
/// Without this margin, a death at the start of the window would be reported only by the agents
/// that learned of it last.
const WINDOW_MARGIN_MS: u64 = 60_000;
/// The maximum acceptable uncertainty in an agent's clock offset. Above this limit, the agent's
/// clock is read again with a direct request.
const MAX_CLOCK_ERROR_MS: f64 = 10.0;
/// The limit on concurrent clock requests, which is low so that they do not queue behind each
/// other.
const MAX_CONCURRENT_CLOCK_READS: usize = 4;
/// The time limit for starting requests that measure other agents' clock offsets. The clocks with
/// the largest offset error are read first.
const CLOCK_READ_BUDGET: Duration = Duration::from_secs(2);
const CLOCK_READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The assumed worst rate error of a monotonic clock: 50 ppm, the tolerance of a common crystal.
const MAX_DRIFT: f64 = 50e-6;
/// The error caused by rounding the times in responses to whole milliseconds.
const ROUNDING_ERROR_MS: f64 = 1.0;

/// A valid statistics response from one agent.
pub struct AgentStatsReport {
    pub id: NodeId,
    pub name: String,
    pub response: StatsResponse,
    /// When the agent took its statistics. The uptime and ages in its response are relative to this
    /// time.
    pub measured_at: EventTimeBounds,
}

/// The earliest and latest possible time of an event, in milliseconds after the query was sent, on
/// this agent's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct EventTimeBounds {
    pub earliest: f64,
    pub latest: f64,
}

/// Which members the statistics cover. Each list contains sorted member names.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct MemberCoverage {
    /// The number of valid responses, including that of the querying agent.
    pub responded: usize,
    /// Members that did not respond in time, or died, left or restarted during the query.
    pub no_response: Vec<String>,
    /// Members whose response was rejected.
    pub invalid: Vec<String>,
    /// Members that keep no statistics: embedded devices, applications, older agents.
    pub unsupported: Vec<String>,
    /// Members that were not queried because they are dead, including those on the other side of a
    /// partition.
    pub dead: Vec<String>,
    /// Agents that could not report all suspicions and deaths in the requested time window.
    pub truncated: Vec<String>,
}

/// Returns the reports of this agent and of all other agents that respond in time.
///
/// # Errors
///
/// Returns an error if the query cannot be sent.
pub async fn query_all_agents(
    agent: &Agent,
    parameters: StatsQueryParams,
) -> Result<(Vec<AgentStatsReport>, MemberCoverage), ApiError> {
    let swim = &agent.swim;
    let members = swim.members();
    let live = members.iter().filter(|member| member.status.is_live()).count();
    let request = StatsRequest {
        incident_window_ms: parameters.window_ms + WINDOW_MARGIN_MS,
        traffic_window_ms: parameters.traffic_window_ms,
        max_incidents: (INCIDENT_BUDGET / live.max(1)).max(MIN_INCIDENTS_PER_AGENT),
    };
    let sent = Instant::now();
    let mut reports = vec![AgentStatsReport {
        id: swim.id(),
        name: agent.feed.name_or_id(swim.id()),
        response: agent.stats.build_response(&request),
        measured_at: EventTimeBounds::from_bounds(sent, Instant::now(), sent),
    }];
    let mut coverage = MemberCoverage::default();

    let mut query = swim.query("", STATS_QUERY, encode_request(&request)).await?;
    let deadline = sent + Duration::from_millis(parameters.timeout_ms);
    while let Ok(Some(reply)) = timeout_at(deadline, query.next()).await {
        let measured_at = EventTimeBounds::from_bounds(sent, Instant::now(), sent);
        let name = member_name(&reply.from);
        // By convention, applications send an empty response to queries that they do not recognize.
        if reply.payload.is_empty() || *reply.payload == *UNKNOWN_QUERY_RESPONSE.as_bytes() {
            coverage.unsupported.push(name);
            continue;
        }
        match StatsResponse::parse(&reply.payload, &request) {
            Ok(response) => {
                reports.push(AgentStatsReport { id: reply.from.id, name, response, measured_at })
            }
            Err(error) => {
                tracing::info!("ignoring the statistics of {name:?}: {error}");
                coverage.invalid.push(name);
            }
        }
    }
    coverage
        .no_response
        .extend(query.missing().iter().chain(&query.departed_recipients()).map(member_name));
    coverage.unsupported.extend(query.members_without_messaging().iter().map(member_name));
    coverage.finalize_member_lists(&reports, &members);

    refine_clock_offsets(swim, &mut reports, sent).await;
    Ok((reports, coverage))
}

/// Improves imprecise clock offsets by requesting each affected agent's uptime directly. A direct
/// request gives tighter bounds than the broadcast query, whose long response can take much more
/// than one RTT, especially if the agent was paused.
async fn refine_clock_offsets(swim: &Cluster, reports: &mut [AgentStatsReport], origin: Instant) {
    reports.sort_by(|a, b| b.measured_at.max_error().total_cmp(&a.measured_at.max_error()));
    let imprecise = reports.iter().enumerate().filter(|(_, report)| {
        // Only agents that report deaths need a precise clock offset, because no other times are
        // compared between agents.
        let has_deaths = report.response.incidents.iter().any(|it| it.dead_age_ms.is_some());
        has_deaths && report.id != swim.id() && report.measured_at.max_error() > MAX_CLOCK_ERROR_MS
    });
    let imprecise: Vec<_> = imprecise.map(|(index, report)| (index, report.id)).collect();
    let mut waiting = imprecise.into_iter();
    let deadline = Instant::now() + CLOCK_READ_BUDGET;
    let mut reads = JoinSet::new();
    loop {
        while reads.len() < MAX_CONCURRENT_CLOCK_READS
            && Instant::now() < deadline
            && let Some((index, id)) = waiting.next()
        {
            let swim = swim.clone();
            reads.spawn(async move { (index, query_agent_uptime(&swim, id, origin).await) });
        }
        let Some(result) = reads.join_next().await else { return };
        if let Ok((index, Some((uptime_ms, read)))) = result {
            reports[index].narrow_measurement_time_bounds(uptime_ms, read);
        }
    }
}

/// Returns an agent's uptime in milliseconds, and when it was measured.
async fn query_agent_uptime(
    swim: &Cluster,
    id: NodeId,
    origin: Instant,
) -> Option<(u64, EventTimeBounds)> {
    let request = StatsRequest::default();
    let sent = Instant::now();
    let payload =
        swim.request_within(id, STATS_QUERY, encode_request(&request), CLOCK_READ_TIMEOUT).await;
    let read = EventTimeBounds::from_bounds(sent, Instant::now(), origin);
    let response = StatsResponse::parse(&payload.ok()?, &request).ok()?;
    Some((response.uptime_ms, read))
}

fn encode_request(request: &StatsRequest) -> Vec<u8> {
    // Serializing a request to JSON cannot fail.
    serde_json::to_vec(request).unwrap_or_default()
}

impl MemberCoverage {
    fn finalize_member_lists(&mut self, reports: &[AgentStatsReport], members: &[MemberInfo]) {
        self.responded = reports.len();
        let dead = members.iter().filter(|member| member.status == Status::Dead);
        self.dead = dead.map(member_name).collect();
        let truncated = reports.iter().filter(|report| report.response.is_truncated);
        self.truncated = truncated.map(|report| report.name.clone()).collect();
        self.no_response.sort();
        self.invalid.sort();
        self.unsupported.sort();
        self.dead.sort();
        self.truncated.sort();
    }
}

impl AgentStatsReport {
    /// Returns when an event happened on the local clock, given how long ago the remote agent says
    /// it happened.
    pub fn age_to_local_time(&self, age_ms: u64) -> EventTimeBounds {
        self.measured_at.shift_back_with_drift(age_ms as f64)
    }

    /// Makes the estimate of when the agent took its statistics (`measured_at`) more precise, using
    /// a later reading of its uptime.
    pub fn narrow_measurement_time_bounds(&mut self, uptime_ms: u64, read: EventTimeBounds) {
        let implied = read.shift_back_with_drift(uptime_ms as f64 - self.response.uptime_ms as f64);
        let earliest = self.measured_at.earliest.max(implied.earliest);
        let latest = self.measured_at.latest.min(implied.latest);
        // The readings contradict each other if the agent has restarted in between.
        if earliest <= latest {
            self.measured_at = EventTimeBounds { earliest, latest };
        }
    }
}

impl EventTimeBounds {
    pub fn midpoint(self) -> f64 {
        self.earliest.midpoint(self.latest)
    }

    /// Returns the largest possible distance from the midpoint.
    pub fn max_error(self) -> f64 {
        (self.latest - self.earliest) / 2.0
    }

    fn from_bounds(earliest: Instant, latest: Instant, origin: Instant) -> Self {
        Self {
            earliest: (earliest - origin).as_secs_f64() * 1e3,
            latest: (latest - origin).as_secs_f64() * 1e3,
        }
    }

    /// Moves the bounds back by `elapsed_ms`, a duration measured on another agent's clock. Widens
    /// the bounds to allow for clock drift and rounding.
    fn shift_back_with_drift(self, elapsed_ms: f64) -> Self {
        let error = elapsed_ms.abs() * MAX_DRIFT + ROUNDING_ERROR_MS;
        Self {
            earliest: self.earliest - elapsed_ms - error,
            latest: self.latest - elapsed_ms + error,
        }
    }
}
