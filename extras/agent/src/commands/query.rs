//! `swim query`: sends a query to the members and collects their responses.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::response::Response;
use serde::{Deserialize, Serialize};
use swim_cluster::messages::Query;
use swim_messages::Filter;
use swim_tokio::MemberInfo;
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use super::AgentTarget;
use super::event::{check_name_len, wait_briefly_for_time};
use crate::agent_event::MessageTime;
use crate::cli_error::CliError;
use crate::control::extractors::{ApiError, JsonBody};
use crate::control::sse::{SseSender, sse_response};
use crate::daemon::stats::STATS_QUERY;
use crate::daemon::{Agent, KEYS_QUERY, PING_QUERY, Requester, UNKNOWN_QUERY_RESPONSE};
use crate::duration::parse_in_range;
use crate::print::{escape_unprintable, member_name, payload_to_string, quote_if_needed};
use crate::unix_time::duration_to_ms;

/// Send a query to all members, including this agent, and print their responses as they arrive.
///
/// Every agent responds to the built-in queries ping, uptime, version and rtt. Other queries are
/// served by handlers (`swim agent --on`) and by applications that use the library. Members that
/// did not respond are listed at the end, and make the command exit with status 1. Agents without a
/// handler for the query are ignored, but the exit status is also 1 if no member has one.
///
/// The command waits for a killed member until that member is declared dead. A response may be
/// empty; an agent without a handler responds with `swim:unknown`. The query ping does not go to
/// this agent. Queries share the Lamport clock of events. One that is not broadcast, because it is
/// a library's request or selects only this agent, has the time 0 and an empty SWIM_ORDER.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim query uptime
  swim query version --tag role=db --timeout 2s")]
pub struct Args {
    /// The name of the query, at most 1 KiB.
    name: String,

    /// An optional text payload.
    #[arg(default_value = "")]
    payload: String,

    /// Only query members with this tag. Repeatable; members must have all of the tags.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_tag_filter)]
    tag: Vec<String>,

    /// How long to wait for responses, at most 10s.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_timeout)]
    timeout: Duration,
}

/// # Errors
///
/// Returns an error if the agent or a queried member does not respond.
pub async fn run(args: Args, target: &AgentTarget) -> Result<(), CliError> {
    let Args { name, payload, tag, timeout } = args;
    let timeout_ms = Some(duration_to_ms(timeout));
    let request = QueryRequest { name, payload, tags: tag.join(","), timeout_ms };
    let line = |name: &str, payload: &str, _| match payload {
        "" => quote_if_needed(name).into_owned(),
        payload => format!("{}  {}", quote_if_needed(name), escape_unprintable(payload)),
    };
    run_query(target, &request, line).await
}

/// Sends a query and prints each response. `line` formats a response from the member's name, the
/// payload and the elapsed microseconds.
pub async fn run_query(
    target: &AgentTarget,
    request: &QueryRequest,
    line: impl Fn(&str, &str, u64) -> String,
) -> Result<(), CliError> {
    let mut replies = target.client().await?.post_stream("/v1/query", request).await?;
    while let Some(reply) = replies.next::<QueryStreamItem>().await? {
        match &reply {
            QueryStreamItem::Response { name, payload, elapsed_us } => {
                target.print_text_or_json(&reply, |_| line(name, payload, *elapsed_us))?;
            }
            QueryStreamItem::Finished(outcome) => {
                if target.json {
                    target.print_text_or_json(&reply, |_| String::new())?;
                }
                return fail_if_responses_missing(&request.name, outcome);
            }
        }
    }
    Err(CliError::Runtime("the agent exited before all members had responded".to_owned()))
}

/// Returns an error that names the members that did not respond, if there are any.
fn fail_if_responses_missing(query: &str, outcome: &QuerySummary) -> Result<(), CliError> {
    let QuerySummary { responses, missing, gone, unsupported, unknown } = outcome;
    let reasons = [
        (missing, "no response from"),
        (gone, "died, left or restarted during the query:"),
        (unsupported, "messages are not supported by"),
    ];
    let reasons = reasons.iter().filter(|(names, _)| !names.is_empty()).map(|(names, what)| {
        let names: Vec<_> = names.iter().map(|name| quote_if_needed(name)).collect();
        format!("{what} {}", names.join(", "))
    });
    // A member that did not respond may have a handler.
    let is_unknown =
        *responses == 0 && !unknown.is_empty() && missing.is_empty() && gone.is_empty();
    let is_unknown = is_unknown.then(|| {
        let query = quote_if_needed(query);
        format!("no member handles the query {query}; start agents with --on query:{query}=COMMAND")
    });
    match reasons.chain(is_unknown).collect::<Vec<_>>() {
        reasons if !reasons.is_empty() => Err(CliError::Runtime(reasons.join("; "))),
        _ if *responses == 0 => Err(CliError::Runtime(
            "no member was queried: no other live member has this name or these tags; see \
             `swim members`"
                .to_owned(),
        )),
        _ => Ok(()),
    }
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_in_range(text, Duration::from_millis(1)..=MAX_TIMEOUT)
}

/// Validates a `--tag` filter, which must not contain a comma because filters are sent as a
/// comma-separated list.
fn parse_tag_filter(text: &str) -> Result<String, &'static str> {
    match text.contains('=') && !text.contains(',') {
        true => Ok(text.to_owned()),
        false => Err("expected KEY=VALUE without a comma"),
    }
}

