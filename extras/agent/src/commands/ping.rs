//! `swim ping`: shows which members respond, and how quickly.

use super::AgentTarget;
use super::members::format_us_as_ms;
use super::query::run_query;
use crate::cli_error::CliError;
use crate::commands::query::QueryRequest;
use crate::daemon::PING_QUERY;
use crate::print::quote_if_needed;

/// Show which members respond, and how quickly.
///
/// The ping is a query that spreads by gossip, so it takes longer than the RTT shown by
/// `swim members`. Exits with status 1 if a member does not respond within 10 seconds.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim ping
  swim ping db-1 && echo db-1 is up")]
pub struct Args {
    /// The name of the member to ping. [default: all members]
    #[arg(value_parser = parse_member_name)]
    name: Option<String>,
}

/// # Errors
///
/// Returns an error if the agent or a pinged member does not respond.
pub async fn run(Args { name }: Args, target: &AgentTarget) -> Result<(), CliError> {
    let request = QueryRequest {
        name: PING_QUERY.to_owned(),
        payload: String::new(),
        tags: name.map(|name| format!("name={name}")).unwrap_or_default(),
        timeout_ms: None,
    };
    run_query(target, &request, |name, _, us| {
        format!("{}  {}", quote_if_needed(name), format_us_as_ms(us))
    })
    .await
}

/// Rejects a member name that contains a comma, because the name is sent as part of a
/// comma-separated tag filter.
fn parse_member_name(text: &str) -> Result<String, &'static str> {
    match text.contains(',') {
        true => Err("a member whose name contains a comma cannot be pinged individually"),
        false => Ok(text.to_owned()),
    }
}
