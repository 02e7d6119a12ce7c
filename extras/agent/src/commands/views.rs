//! `swim views`: shows the current consistent view, or bootstraps the first one.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use swim_cluster::views::{
    BootstrapError, BootstrapFailure, BootstrapMode, DiskStatus, ProbeReport, View, Views,
};
use swim_tokio::error::{SeedError, SeedErrorKind};
use swim_tokio::net::SeedStatus;

use super::AgentTarget;
use crate::cli_error::CliError;
use crate::control::extractors::{ApiError, JsonBody};
use crate::daemon::{Agent, disk_error};

pub const NO_VIEW_MESSAGE: &str = "there is no view yet; if this is a new cluster, run `swim views \
                           bootstrap` once, on one voter";
const NO_QUORUM_MESSAGE: &str = "no quorum: a majority of the voters is not responding, so no \
    leases can be granted. Restart the voters or repair the network. Run `swim views bootstrap \
    --force` on one survivor only if most voters are permanently lost; if they are in fact \
    running, it creates two leaders";

/// Show the consistent view: its members, the leader of each role, and which voters respond.
///
/// Views are numbered member lists that all agents running with --views agree on. `swim lead` is
/// built on them. Exits with status 1 if this agent has no view or no quorum.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim views
  swim views bootstrap           once, on one agent of a new cluster
  swim views bootstrap --force   after losing most voters, or to change the lease duration")]
#[group(skip)]
pub struct Args {
    action: Option<Action>,

