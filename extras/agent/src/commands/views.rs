//! `swim views`: shows the consistent view, and creates the first one.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use swim_tokio::NodeId;
use swim_tokio::views::{
    Bootstrap, BootstrapError, BootstrapFailure, DiskStatus, View, Views, VoterStatus,
};

use super::Target;
use crate::agent::{Agent, disk_problem};
use crate::control::input::{Input, Refusal};
use crate::failure::Failure;

pub const NO_VIEW: &str = "there is no view yet; if this is a new cluster, run `swim views \
                           bootstrap` once, on one voter";
const NO_QUORUM: &str = "no quorum: a majority of the voters does not respond, so there are no \
                             leases. Restart the voters or repair the network. Only if most voters \
                             are permanently lost, run `swim views bootstrap --force` on one \
                             survivor; if they are in fact running, that creates two leaders";

/// Show the consistent view: its members, the leader of each role, and which voters respond.
///
/// Views are numbered member lists on which all agents with --views agree. `swim lead` is built on
/// them. The exit status is 1 if this agent has no view or no quorum.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim views
  swim views bootstrap           once, on one agent of a new cluster
  swim views bootstrap --force   after a majority of the voters is permanently lost")]
#[group(skip)]
pub struct Args {
    action: Option<Action>,

    /// Bootstrap although a view exists. If a majority of its voters is still running, for example
    /// behind a partition, each role has two leaders until both sides meet.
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
    /// `None` before the agent has found a view.
    pub number: Option<u64>,
    pub quorum: bool,
    /// Oldest first.
    pub members: Vec<String>,
    pub voters: Vec<Voter>,
    pub roles: Vec<Role>,
    /// `healthy`, `failed`, `hung`, or `unused` for a non-voter.
    pub disk: String,
    pub disk_problem: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Voter {
    name: String,
    /// `None` unless the voters were probed.
    responding: Option<bool>,
}

#[derive(Serialize, Deserialize)]
pub struct Role {
    pub name: String,
    pub leader: String,
    /// In the order in which they would lead.
    candidates: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootstrapRequest {
    #[serde(default)]
    force: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Bootstrapped {
    number: u64,
}

/// # Errors
///
/// The agent does not respond, has no view or no quorum, or refuses the bootstrap.
pub async fn run(Args { action, force }: Args, target: &Target) -> Result<(), Failure> {
    let client = target.client().await?;
    if let Some(Action::Bootstrap) = action {
        let created: Bootstrapped =
            client.post("/v1/views/bootstrap", &BootstrapRequest { force }).await?;
        return target.print(&created, |it| format!("created view {}", it.number));
    }
    let report: ViewReport = client.post("/v1/views/probe", &()).await?;
    target.print(&report, text)?;
    match report {
        ViewReport { number: None, .. } => Err(Failure::Runtime(NO_VIEW.to_owned())),
        ViewReport { quorum: false, .. } => Err(Failure::Runtime(NO_QUORUM.to_owned())),
        _ => Ok(()),
    }
}

/// Responds with `null` if views are disabled, which is not an error for the web UI.
pub async fn show(State(agent): State<Agent>) -> Json<Option<ViewReport>> {
    Json(agent.swim.views().ok().map(|views| report(&agent, &views, &[])))
}

pub async fn probe(State(agent): State<Agent>) -> Result<Json<ViewReport>, Refusal> {
    let views = views_of(&agent)?;
    let probed = views.probe_voters().await;
    Ok(Json(report(&agent, &views, &probed)))
}

pub async fn bootstrap(
    State(agent): State<Agent>,
    Input(BootstrapRequest { force }): Input<BootstrapRequest>,
) -> Result<Json<Bootstrapped>, Refusal> {
    let purpose = if force { Bootstrap::Force } else { Bootstrap::First };
    match views_of(&agent)?.bootstrap(purpose).await {
        Ok(number) => Ok(Json(Bootstrapped { number })),
        Err(BootstrapFailure::Refused(BootstrapError::ViewExists { number })) => {
            Err(Refusal::conflict(format!(
                "view {number} already exists; use --force only if a majority of its voters is \
                 permanently lost"
            )))
        }
        Err(BootstrapFailure::Refused(error)) => Err(Refusal::conflict(error)),
        Err(error) => Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, error)),
    }
}

pub fn views_of(agent: &Agent) -> Result<Views, Refusal> {
    let disabled = |_| Refusal::conflict("views are disabled; start the agent with --views");
    agent.swim.views().map_err(disabled)
}

pub fn report(agent: &Agent, views: &Views, probed: &[VoterStatus]) -> ViewReport {
    let name = |id: NodeId| match agent.swim.member(id) {
        Some(member) => member.display_name().to_string(),
        None => id.to_string(),
    };
    let voter = |id| {
        let status = probed.iter().find(|voter| voter.id == id);
        Voter { name: name(id), responding: status.map(|voter| voter.is_responding) }
    };
    let current = views.current();
    let view = current.as_deref();
    let role = |role: &str| {
        let leader = name(view?.leader(role)?);
        let candidates = view?.candidates(role).map(name).collect();
        Some(Role { name: role.to_owned(), leader, candidates })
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
        members: view.into_iter().flat_map(View::members).map(name).collect(),
        voters: view.into_iter().flat_map(View::voters).map(voter).collect(),
        roles: view.into_iter().flat_map(View::roles).filter_map(role).collect(),
        disk: disk.to_owned(),
        disk_problem: disk_problem(views),
    }
}

fn text(report: &ViewReport) -> String {
    let voter = |voter: &Voter| match voter.responding {
        Some(false) => format!("{} (not responding)", voter.name),
        _ => voter.name.clone(),
    };
    let mut rows = vec![("view", report.number.map_or("none".to_owned(), |it| it.to_string()))];
    if report.number.is_some() {
        rows.push(("quorum", if report.quorum { "yes" } else { "no" }.to_owned()));
        rows.push(("members", report.members.join(", ")));
        rows.push(("voters", report.voters.iter().map(voter).collect::<Vec<_>>().join(", ")));
    }
    if let [only] = &report.voters[..] {
        rows.push(("warning", format!("{} is the only voter; it must not fail", only.name)));
    }
    for Role { name, leader, candidates } in &report.roles {
        let candidates = candidates.join(", ");
        rows.push(("role", format!("{name}: leader {leader}, candidates {candidates}")));
    }
    rows.push(("disk", report.disk_problem.as_ref().unwrap_or(&report.disk).clone()));
    let lines: Vec<_> = rows.iter().map(|(label, value)| format!("{label:<9}{value}")).collect();
    lines.join("\n")
}