/// The longest time that a query can wait for responses, which is the library's query timeout.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(10);

/// The body of `POST /v1/query`: a query for all members that match a tag filter.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QueryRequest {
    pub name: String,
    #[serde(default)]
    pub payload: String,
    /// The tag filter, such as `role=db,zone=eu` or `name=db-1`. An empty filter matches all
    /// members.
    #[serde(default)]
    pub tags: String,
    /// How long to wait for responses, in milliseconds. [`MAX_TIMEOUT`] is both the default and the
    /// limit.
    pub timeout_ms: Option<u64>,
}

/// An item in the response stream of `POST /v1/query`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum QueryStreamItem {
    /// The response of one member.
    Response { name: String, payload: String, elapsed_us: u64 },
    /// The final item, which summarizes the query.
    Finished(QuerySummary),
}

/// The summary of a finished query. The lists contain member names.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct QuerySummary {
    pub responses: usize,
    /// Live members that did not respond.
    pub missing: Vec<String>,
    /// Members that died, left or restarted during the query.
    pub gone: Vec<String>,
    /// Members that do not support messages.
    pub unsupported: Vec<String>,
    /// Agents that have no handler for this query. They are not counted in `responses`.
    pub unknown: Vec<String>,
}

/// Handles `POST /v1/query`, which sends the query and streams the responses.
pub async fn handle_query(
    State(agent): State<Agent>,
    JsonBody(request): JsonBody<QueryRequest>,
) -> Result<Response, ApiError> {
    let QueryRequest { name, payload, tags, timeout_ms } = request;
    check_name_len(&name)?;
    let timeout = timeout_ms.map_or(MAX_TIMEOUT, Duration::from_millis).min(MAX_TIMEOUT);
    if !agent.handlers.uses_builtin_response(&name) {
        wait_briefly_for_time(&agent.swim).await;
    }
    let sent_at = Instant::now();
    let remote = agent.swim.query(&tags, &name, &payload).await?;
    let time = remote.time().map(MessageTime::from).unwrap_or_default();
    let local = query_local_agent(&agent, &tags, &name, payload.as_bytes(), time).await;
    Ok(sse_response(move |lines| forward_responses(remote, local, sent_at, timeout, lines)))
}

/// The part of a query that this agent serves itself, because the library only asks other members.
struct LocalQuery {
    member: MemberInfo,
    response: oneshot::Receiver<Vec<u8>>,
}

/// Passes a query to this agent. Returns `None` if the agent is not among its recipients.
async fn query_local_agent(
    agent: &Agent,
    filter: &str,
    name: &str,
    payload: &[u8],
    time: MessageTime,
) -> Option<LocalQuery> {
    // A local response would make `swim ping` succeed on an isolated agent. The other two queries
    // are internal, and must not reach a handler.
    if matches!(name, PING_QUERY | KEYS_QUERY | STATS_QUERY) {
        return None;
    }
    let member = agent.swim.member(agent.swim.id())?;
    if !Filter(filter).matches_tags(member.id, member.tags()) {
        return None;
    }
    let (sender, response) = oneshot::channel();
    let requester = Requester::Local(sender);
    if agent.handlers.uses_builtin_response(name) {
        requester.reply(agent.responder.respond(name, payload, member.id).await.into_bytes());
    } else {
        agent.handlers.dispatch_query(&name.into(), &payload.into(), time, requester);
    }
    Some(LocalQuery { member, response })
}

/// Waits for the next response. Returns `None` if no more will arrive. `local` becomes `None` when
/// this agent responds. Cancel safe.
async fn next_response(
    remote: &mut Query,
    local: &mut Option<LocalQuery>,
) -> Option<(MemberInfo, Arc<[u8]>)> {
    tokio::select! {
        biased;
        Some(payload) = local_response(local) => Some((local.take()?.member, payload.into())),
        Some(response) = remote.next() => Some((response.from, response.payload)),
        else => None,
    }
}

async fn local_response(local: &mut Option<LocalQuery>) -> Option<Vec<u8>> {
    let response = &mut local.as_mut()?.response;
    // A failed handler closes the channel, which must not be polled again.
    if response.is_terminated() {
        return None;
    }
    response.await.ok()
}

async fn forward_responses(
    mut remote: Query,
    mut local: Option<LocalQuery>,
    sent_at: Instant,
    timeout: Duration,
    lines: SseSender,
) {
    let deadline = (sent_at + timeout).into();
    let mut summary = QuerySummary::default();
    while let Ok(Some((from, payload))) =
        timeout_at(deadline, next_response(&mut remote, &mut local)).await
    {
        if *payload == *UNKNOWN_QUERY_RESPONSE.as_bytes() {
            summary.unknown.push(member_name(&from));
            continue;
        }
        summary.responses += 1;
        let reply = QueryStreamItem::Response {
            name: member_name(&from),
            payload: payload_to_string(&payload),
            elapsed_us: sent_at.elapsed().as_micros().try_into().unwrap_or(u64::MAX),
        };
        if lines.send(&reply).await.is_err() {
            return;
        }
    }
    summary.missing.extend(local.map(|local| member_name(&local.member)));
    summary.missing.extend(remote.missing().iter().map(member_name));
    summary.gone.extend(remote.departed_recipients().iter().map(member_name));
    summary.unsupported.extend(remote.members_without_messaging().iter().map(member_name));
    // Sending fails if the client has disconnected.
    let _ = lines.send(&QueryStreamItem::Finished(summary)).await;
}
