//! `swim why`: explains the status of a member or a service.

use std::collections::BTreeSet;
use std::io;

use axum::extract::{Path, State};
use axum::{Extension, Json};
use humantime::{format_rfc3339_millis, format_rfc3339_seconds};
use swim_tokio::{DisplayName, MemberInfo, NodeId, Status};

use super::member_diagnosis::{Diagnosis, DiagnosisReport, HistoryLine};
use super::members::unknown_member_error;
use super::services;
use super::{AgentTarget, percent_encode};
use crate::cli_error::CliError;
use crate::control::extractors::ApiError;
use crate::daemon::{Access, Agent, HistoryEvent, LossCause, SERVICE_KEY_PREFIX};
use crate::print::{NameResolver, escape_unprintable, member_name, quote_if_needed};
use crate::terminal::{Color, EscapedText, should_use_color};
use crate::unix_time::{from_unix_ms, to_unix_ms};

/// Explain why a member is suspected, is dead, has left or has returned, or why a service is
/// unhealthy.
///
/// Shows the agent's recorded history of the member, a diagnosis, and what you can do about it.
/// Recording is always on, and the agent keeps the last 12 entries for each member.
///
/// It keeps 4,096 entries in total. With --json, the diagnosis for a closed port is `port_closed`
/// while the member is a suspect, and then `process_exited`. If the same process responds again, it
/// is `packets_rejected`, and a firewall is at fault.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim why db-2
  swim why db-2 --json | jq -r .diagnosis      prints port_closed, process_exited, left, etc.")]
pub struct Args {
    /// The name of a member or a service. Use `service/NAME` for a service that has the same name
    /// as a member.
    name: String,
}

/// # Errors
///
/// Returns an error if the agent does not respond or does not know the member.
pub async fn run(Args { name }: Args, target: &AgentTarget) -> Result<(), CliError> {
    let path = format!("/v1/why/{}", percent_encode(&name));
    let client = target.client().await?;
    let why: DiagnosisReport = client.get(&path).await?;
    super::info::warn_if_isolated(&client).await;
    target.print_text_or_json(&why, format_report)
}

fn format_report(why: &DiagnosisReport) -> EscapedText {
    let address = why.address.as_ref().map(|address| format!(" at {address}")).unwrap_or_default();
    let status = match &why.status {
        Some(status) if why.since_unix_ms == 0 => status.clone(),
        Some(status) => {
            format!("{status} since {}", format_rfc3339_seconds(from_unix_ms(why.since_unix_ms)))
        }
        None => "not a member".to_owned(),
    };
    let entry = |HistoryLine { unix_ms, text }: &HistoryLine| {
        format!("{}  {}\n", format_rfc3339_millis(from_unix_ms(*unix_ms)), escape_unprintable(text))
    };
    let history: String = why.history.iter().map(entry).collect();
    let gap = if history.is_empty() { "" } else { "\n" };
    let name = quote_if_needed(&why.name);
    let head = format!("{name}{address}: {status}");
    let color =
        why.status.as_deref().and_then(status_color).filter(|_| should_use_color(&io::stdout()));
    let rest = format!("\n\n{history}{gap}{}\n{}", why.explanation, why.advice);
    EscapedText::default().append(&head, color).append(&rest, None)
}

fn status_color(status: &str) -> Option<Color> {
    let statuses = [Status::Suspect, Status::Dead, Status::Left];
    statuses.into_iter().find(|it| it.to_string() == status).and_then(Color::for_status)
}

/// Explains the service `name`. An unsynchronized agent may not know all of its instances.
async fn explain_service(
    agent: &Agent,
    access: Access,
    name: &str,
) -> Result<DiagnosisReport, ApiError> {
    let not_ready = services::require_whole_lists(agent, "services").await.err();
    let report = services::explain_service_health(agent, access, name).await;
    match (report.or_else(|| explain_lost_service(agent, name)), not_ready) {
        (Some(report), None) => Ok(report),
        (Some(mut report), Some(_)) => {
            let reason = agent.feed.not_ready_message(&agent.swim, "services");
            report.advice = format!("There may be more instances, because {reason}.");
            Ok(report)
        }
        (None, not_ready) => Err(not_ready.unwrap_or_else(|| unknown_member_error(name))),
    }
}

/// Explains a service that has no instance on a live member.
fn explain_lost_service(agent: &Agent, name: &str) -> Option<DiagnosisReport> {
    let lost = agent.outages.lost_instances(Some(name));
    let since_unix_ms = lost.iter().map(|(_, it)| it.since_unix_ms).max()?;
    let [dead, left] = [LossCause::Dead, LossCause::Left].map(|cause| {
        let members = lost.iter().filter(|(_, it)| it.cause == cause);
        let names = BTreeSet::from_iter(members.map(|(_, it)| escape_unprintable(&it.name)));
        Vec::from_iter(names).join(", ")
    });
    let (status, explanation) = match (dead.is_empty(), left.is_empty()) {
        (true, _) => ("without instances", format!("Its last members have left: {left}.")),
        (_, true) => ("down", format!("All of its members are dead: {dead}.")),
        _ => ("down", format!("These of its members are dead: {dead}. These have left: {left}.")),
    };
    Some(DiagnosisReport {
        name: name.to_owned(),
        address: None,
        status: Some(format!("a service, {status}")),
        since_unix_ms,
        history: Vec::new(),
        diagnosis: Diagnosis::ServiceUnhealthy,
        explanation,
        advice: "Start one of them, or run `swim remove MEMBER` for each that will not return."
            .to_owned(),
    })
}