    /// Bootstrap even though a view already exists. If a majority of its voters is still running,
    /// for example behind a partition, each role will have two leaders until the partition heals.
    #[arg(long, requires = "action")]
    force: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Action {
    /// Create the first view. Never run this from a startup script.
    Bootstrap,
}

#[derive(Serialize, Deserialize)]
pub struct ViewReport {
    /// The number of the current view, or `None` if the agent has not found a view yet.
    pub number: Option<u64>,
    pub quorum: bool,
    /// The lease duration in force.
    lease_duration_ms: Option<u64>,
    /// The names of the view's members, oldest first.
    pub members: Vec<String>,
    pub voters: Vec<VoterReport>,
    pub roles: Vec<RoleLeaderReport>,
    /// The state of the disk that stores votes: `healthy`, `failed`, `hung`, or `unused` on a
    /// non-voter.
    pub disk: String,
    pub disk_error: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct VoterReport {
    name: String,
    /// Whether the voter responds, or `None` if the voters were not probed.
    responding: Option<bool>,
}

#[derive(Serialize, Deserialize)]
pub struct RoleLeaderReport {
    pub name: String,
    pub leader: String,
    /// Whether the leader holds its lease, or `None` if it did not respond or was not asked.
    holds_lease: Option<bool>,
    /// The candidates for the role, in the order in which they would lead.
    candidates: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootstrapRequest {
    #[serde(default)]
    force: bool,
}

#[derive(Serialize, Deserialize)]
pub struct BootstrapResponse {
    number: u64,
}

/// # Errors
///
/// Returns an error if the agent does not respond, has no view or no quorum, or rejects the
/// bootstrap.
pub async fn run(Args { action, force }: Args, target: &AgentTarget) -> Result<(), CliError> {
    let client = target.client().await?;
    if let Some(Action::Bootstrap) = action {
        let created: BootstrapResponse =
            client.post("/v1/views/bootstrap", &BootstrapRequest { force }).await?;
        return target.print_text_or_json(&created, |it| format!("created view {}", it.number));
    }
    let report: ViewReport = client.post("/v1/views/probe", &()).await?;
    target.print_text_or_json(&report, format_report)?;
    match report {
        ViewReport { number: None, .. } => Err(CliError::Runtime(NO_VIEW_MESSAGE.to_owned())),
        ViewReport { quorum: false, .. } => Err(CliError::Runtime(NO_QUORUM_MESSAGE.to_owned())),
        _ => Ok(()),
    }
}

/// Handles `GET /v1/views`. Responds with `null` if views are disabled, because that is not an
/// error for the web UI.
pub async fn handle_views(State(agent): State<Agent>) -> Json<Option<ViewReport>> {
    Json(agent.swim.views().ok().map(|views| build_view_report(&views, &ProbeReport::default())))
}

pub async fn handle_probe_voters(State(agent): State<Agent>) -> Result<Json<ViewReport>, ApiError> {
    let views = require_views_enabled(&agent)?;
    let probed = views.probe().await;
    Ok(Json(build_view_report(&views, &probed)))
}

pub async fn handle_bootstrap(
    State(agent): State<Agent>,
    JsonBody(BootstrapRequest { force }): JsonBody<BootstrapRequest>,
) -> Result<Json<BootstrapResponse>, ApiError> {
    let purpose = if force { BootstrapMode::Force } else { BootstrapMode::First };
    let views = require_views_enabled(&agent)?;
    match views.bootstrap(purpose).await {
        Ok(number) => Ok(Json(BootstrapResponse { number })),
        Err(BootstrapFailure::Rejected(BootstrapError::ViewExists { number })) => {
            Err(ApiError::conflict(format!(
                "view {number} already exists; use --force only to change the lease duration, or \
                 if a majority of its voters is permanently lost"
            )))
        }
        Err(BootstrapFailure::Rejected(BootstrapError::Unconfirmed { id })) => {
            Err(ApiError::conflict(format!(
                "{} has not confirmed that it has no view; check that it is running",
                views.display_name(id)
            )))
        }
        Err(BootstrapFailure::Rejected(error @ BootstrapError::PeersUnknown)) => {
            let is_missing = |it: &SeedStatus| {
                let error = it.last_error.as_ref().map(SeedError::kind);
                it.admitted_by.is_none() && error != Some(SeedErrorKind::LocalAddress)
            };
            let seeds = agent.swim.seeds().into_iter().filter(is_missing);
            let missing: Vec<_> = seeds.map(|it| format!("; waiting for {}", it.seed)).collect();
            Err(ApiError::conflict(format!("{error}{}", missing.concat())))
        }
        Err(BootstrapFailure::Rejected(error)) => Err(ApiError::conflict(error)),
        Err(error) => Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, error)),
    }
}

pub fn require_views_enabled(agent: &Agent) -> Result<Views, ApiError> {
    let disabled = |_| ApiError::conflict("views are disabled; start the agent with --views");
    agent.swim.views().map_err(disabled)
}

pub fn build_view_report(views: &Views, probed: &ProbeReport) -> ViewReport {
    let name = |id| views.display_name(id);
    let voter = |id| VoterReport { name: name(id), responding: probed.voters.get(&id).copied() };
    let current = views.current();
    let view = current.as_deref();
    let role = |role: &str| {
        let leader = name(view?.leader(role)?);
        let candidates = view?.candidates(role).map(name).collect();
        let holds_lease = probed.leases.get(role).copied().flatten();
        Some(RoleLeaderReport { name: role.to_owned(), leader, holds_lease, candidates })
    };
    let disk = match views.disk_status() {
        DiskStatus::Healthy => "healthy",
        DiskStatus::Unused => "unused",
        DiskStatus::Hung => "hung",
        _ => "failed",
    };
    ViewReport {
        number: view.map(View::number),
        quorum: views.has_quorum(),
        lease_duration_ms: view.map(|view| view.lease_duration().as_millis() as u64),
        members: view.into_iter().flat_map(View::members).map(name).collect(),
        voters: view.into_iter().flat_map(View::voters).map(voter).collect(),
        roles: view.into_iter().flat_map(View::roles).filter_map(role).collect(),
        disk: disk.to_owned(),
        disk_error: disk_error(views),
    }
}

fn format_report(report: &ViewReport) -> String {
    let voter = |voter: &VoterReport| match voter.responding {
        Some(false) => format!("{} (not responding)", voter.name),
        _ => voter.name.clone(),
    };
    let mut rows = vec![("view", report.number.map_or("none".to_owned(), |it| it.to_string()))];
    if report.number.is_some() {
        rows.push(("quorum", if report.quorum { "yes" } else { "no" }.to_owned()));
        rows.push(("members", report.members.join(", ")));
        rows.push(("voters", report.voters.iter().map(voter).collect::<Vec<_>>().join(", ")));
    }
    if let Some(millis) = report.lease_duration_ms {
        rows.push(("lease", humantime::format_duration(Duration::from_millis(millis)).to_string()));
    }
    if let [only] = &report.voters[..] {
        rows.push(("warning", format!("{} is the only voter; it must not fail", only.name)));
    }
    for RoleLeaderReport { name, leader, holds_lease, candidates } in &report.roles {
        let lease = match holds_lease {
            Some(true) => "holds the lease",
            Some(false) => "has no lease",
            None => "not responding",
        };
        let candidates = candidates.join(", ");
        rows.push(("role", format!("{name}: leader {leader} ({lease}), candidates {candidates}")));
    }
    rows.push(("disk", report.disk_error.as_ref().unwrap_or(&report.disk).clone()));
    let lines: Vec<_> = rows.iter().map(|(label, value)| format!("{label:<9}{value}")).collect();
    lines.join("\n")
}
