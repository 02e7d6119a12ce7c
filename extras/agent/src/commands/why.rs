//! `swim why`: the reason for the status of a member.

use std::io;

use axum::Json;
use axum::extract::{Path, State};
use humantime::{format_rfc3339_millis, format_rfc3339_seconds};
use serde::{Deserialize, Serialize};
use swim_tokio::{DisplayName, MemberInfo, Status};

use super::conclusion::Conclusion;
use super::members::unknown;
use super::services;
use super::{Target, encoded};
use crate::agent::{Agent, SERVICES, Step};
use crate::clock::{at_unix_ms, unix_ms_of};
use crate::control::input::Refusal;
use crate::failure::Failure;
use crate::print::{Reasons, name_of, printable, quoted};
use crate::terminal::{Colour, Visible, has_colours};

/// Show why a member is suspected or dead, has left or has returned, or why a service fails.
///
/// Shows what the agent has recorded about the member, what follows from it, and what you can do.
/// The agent always records, and keeps the latest 12 entries about each member.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim why db-2
  swim why db-2 --json | jq -r .conclusion     such as process_ended, no_answer, left")]
pub struct Args {
    /// The name of the member or of the service. `service/NAME` if a member has the same name.
    name: String,
}

/// # Errors
///
/// The agent does not answer, or does not know the member.
pub async fn run(Args { name }: Args, target: &Target) -> Result<(), Failure> {
    let path = format!("/v1/why/{}", encoded(&name));
    let why: Why = target.client().await?.get(&path).await?;
    target.print(&why, in_words)
}

fn in_words(why: &Why) -> Visible {
    let address = why.address.as_ref().map(|address| format!(" at {address}")).unwrap_or_default();
    let status = match &why.status {
        Some(status) if why.since_unix_ms == 0 => status.clone(),
        Some(status) => {
            format!("{status} since {}", format_rfc3339_seconds(at_unix_ms(why.since_unix_ms)))
        }
        None => "not a member".to_owned(),
    };
    let entry = |HistoryLine { unix_ms, text }: &HistoryLine| {
        format!("{}  {}\n", format_rfc3339_millis(at_unix_ms(*unix_ms)), printable(text))
    };
    let history: String = why.history.iter().map(entry).collect();
    let gap = if history.is_empty() { "" } else { "\n" };
    let name = quoted(&why.name);
    let head = format!("{name}{address}: {status}");
    let colour = why.status.as_deref().and_then(colour).filter(|_| has_colours(&io::stdout()));
    let rest = format!("\n\n{history}{gap}{}\n{}", why.explanation, why.advice);
    Visible::default().and(&head, colour).and(&rest, None)
}

fn colour(status: &str) -> Option<Colour> {
    let statuses = [Status::Suspect, Status::Dead, Status::Left];
    statuses.into_iter().find(|it| it.to_string() == status).and_then(Colour::of)
}

/// The recent history of a member.
#[derive(Debug, Serialize, Deserialize)]
pub struct Why {
    pub name: String,
    pub address: Option<String>,
    /// `null` if it is not a member.
    pub status: Option<String>,
    /// Since when it has this status, in Unix time. 0 if it is not a member.
    pub since_unix_ms: u64,
    /// Oldest entry first.
    pub history: Vec<HistoryLine>,
    pub conclusion: Conclusion,
    /// The conclusion in words.
    pub explanation: String,
    /// What an operator can do.
    pub advice: String,
}

/// An entry of the history.
#[derive(Debug, Serialize, Deserialize)]
pub struct HistoryLine {
    pub unix_ms: u64,
    pub text: String,
}

/// Explains the status of a member.
pub async fn explain(
    State(Agent { swim, catalog, feed, .. }): State<Agent>,
    Path(name): Path<String>,
) -> Result<Json<Why>, Refusal> {
    if let Some(service) = name.strip_prefix(SERVICES) {
        return services::explain(&catalog, service).map(Json).ok_or_else(|| unknown(&name));
    }
    let members = swim.members();
    let id = DisplayName::id_of(&name);
    // A node that was not admitted is not in the table, but has a history.
    let member = members.iter().find(|member| member.id == id);
    let entries = feed.history(id);
    if member.is_none() && entries.is_empty() {
        return services::explain(&catalog, &name).map(Json).ok_or_else(|| unknown(&name));
    }
    let reasons = Reasons(swim);
    let is_isolated = feed.readiness.is_isolated(&reasons.0);
    let successor = successor(member, &members);
    let conclusion = match Conclusion::of(member, &entries, is_isolated) {
        Conclusion::NoAnswer if successor.is_some() => Conclusion::Replaced,
        other => other,
    };
    let (explanation, mut advice) = conclusion.in_words(member, &entries);
    match (conclusion, feed.readiness.check(&reasons.0)) {
        (Conclusion::Isolated, Err(reason)) => advice = format!("The reason: {reason}."),
        (Conclusion::Replaced, _) => {
            let name = successor.map(name_of).unwrap_or_default();
            advice = format!("{} runs there. Start this one at another address.", quoted(&name));
        }
        _ => {}
    }
    let text = |step: &Step| match step {
        Step::Decision(decision) => reasons.text(decision),
        Step::Joined => "joined".to_owned(),
        Step::Restarted => "restarted".to_owned(),
        Step::Unreachable { announced, observed } => {
            format!("not admitted: no answer at {announced}, packets come from {observed}")
        }
        Step::OtherKey(key) => format!("encrypts with key {key}, and is not understood"),
    };
    let lines = entries.iter().map(|it| HistoryLine { unix_ms: it.unix_ms, text: text(&it.step) });
    Ok(Json(Why {
        address: member.and_then(|member| member.address).map(|address| address.to_string()),
        status: member.map(|member| member.status.to_string()),
        since_unix_ms: member.map_or(0, |member| unix_ms_of(member.since)),
        history: lines.collect(),
        conclusion,
        explanation: explanation.to_owned(),
        advice,
        // Before an id, the request can have any name.
        name: member.filter(|member| member.tags().is_some()).map_or(name, name_of),
    }))
}

/// The living member that uses the address of this one.
fn successor<'a>(member: Option<&MemberInfo>, members: &'a [MemberInfo]) -> Option<&'a MemberInfo> {
    let address = member?.address?;
    members.iter().find(|other| other.address == Some(address) && other.status.is_live())
}
