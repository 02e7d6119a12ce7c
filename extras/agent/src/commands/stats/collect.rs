//! Queries all agents, and relates their monotonic clocks to that of this agent.
//!
//! An agent writes its response after the query was sent and before the response arrives. That
//! bounds the offset of its clock, as in Cristian's algorithm, without assuming symmetric delays.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_tokio::{MemberInfo, NodeId, Status, Swim};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::Parameters;
use crate::agent::stats::{STATS, StatsRequest, StatsResponse};
use crate::agent::{Agent, UNKNOWN};
use crate::control::input::Refusal;
use crate::print::name_of;

/// The incidents requested from all agents together, which bounds the responses to a few MB.
const INCIDENT_BUDGET: usize = 32_768;
/// Each agent may report this many incidents, however large the cluster is.
const MIN_INCIDENTS_PER_AGENT: usize = 16;
/// Agents report this much more than the window. Otherwise a death at the start of the window would
/// be reported only by those that learned of it last.
const WINDOW_MARGIN_MS: u64 = 60_000;
/// A clock whose offset is less certain than this is read again with a direct request.
const MAX_CLOCK_ERROR_MS: f64 = 10.0;
/// Few direct requests are in flight at a time, so that they do not queue behind each other.
const MAX_CONCURRENT_CLOCK_READS: usize = 4;
/// No further clock is read after this time. The least certain ones come first.
const CLOCK_READ_BUDGET: Duration = Duration::from_secs(2);
const CLOCK_READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The assumed worst rate error of a monotonic clock: 50 ppm, the tolerance of a common crystal.
const MAX_DRIFT: f64 = 50e-6;
/// Responses contain whole milliseconds.
const ROUNDING_ERROR_MS: f64 = 1.0;

/// The valid response of one agent.
pub struct Report {
    pub id: NodeId,
    pub name: String,
    pub response: StatsResponse,
    /// When the agent measured the uptime and the ages in its response.
    pub written: Moment,
}

/// A time in milliseconds after the query was sent, on this agent's clock, with error bounds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Moment {
    pub earliest: f64,
    pub latest: f64,
}

/// Which members the figures cover. All lists have names, in order.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Coverage {
    /// The number of valid responses, including that of the agent that asked.
    pub responded: usize,
    /// Members that did not respond in time, or died, left or restarted during the query.
    pub no_response: Vec<String>,
    /// Members whose response was rejected.
    pub invalid: Vec<String>,
    /// Members that keep no statistics: embedded devices, gateways, applications, older agents.
    pub unsupported: Vec<String>,
    /// Members that were not asked because they are dead, which includes those beyond a partition.
    pub dead: Vec<String>,
    /// Agents that could not report all incidents in the window.
    pub truncated: Vec<String>,
}

/// Returns the reports of this agent and of all others that respond in time.
///
/// # Errors
///
/// The query cannot be sent.
pub async fn query_all(
    agent: &Agent,
    parameters: Parameters,
) -> Result<(Vec<Report>, Coverage), Refusal> {
    let swim = &agent.swim;
    let members = swim.members();
    let live = members.iter().filter(|member| member.status.is_live()).count();
    let request = StatsRequest {
        incident_window_ms: parameters.window_ms + WINDOW_MARGIN_MS,
        traffic_window_ms: parameters.traffic_window_ms,
        max_incidents: (INCIDENT_BUDGET / live.max(1)).max(MIN_INCIDENTS_PER_AGENT),
    };
    let sent = Instant::now();
    let mut reports = vec![Report {
        id: swim.id(),
        name: agent.feed.name_or_id(swim.id()),
        response: agent.stats.response(&request),
        written: Moment::between(sent, Instant::now(), sent),
    }];
    let mut coverage = Coverage::default();

    let mut query = swim.query("", STATS, encode(&request)).await?;
    let deadline = sent + Duration::from_millis(parameters.timeout_ms);
    while let Ok(Some(answer)) = timeout_at(deadline, query.next()).await {
        let written = Moment::between(sent, Instant::now(), sent);
        let name = name_of(&answer.from);
        // Applications are told to send an empty response to queries that they do not know.
        if answer.payload.is_empty() || *answer.payload == *UNKNOWN.as_bytes() {
            coverage.unsupported.push(name);
            continue;
        }
        match StatsResponse::parse(&answer.payload, &request) {
            Ok(response) => reports.push(Report { id: answer.from.id, name, response, written }),
            Err(error) => {
                tracing::info!("the statistics of {name:?} are ignored: {error}");
                coverage.invalid.push(name);
            }
        }
    }
    coverage.no_response.extend(query.missing().iter().chain(&query.gone()).map(name_of));
    coverage.unsupported.extend(query.unsupported().iter().map(name_of));
    coverage.complete(&reports, &members);

    refine_clocks(swim, &mut reports, sent).await;
    Ok((reports, coverage))
}

