//! `swim monitor`: the events and the log of a running agent.

use std::io::{self, Write};
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use clap::ValueEnum;
use swim_tokio::mailbox::Receiver;
use tokio::sync::Semaphore;

use super::Target;
use crate::agent::Agent;
use crate::control::input::Refusal;
use crate::control::stream::{HungUp, Lines, stream};
use crate::diagnostics;
use crate::failure::Failure;
use crate::log::{self, Level, LogLine, Missed, Reader};
use crate::print::{Form, line_of};
use crate::report::{AgentEvent, Report};

/// Print the events of the agent, live.
///
/// In the form in which the agent prints them. Ctrl-C ends this command and not the agent.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim monitor
  swim monitor --log-level debug
  swim monitor --json | jq -r 'select(.event == \"member_dead\").name'")]
pub struct Args {
    /// Also print the log, with its latest 512 lines first. `debug` has all decisions and their
    /// reasons.
    #[arg(long, value_enum)]
    log_level: Option<Level>,
}

/// Ends with the agent.
///
/// # Errors
///
/// The agent does not answer or ends without leaving, or standard output is closed.
pub async fn run(Args { log_level }: Args, target: &Target) -> Result<(), Failure> {
    let path = match log_level {
        Some(level) => &format!("/v1/events/{level}"),
        None => "/v1/events",
    };
    let client = target.client().await?;
    let mut events = client.clone().get_stream(path).await?;
    diagnostics::say(&format!("connected to the agent at {client}, its events follow"));
    let form = Form::new(target.json);
    let mut is_leaving = false;
    while let Some(report) = events.next::<Report>().await? {
        let written = io::stdout().write_all(&line_of(&report, form));
        written.map_err(Failure::no_output)?;
        is_leaving |= matches!(report.event, AgentEvent::Leaving | AgentEvent::Left);
    }
    match is_leaving {
        true => Ok(()),
        false => Err(Failure::Runtime(format!("the agent at {client} has ended or hung up"))),
    }
}

/// Clients that can read all events at the same time.
const MONITORS_MAX: usize = 32;

static MONITORS: Semaphore = Semaphore::const_new(MONITORS_MAX);

/// Streams all events from now on. With a level, also the log, which begins with the latest lines.
pub async fn monitor(
    State(agent): State<Agent>,
    level: Option<Path<String>>,
) -> Result<Response, Refusal> {
    let level = level.map(|Path(level)| Level::from_str(&level, true)).transpose();
    let level = level.map_err(|_| Refusal::invalid("the level must be warn, info or debug"))?;
    let log = level.map(log::read);
    let Ok(permit) = MONITORS.try_acquire() else {
        let reason = format!("{MONITORS_MAX} clients read the events already: end one of them");
        return Err(Refusal::new(StatusCode::TOO_MANY_REQUESTS, reason));
    };
    let events = agent.feed.subscribe();
    Ok(stream(async move |lines| {
        forward(events, log, agent, lines).await;
        drop(permit);
    }))
}

/// Ends when the client hangs up, and after the last event.
pub async fn forward(
    mut events: Receiver<Arc<Report>>,
    mut log: Option<Reader>,
    agent: Agent,
    lines: Lines,
) {
    loop {
        let sent = tokio::select! {
            event = events.next() => match event {
                Some(Ok(report)) => match lines.offer(&*report).await {
                    Ok(false) => list_all(1, &agent, &lines).await.map(|()| false),
                    sent => sent.map(|_| report.event == AgentEvent::Left),
                },
                Some(Err(missed)) => list_all(missed, &agent, &lines).await.map(|()| false),
                None => return,
            },
            line = next_line(&mut log) => {
                lines.send(&in_report(line, &agent)).await.map(|()| false)
            }
            () = lines.closed() => return,
        };
        if !matches!(sent, Ok(false)) {
            return;
        }
    }
}

async fn next_line(log: &mut Option<Reader>) -> Result<Arc<LogLine>, Missed> {
    match log {
        Some(log) => log.next().await,
        None => std::future::pending().await,
    }
}

fn in_report(line: Result<Arc<LogLine>, Missed>, agent: &Agent) -> Report {
    match line {
        Ok(line) => {
            let (level, text) = (line.level.to_string(), line.text.clone());
            agent.feed.report_at(line.unix_ms, AgentEvent::Log { level, text })
        }
        Err(Missed(missed)) => agent.feed.report(AgentEvent::LogLagged { missed }),
    }
}

/// Replaces the events that a client has missed by the current members.
async fn list_all(missed: u64, agent: &Agent, lines: &Lines) -> Result<(), HungUp> {
    for report in agent.feed.list(missed) {
        lines.send(&report).await?;
    }
    Ok(())
}
