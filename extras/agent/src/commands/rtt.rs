//! `swim rtt`: prints the round-trip time between two members.

use serde::Serialize;
use swim_tokio::DisplayName;

use super::AgentTarget;
use super::members::format_us_as_ms;
use crate::cli_error::CliError;
use crate::commands::members::MemberListEntry;
use crate::commands::query::{QueryRequest, QueryStreamItem};
use crate::daemon::RTT_QUERY;
use crate::print::quote_if_needed;

/// Print the typical round-trip time (RTT) between two members.
///
/// Each member measures RTTs with its probes. In a large cluster, it can take minutes for one
/// member to probe a particular other member.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim rtt db-1
  swim rtt db-1 db-2")]
pub struct Args {
    /// The name of the first member.
    from: String,

    /// The name of the second member. [default: this agent]
    to: Option<String>,
}

#[derive(Serialize)]
struct RttOutput {
    rtt_us: u64,
}

/// # Errors
///
/// Returns an error if the RTT has not been measured or an agent does not respond.
pub async fn run(Args { from, to }: Args, target: &AgentTarget) -> Result<(), CliError> {
    let members: Vec<MemberListEntry> = target.client().await?.get("/v1/members").await?;
    let local = members.first().map(|local| local.member.name.clone()).unwrap_or_default();
    let (from, to) = (canonical_name(from, &members), to.map(|to| canonical_name(to, &members)));
    let (from, to) = match to {
        Some(to) if to != local => (from, to),
        _ => (local.clone(), from),
    };
    if from == to {
        return Err(CliError::Usage("specify two different members".to_owned()));
    }
    for name in [&from, &to] {
        if !members.iter().any(|it| it.member.name == *name && it.status.is_live()) {
            return Err(CliError::Runtime(format!(
                "no live member is called {}",
                quote_if_needed(name)
            )));
        }
    }
    let rtt_us = match from == local {
        true => members.iter().find(|it| it.member.name == to).and_then(|it| it.rtt_us),
        false => query_rtt(target, &from, &to).await?,
    };
    let rtt_us = rtt_us.ok_or_else(|| {
        let (from, to) = (quote_if_needed(&from), quote_if_needed(&to));
        CliError::Runtime(format!("{from} has not measured the RTT to {to}; try again later"))
    })?;
    target.print_text_or_json(&RttOutput { rtt_us }, |it| format_us_as_ms(it.rtt_us))
}

/// Returns a member's name as it appears in the member list. The user may have typed it in a
/// different case or with its ID.
fn canonical_name(name: String, members: &[MemberListEntry]) -> String {
    let id = DisplayName::parse_id(&name).to_string();
    members.iter().find(|it| it.member.id == id).map_or(name, |it| it.member.name.clone())
}

/// Asks the member `from` for its RTT to `to`, in microseconds. Returns `None` if it has not
/// measured one.
async fn query_rtt(target: &AgentTarget, from: &str, to: &str) -> Result<Option<u64>, CliError> {
    let request = QueryRequest {
        name: RTT_QUERY.to_owned(),
        payload: to.to_owned(),
        tags: format!("name={from}"),
        timeout_ms: None,
    };
    let mut replies = target.client().await?.post_stream("/v1/query", &request).await?;
    while let Some(reply) = replies.next::<QueryStreamItem>().await? {
        if let QueryStreamItem::Response { payload, .. } = reply {
            return Ok(payload.parse().ok());
        }
    }
    Err(CliError::Runtime(format!("no response from {}", quote_if_needed(from))))
}