/// A broadcast query and a long response can take much longer than a round trip, especially if the
/// agent was paused. A direct request for its uptime narrows the bounds.
async fn refine_clocks(swim: &Swim, reports: &mut [Report], origin: Instant) {
    reports.sort_by(|a, b| b.written.error().total_cmp(&a.written.error()));
    let imprecise = reports.iter().enumerate().filter(|(_, report)| {
        // Only the times of deaths are compared between agents.
        let has_deaths = report.response.incidents.iter().any(|it| it.dead_age_ms.is_some());
        has_deaths && report.id != swim.id() && report.written.error() > MAX_CLOCK_ERROR_MS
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
            reads.spawn(async move { (index, read_clock(&swim, id, origin).await) });
        }
        let Some(result) = reads.join_next().await else { return };
        if let Ok((index, Some((uptime_ms, read)))) = result {
            reports[index].refine(uptime_ms, read);
        }
    }
}

/// The uptime of an agent, and when it was measured.
async fn read_clock(swim: &Swim, id: NodeId, origin: Instant) -> Option<(u64, Moment)> {
    let request = StatsRequest::default();
    let sent = Instant::now();
    let payload = swim.request_within(id, STATS, encode(&request), CLOCK_READ_TIMEOUT).await;
    let read = Moment::between(sent, Instant::now(), origin);
    let response = StatsResponse::parse(&payload.ok()?, &request).ok()?;
    Some((response.uptime_ms, read))
}

fn encode(request: &StatsRequest) -> Vec<u8> {
    // A request can always be written as JSON.
    serde_json::to_vec(request).unwrap_or_default()
}

impl Coverage {
    fn complete(&mut self, reports: &[Report], members: &[MemberInfo]) {
        self.responded = reports.len();
        let dead = members.iter().filter(|member| member.status == Status::Dead);
        self.dead = dead.map(name_of).collect();
        let truncated = reports.iter().filter(|report| report.response.is_truncated);
        self.truncated = truncated.map(|report| report.name.clone()).collect();
        self.no_response.sort();
        self.invalid.sort();
        self.unsupported.sort();
        self.dead.sort();
        self.truncated.sort();
    }
}

impl Report {
    /// When something happened that had this age in the response.
    pub fn moment_of(&self, age_ms: u64) -> Moment {
        self.written.before(age_ms as f64)
    }

    /// Narrows `written` with a later reading of the agent's uptime.
    pub fn refine(&mut self, uptime_ms: u64, read: Moment) {
        let implied = read.before(uptime_ms as f64 - self.response.uptime_ms as f64);
        let earliest = self.written.earliest.max(implied.earliest);
        let latest = self.written.latest.min(implied.latest);
        // The readings contradict each other if the agent has restarted in between.
        if earliest <= latest {
            self.written = Moment { earliest, latest };
        }
    }
}

impl Moment {
    pub fn midpoint(self) -> f64 {
        self.earliest.midpoint(self.latest)
    }

    /// The largest possible distance from the midpoint.
    pub fn error(self) -> f64 {
        (self.latest - self.earliest) / 2.0
    }

    fn between(earliest: Instant, latest: Instant, origin: Instant) -> Self {
        Self {
            earliest: (earliest - origin).as_secs_f64() * 1e3,
            latest: (latest - origin).as_secs_f64() * 1e3,
        }
    }

    /// The moment that is `elapsed_ms` earlier by the clock of another agent.
    fn before(self, elapsed_ms: f64) -> Self {
        let error = elapsed_ms.abs() * MAX_DRIFT + ROUNDING_ERROR_MS;
        Self {
            earliest: self.earliest - elapsed_ms - error,
            latest: self.latest - elapsed_ms + error,
        }
    }
}
