//! `swim monitor`: streams the events and the log of a running agent.

use std::io::{self, Write};
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use clap::ValueEnum;
use swim_cluster::mailbox::Receiver;
use tokio::sync::Semaphore;

use super::AgentTarget;
use crate::agent_event::{AgentEvent, TimestampedEvent};
use crate::cli_error::CliError;
use crate::control::extractors::ApiError;
use crate::control::sse::{ClientDisconnected, SseSender, sse_response};
use crate::daemon::{Access, Agent};
use crate::log::{self, Lagged, Level, LogLine, LogSubscription};
use crate::print::{OutputFormat, format_event_line};
use crate::stderr;

/// Stream the agent's events as they happen.
///
/// Events are printed in the same format as the agent's own output. Ctrl-C stops this command, not
/// the agent.
///
/// The marker of a line is `+` if a member joined, restarted or recovered, `?` if it is suspected
/// or unresponsive, `x` if it is dead, `-` if it left, and `~` if it was forgotten because the
/// member table is full or the agent lost its name. `*` is a change of address or tags, or a
/// notice, `>` an event or a query, `=` the status of this agent, `.` a log line, and `!` a problem
/// that needs attention.
///
/// A death has a cause: silence (the member did not respond to this agent), exit (its port has
/// stayed closed), isolation (this agent reached no member) or report (another member declared it
/// dead). A program that must fail over quickly acts on `member_suspected`. An agent that was
/// itself declared dead reports `declared_dead` when it has contact again. `ready` follows the
/// `member_joined` of every member that the agent lists by then.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim monitor
  swim monitor --log-level debug
  swim monitor --json | jq -r 'select(.event == \"member_dead\").name'")]
pub struct Args {
    /// Also stream the agent's log at this level, starting with its last 512 lines. `debug`
    /// includes every protocol decision and its reason.
    #[arg(long, value_enum)]
    log_level: Option<Level>,
}

/// Prints the agent's events until the agent exits.
///
/// # Errors
///
/// Returns an error if the agent does not respond or exits without leaving, or if standard output
/// is closed.
pub async fn run(Args { log_level }: Args, target: &AgentTarget) -> Result<(), CliError> {
    let path = match log_level {
        Some(level) => &format!("/v1/events/{level}"),
        None => "/v1/events",
    };
    let client = target.client().await?;
    let mut events = client.clone().get_stream(path).await?;
    stderr::print_message(&format!("connected to the agent at {client}; streaming its events"));
    let form = OutputFormat::new(target.json);
    let mut is_leaving = false;
    while let Some(report) = events.next::<TimestampedEvent>().await? {
        let written = io::stdout().write_all(&format_event_line(&report, form));
        written.map_err(CliError::stdout_write_failed)?;
        is_leaving |= matches!(report.event, AgentEvent::Leaving | AgentEvent::Left);
    }
    match is_leaving {
        true => Ok(()),
        false => {
            Err(CliError::Runtime(format!("the agent at {client} exited or closed the connection")))
        }
    }
}

/// The maximum number of clients that can stream events at the same time, for each kind of
/// [`Access`], so that the read-only token cannot keep an operator from monitoring the agent.
const MAX_EVENT_STREAMS: usize = 32;

static FULL_ACCESS_STREAMS: Semaphore = Semaphore::const_new(MAX_EVENT_STREAMS);
static LIMITED_ACCESS_STREAMS: Semaphore = Semaphore::const_new(MAX_EVENT_STREAMS);

/// Handles `GET /v1/events`, which streams all future events. If the path includes a log level, the
/// log is streamed too, starting with its most recent lines.
pub async fn handle_event_stream(
    State(agent): State<Agent>,
    Extension(access): Extension<Access>,
    level: Option<Path<String>>,
) -> Result<Response, ApiError> {
    let level = level.map(|Path(level)| Level::from_str(&level, true)).transpose();
    let level =
        level.map_err(|_| ApiError::bad_request("the level must be warn, info or debug"))?;
    let log = level.map(log::subscribe);
    let streams = match access {
        Access::Full => &FULL_ACCESS_STREAMS,
        Access::Limited => &LIMITED_ACCESS_STREAMS,
    };
    let Ok(permit) = streams.try_acquire() else {
        let reason =
            format!("{MAX_EVENT_STREAMS} clients are already streaming events; stop one first");
        return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, reason));
    };
    let events = agent.feed.subscribe();
    Ok(sse_response(async move |lines| {
        forward_events(events, log, agent, lines).await;
        drop(permit);
    }))
}

/// Forwards events and log lines to a client until it disconnects or the last event has been sent.
pub async fn forward_events(
    mut events: Receiver<Arc<TimestampedEvent>>,
    mut log: Option<LogSubscription>,
    agent: Agent,
    lines: SseSender,
) {
    loop {
        let sent = tokio::select! {
            event = events.next() => match event {
                Some(Ok(report)) => match lines.send_if_within_budget(&*report).await {
                    Ok(false) => send_member_snapshot(1, &agent, &lines).await.map(|()| false),
                    sent => sent.map(|_| report.event == AgentEvent::Left),
                },
                Some(Err(missed)) => {
                    send_member_snapshot(missed, &agent, &lines).await.map(|()| false)
                }
                None => return,
            },
            line = next_log_line(&mut log) => {
                lines.send(&log_line_to_event(line, &agent)).await.map(|()| false)
            }
            () = lines.closed() => return,
        };
        if !matches!(sent, Ok(false)) {
            return;
        }
    }
}

async fn next_log_line(log: &mut Option<LogSubscription>) -> Result<Arc<LogLine>, Lagged> {
    match log {
        Some(log) => log.next().await,
        None => std::future::pending().await,
    }
}

fn log_line_to_event(line: Result<Arc<LogLine>, Lagged>, agent: &Agent) -> TimestampedEvent {
    match line {
        Ok(line) => {
            let (level, text) = (line.level.to_string(), line.text.clone());
            agent.feed.to_timestamped_report_at(line.unix_ms, AgentEvent::Log { level, text })
        }
        Err(Lagged(missed)) => agent.feed.to_timestamped_report(AgentEvent::LogLagged { missed }),
    }
}

/// Sends the current member list to a client that has missed events.
async fn send_member_snapshot(
    missed: u64,
    agent: &Agent,
    lines: &SseSender,
) -> Result<(), ClientDisconnected> {
    for report in agent.feed.member_snapshot(missed) {
        lines.send(&report).await?;
    }
    Ok(())
}
