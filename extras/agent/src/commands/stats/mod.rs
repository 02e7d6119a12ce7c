//! `swim stats`: measures the cost, speed and accuracy of failure detection across the cluster.
//!
//! `collect` queries all agents, `aggregate` merges their responses, and `text_report` and
//! `prometheus` render the result. Each agent records its own statistics in `daemon/stats`.

mod aggregate;
mod collect;
mod prometheus;
#[cfg(test)]
mod tests;
mod text_report;

use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;

use super::AgentTarget;
use super::metrics_text::MetricsText;
use super::query::MAX_TIMEOUT;
use crate::cli_error::CliError;
use crate::control::extractors::ApiError;
use crate::daemon::Agent;
use crate::daemon::stats::MAX_TRAFFIC_WINDOW;
use crate::duration::parse_in_range;
use crate::unix_time::duration_to_ms;
use aggregate::ClusterStats;

const MIN_WINDOW: Duration = Duration::from_secs(1);
const MAX_WINDOW: Duration = Duration::from_secs(24 * 3_600);
const MIN_TIMEOUT: Duration = Duration::from_millis(1);

/// Show cluster-wide statistics: traffic, how quickly deaths were disseminated, and false
/// positives.
///
/// Queries all agents and merges what they have recorded since they started. Membership traffic
/// consists of probes, gossip, joins and anti-entropy; messages, queries and state are counted
/// separately. A suspicion or death is a false positive if the same process refuted it, and it
/// counts once no matter how many agents saw it. The results do not depend on wall clocks. Exits
/// with status 1 if a live member did not respond or sent an invalid response, but still prints the
/// statistics of the others.
///
/// The first lines name the members that are not covered, because they are dead, sent no valid
/// response or keep no statistics. An application with the messages layer can send an empty
/// response to avoid status 1.
///
/// Each packet counts once, at its sender, even if the kernel failed to send it. Bytes are UDP
/// payload, including encryption overhead. Link-layer headers, ICMP errors, discovery broadcasts,
/// DNS and HTTP are not counted. Membership includes the pings of phi monitors, about 20 packets
/// per second each. Messages and state, which include services and views, are `layers` in JSON and
/// metrics.
///
/// "All knew" is the delay between the first and the last agent reporting a death. It excludes the
/// time to detect the crash, and the time for which the member was a suspect. An agent that was
/// paused or partitioned learns late and appears under "Last", while "Half knew" still shows the
/// typical delay. The value after ± bounds the error from query latency and from clock drift of up
/// to 50 ppm, which adds 6 ms for each minute since the death. On overloaded machines it can reach
/// seconds; increase --timeout if live agents do not respond. On Linux, an agent whose machine was
/// suspended appears to have learned of earlier deaths later than it did.
///
/// A member that restarted or left is not a false positive, but one that was paused or partitioned
/// is. A false death usually follows a false suspicion, and both count. An agent that hears of a
/// suspicion only after its refutation never records it.
///
/// The history is in memory, so an agent loses it when it restarts, and a dead agent's traffic is
/// not counted. An agent keeps its latest 4,096 suspicions and deaths, and reports at most 512,
/// deaths first. In clusters of more than 64 members, the agents share a budget of 32,768, with at
/// least 16 each. The output names agents whose history was truncated, and lists at most 32 deaths
/// and 32 members. During a partition, it covers only this agent's side. A member that sends
/// plausible lies can falsify the statistics.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim stats
  swim stats --window 24h --traffic-window 10m
  swim stats --json | jq .traffic.membership")]
pub struct Args {
    /// Report suspicions and deaths within this period, at most 24h. [default: 1h]
    #[arg(long, value_name = "TIME", value_parser = parse_window)]
    window: Option<Duration>,

    /// Average the traffic over this period, at most 10m. [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = parse_traffic_window)]
    traffic_window: Option<Duration>,

    /// How long to wait for responses, at most 10s. [default: 5s]
    #[arg(long, value_name = "TIME", value_parser = parse_timeout)]
    timeout: Option<Duration>,
}

/// The query parameters of `GET /v1/stats` and `GET /metrics/cluster`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(default)]
pub struct StatsQueryParams {
    window_ms: u64,
    traffic_window_ms: u64,
    timeout_ms: u64,
}

/// # Errors
///
/// Returns an error if the agent or another live member does not respond.
pub async fn run(args: Args, target: &AgentTarget) -> Result<(), CliError> {
    let defaults = StatsQueryParams::default();
    let path = format!(
        "/v1/stats?window_ms={}&traffic_window_ms={}&timeout_ms={}",
        args.window.map_or(defaults.window_ms, duration_to_ms),
        args.traffic_window.map_or(defaults.traffic_window_ms, duration_to_ms),
        args.timeout.map_or(defaults.timeout_ms, duration_to_ms),
    );
    let stats: ClusterStats = target.client().await?.get(&path).await?;
    target.print_text_or_json(&stats, text_report::render)?;
    match stats.agents.no_response.len() + stats.agents.invalid.len() {
        0 => Ok(()),
        count => Err(CliError::Runtime(format!(
            "the statistics are incomplete: no valid response from {count} of the live members"
        ))),
    }
}

/// Handles `GET /v1/stats`.
pub async fn handle_stats(
    State(agent): State<Agent>,
    Query(parameters): Query<StatsQueryParams>,
) -> Result<Json<ClusterStats>, ApiError> {
    Ok(Json(collect_stats(&agent, parameters).await?))
}

/// Handles `GET /metrics/cluster`, which returns the cluster statistics in the Prometheus text
/// format.
pub async fn handle_cluster_metrics(
    State(agent): State<Agent>,
    Query(parameters): Query<StatsQueryParams>,
) -> Result<MetricsText, ApiError> {
    let stats = collect_stats(&agent, parameters).await?;
    Ok(prometheus::render(&stats))
}

async fn collect_stats(
    agent: &Agent,
    parameters: StatsQueryParams,
) -> Result<ClusterStats, ApiError> {
    parameters.validate()?;
    let (reports, agents) = collect::query_all_agents(agent, parameters).await?;
    Ok(ClusterStats::new(&reports, agents, parameters))
}

impl Default for StatsQueryParams {
    /// The default timeout, plus the clock reads that follow it, fits within Prometheus's default
    /// scrape timeout of 10 s.
    fn default() -> Self {
        Self { window_ms: 3_600_000, traffic_window_ms: 60_000, timeout_ms: 5_000 }
    }
}

impl StatsQueryParams {
    fn validate(self) -> Result<(), ApiError> {
        for (name, value, min, max) in [
            ("window_ms", self.window_ms, MIN_WINDOW, MAX_WINDOW),
            ("traffic_window_ms", self.traffic_window_ms, MIN_WINDOW, MAX_TRAFFIC_WINDOW),
            ("timeout_ms", self.timeout_ms, MIN_TIMEOUT, MAX_TIMEOUT),
        ] {
            let range = duration_to_ms(min)..=duration_to_ms(max);
            if !range.contains(&value) {
                let reason = format!("{name} must be from {} to {}", range.start(), range.end());
                return Err(ApiError::bad_request(reason));
            }
        }
        Ok(())
    }
}

fn parse_window(text: &str) -> Result<Duration, String> {
    parse_in_range(text, MIN_WINDOW..=MAX_WINDOW)
}

fn parse_traffic_window(text: &str) -> Result<Duration, String> {
    parse_in_range(text, MIN_WINDOW..=MAX_TRAFFIC_WINDOW)
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_in_range(text, MIN_TIMEOUT..=MAX_TIMEOUT)
}
