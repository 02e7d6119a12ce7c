//! `swim stats`: the cost, speed and accuracy of failure detection in the whole cluster.
//!
//! `collect` queries all agents, `summary` merges their responses, and `text` and `metrics` present
//! the result. Each agent records its part in `agent/stats`.

mod collect;
mod metrics;
mod summary;
#[cfg(test)]
mod tests;
mod text;

use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use serde::Deserialize;

use super::Target;
use super::metrics::CONTENT;
use super::query::TIMEOUT_MAX;
use crate::agent::Agent;
use crate::agent::stats::MAX_TRAFFIC_WINDOW;
use crate::clock::millis;
use crate::control::input::Refusal;
use crate::duration::within;
use crate::failure::Failure;
use summary::ClusterStats;

const MIN_WINDOW: Duration = Duration::from_secs(1);
const MAX_WINDOW: Duration = Duration::from_secs(24 * 3_600);
const MIN_TIMEOUT: Duration = Duration::from_millis(1);

/// Measure the cluster: traffic, how fast deaths became known, and false positives.
///
/// Queries all agents, and merges what they have recorded since they started. Membership traffic
/// is probes, gossip, joins and anti-entropy; messages, queries and state are counted separately.
/// A suspicion or death is false if the same process refuted it, and counts once however many
/// agents saw it. No wall clocks are compared. The exit status is 1 if a live member did not
/// respond or sent an invalid response; the figures of the others are still printed.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim stats
  swim stats --window 24h --traffic-window 10m
  swim stats --json | jq .traffic.membership")]
pub struct Args {
    /// Report the suspicions and deaths of this period, at most 24h. [default: 1h]
    #[arg(long, value_name = "TIME", value_parser = window)]
    window: Option<Duration>,

    /// Average the traffic over this period, at most 10m. [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = traffic_window)]
    traffic_window: Option<Duration>,

    /// How long to wait for responses, at most 10s. [default: 5s]
    #[arg(long, value_name = "TIME", value_parser = timeout)]
    timeout: Option<Duration>,
}

/// The query parameters of both HTTP paths.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(default)]
pub struct Parameters {
    window_ms: u64,
    traffic_window_ms: u64,
    timeout_ms: u64,
}

/// # Errors
///
/// The agent does not respond, or another member does not.
pub async fn run(args: Args, target: &Target) -> Result<(), Failure> {
    let defaults = Parameters::default();
    let path = format!(
        "/v1/stats?window_ms={}&traffic_window_ms={}&timeout_ms={}",
        args.window.map_or(defaults.window_ms, millis),
        args.traffic_window.map_or(defaults.traffic_window_ms, millis),
        args.timeout.map_or(defaults.timeout_ms, millis),
    );
    let stats: ClusterStats = target.client().await?.get(&path).await?;
    target.print(&stats, text::render)?;
    match stats.agents.no_response.len() + stats.agents.invalid.len() {
        0 => Ok(()),
        count => Err(Failure::Runtime(format!(
            "the figures are incomplete: no valid response from {count} of the live members"
        ))),
    }
}

/// `GET /v1/stats`.
pub async fn show(
    State(agent): State<Agent>,
    Query(parameters): Query<Parameters>,
) -> Result<Json<ClusterStats>, Refusal> {
    Ok(Json(measure(&agent, parameters).await?))
}

/// `GET /metrics/cluster`: the same figures for Prometheus.
pub async fn show_metrics(
    State(agent): State<Agent>,
    Query(parameters): Query<Parameters>,
) -> Result<impl IntoResponse, Refusal> {
    let stats = measure(&agent, parameters).await?;
    Ok(([(CONTENT_TYPE, CONTENT)], metrics::render(&stats)))
}

async fn measure(agent: &Agent, parameters: Parameters) -> Result<ClusterStats, Refusal> {
    parameters.validate()?;
    let (reports, agents) = collect::query_all(agent, parameters).await?;
    Ok(ClusterStats::new(&reports, agents, parameters))
}

impl Default for Parameters {
    /// The timeout and the clock reads after it fit the default scrape timeout of Prometheus, 10 s.
    fn default() -> Self {
        Self { window_ms: 3_600_000, traffic_window_ms: 60_000, timeout_ms: 5_000 }
    }
}

impl Parameters {
    fn validate(self) -> Result<(), Refusal> {
        for (name, value, min, max) in [
            ("window_ms", self.window_ms, MIN_WINDOW, MAX_WINDOW),
            ("traffic_window_ms", self.traffic_window_ms, MIN_WINDOW, MAX_TRAFFIC_WINDOW),
            ("timeout_ms", self.timeout_ms, MIN_TIMEOUT, TIMEOUT_MAX),
        ] {
            let range = millis(min)..=millis(max);
            if !range.contains(&value) {
                let reason = format!("{name} must be from {} to {}", range.start(), range.end());
                return Err(Refusal::invalid(reason));
            }
        }
        Ok(())
    }
}

fn window(text: &str) -> Result<Duration, String> {
    within(text, MIN_WINDOW..=MAX_WINDOW)
}

fn traffic_window(text: &str) -> Result<Duration, String> {
    within(text, MIN_WINDOW..=MAX_TRAFFIC_WINDOW)
}

fn timeout(text: &str) -> Result<Duration, String> {
    within(text, MIN_TIMEOUT..=TIMEOUT_MAX)
}