/// Handles `GET /v1/why/NAME`, which explains the status of a member or a service.
pub async fn handle_why(
    State(agent): State<Agent>,
    Extension(access): Extension<Access>,
    Path(name): Path<String>,
) -> Result<Json<DiagnosisReport>, ApiError> {
    let Agent { swim, feed, .. } = &agent;
    if let Some(service) = name.strip_prefix(SERVICE_KEY_PREFIX) {
        return explain_service(&agent, access, service).await.map(Json);
    }
    let members = swim.members();
    let id = DisplayName::parse_id(&name);
    // A node that was rejected or forgotten has a history, but is not in the member table.
    let member = members.iter().find(|member| member.id == id);
    let entries = feed.member_history(id);
    if member.is_none() && entries.is_empty() {
        return explain_service(&agent, access, &name).await.map(Json);
    }
    let is_isolated = feed.readiness.is_isolated(swim);
    let rival = find_other_member_at_address(member, &members);
    let is_live = member.is_some_and(|member| member.status.is_live());
    let diagnosis = match Diagnosis::from_history(member, &entries, is_isolated) {
        Diagnosis::NoResponse if rival.is_some() => Diagnosis::Replaced,
        _ if rival.is_some() && is_live && !is_isolated => Diagnosis::AddressShared,
        other => other,
    };
    let (mut explanation, mut advice) = diagnosis.explain(member);
    let rival = quote_if_needed(&rival.map(member_name).unwrap_or_default()).into_owned();
    match (diagnosis, feed.readiness.isolation_cause(swim)) {
        (Diagnosis::Isolated, Some(reason)) => advice = format!("Cause: {reason}."),
        (Diagnosis::Replaced, _) => {
            advice = format!("{rival} is running there. Start this member elsewhere.");
        }
        (Diagnosis::AddressShared, _) => {
            advice = format!(
                "If {rival} is running too, give each its own address. Look for a cloned machine, \
                 or for devices with the same MAC address."
            );
        }
        _ => {}
    }
    match (diagnosis, advice_for_failing_services(&agent, id)) {
        (Diagnosis::NoProblem, Some(for_services)) => {
            explanation = "The member is alive, but not all of its services are healthy.";
            advice = for_services;
        }
        (_, Some(for_services)) => advice = format!("{advice}\n{for_services}"),
        (_, None) => {}
    }
    let text = |step: &HistoryEvent| match step {
        HistoryEvent::Decision(decision) => decision.describe(|id| swim.name(id)),
        HistoryEvent::Joined => "joined".to_owned(),
        HistoryEvent::Restarted => "restarted".to_owned(),
        HistoryEvent::KeyMismatch(key) => {
            format!("encrypts with key {key}, which cannot be decrypted here")
        }
    };
    let lines = entries.iter().map(|it| HistoryLine { unix_ms: it.unix_ms, text: text(&it.event) });
    Ok(Json(DiagnosisReport {
        address: member.and_then(|member| member.address).map(|address| address.to_string()),
        status: member.map(|member| member.status.to_string()),
        since_unix_ms: member.map_or(0, |member| to_unix_ms(member.since)),
        history: lines.collect(),
        diagnosis,
        explanation: explanation.to_owned(),
        advice,
        // Prefer the name in the member table. A request of the form `NAME@ID` selects the member
        // by ID, so its `NAME` can be anything.
        name: member.filter(|member| member.tags().is_some()).map_or(name, member_name),
    }))
}

/// Names the services that fail their checks on `member`, if there are any.
fn advice_for_failing_services(agent: &Agent, member: NodeId) -> Option<String> {
    let instances = agent.catalog.instances_of(member);
    let failing = instances.iter().filter(|it| it.failing.is_some());
    let names = Vec::from_iter(failing.map(|it| it.service.to_string()).collect::<BTreeSet<_>>());
    let first = names.first()?;
    Some(format!(
        "Check its unhealthy services: {}. `swim why {SERVICE_KEY_PREFIX}{first}` shows why.",
        names.join(", ")
    ))
}

/// Returns another live member that has the address of `member`.
fn find_other_member_at_address<'a>(
    member: Option<&MemberInfo>,
    members: &'a [MemberInfo],
) -> Option<&'a MemberInfo> {
    let (id, address) = (member?.id, member?.address?);
    let mut others = members.iter().filter(|other| other.id != id);
    others.find(|other| other.address == Some(address) && other.status.is_live())
}
