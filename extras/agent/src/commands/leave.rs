//! `swim leave`: shuts an agent down gracefully, so that other members do not report it as failed.

use axum::extract::State;
use axum::response::Response;

use super::AgentTarget;
use super::monitor::forward_events;
use crate::agent_event::{AgentEvent, TimestampedEvent};
use crate::cli_error::CliError;
use crate::control::sse::sse_response;
use crate::daemon::Agent;

/// Make the agent leave its cluster gracefully and exit.
///
/// This has the same effect as pressing Ctrl-C in the agent. The command returns once the agent has
/// left, which can be just before its process exits. It fails if no member has acknowledged the
/// leave although the agent expects some, or if none has confirmed the last state changes and
/// events. The agent waits up to 20 s while members are fetching those. One that has just started
/// first looks for its cluster, by default for up to 5 s.
#[derive(clap::Args)]
#[command(after_help = "\
Example:
  swim leave --agent db-1")]
pub struct Args;

/// # Errors
///
/// Returns an error if the agent does not respond, exits before it has left, or gets no
/// acknowledgment of its leave or its last data.
pub async fn run(target: &AgentTarget) -> Result<(), CliError> {
    let mut events = target.client().await?.post_stream("/v1/leave", &()).await?;
    let mut problems = Vec::new();
    while let Some(report) = events.next::<TimestampedEvent>().await? {
        match report.event {
            AgentEvent::LeaveUnacknowledged => problems.push(
                "no member has acknowledged that; if it is reported as failed, run `swim remove` \
                 on another member",
            ),
            AgentEvent::LeaveUnconfirmed => problems.push(
                "no member has confirmed its last state changes or events, which may be lost",
            ),
            AgentEvent::Left if problems.is_empty() => {
                return target
                    .print_text_or_json(&report, |_| "the agent has left the cluster".to_owned());
            }
            AgentEvent::Left => {
                let problems = problems.join(", and ");
                return Err(CliError::Runtime(format!("the agent has left, but {problems}")));
            }
            _ => {}
        }
    }
    let reason = "the agent exited before it had left, so other members may report it as failed";
    Err(CliError::Runtime(reason.to_owned()))
}

/// Handles `POST /v1/leave`, which makes the agent leave the cluster and exit. Streams the agent's
/// events, the last of which is `left`.
pub async fn handle_leave(State(agent): State<Agent>) -> Response {
    let events = agent.feed.subscribe();
    // Sending fails if the agent is already leaving.
    let _ = agent.leave.try_send(());
    sse_response(move |lines| forward_events(events, None, agent, lines))
}
