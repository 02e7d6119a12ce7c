//! `swim leave`: ends an agent without a failure for the others.

use axum::extract::State;
use axum::response::Response;

use super::Target;
use super::monitor::forward;
use crate::agent::Agent;
use crate::control::stream::stream;
use crate::failure::Failure;
use crate::report::{AgentEvent, Report};

/// Let the agent leave its cluster and end.
///
/// As Ctrl-C does. The command returns when the agent has left.
#[derive(clap::Args)]
#[command(after_help = "\
Example:
  swim leave --agent db-1")]
pub struct Args;

/// # Errors
///
/// The agent does not answer, or ended before it had left.
pub async fn run(target: &Target) -> Result<(), Failure> {
    let mut events = target.client().await?.post_stream("/v1/leave", &()).await?;
    while let Some(report) = events.next::<Report>().await? {
        if report.event == AgentEvent::Left {
            return target.print(&report, |_| "the agent has left the cluster".to_owned());
        }
    }
    let reason = "the agent ended before it had left: others may report a failure";
    Err(Failure::Runtime(reason.to_owned()))
}

/// Lets the agent leave the cluster and end. The last event is `left`.
pub async fn leave(State(agent): State<Agent>) -> Response {
    let events = agent.feed.subscribe();
    // An error if the agent is leaving already.
    let _ = agent.leave.try_send(());
    stream(move |lines| forward(events, None, agent, lines))
}
