//! `swim event`: broadcasts a user event to all members.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use swim_cluster::Cluster;

use super::AgentTarget;
use crate::agent_event::MessageTime;
use crate::cli_error::CliError;
use crate::control::extractors::{ApiError, JsonBody};
use crate::daemon::{Agent, MAX_ENV_VAR_LEN};

/// How long an event or query waits for the cluster's Lamport time.
const LAMPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Broadcast a user event to all other members, whose agents print it. Event handlers
/// (`swim agent --on`) run on every member, including this one.
///
/// Each event has a Lamport time (SERF_USER_LTIME, or `ltime` in JSON), which is greater than that
/// of all events and queries that its sender had seen. SWIM_ORDER (`order`) also breaks ties. An
/// agent that has just joined waits up to 1 s for the cluster's time. It then logs a warning and
/// sends the event anyway, which a handler that compares times may ignore. The time is saved in the
/// data directory. If all agents lose theirs, it starts again at 1, so delete any times that
/// handlers have stored.
#[derive(clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[command(after_help = "\
Example:
  swim event deploy v2")]
pub struct Args {
    /// The name of the event, at most 1 KiB.
    name: String,

    /// An optional text payload.
    #[arg(default_value = "")]
    #[serde(default)]
    payload: String,
}

/// # Errors
///
/// Returns an error if the agent does not respond or the event is too large.
pub async fn run(args: Args, target: &AgentTarget) -> Result<(), CliError> {
    let sent: EventResponse = target.client().await?.post("/v1/event", &args).await?;
    target.print_text_or_json(&sent, |sent| format!("sent to {} members", sent.members))
}

/// The response to `POST /v1/event`.
#[derive(Debug, Serialize, Deserialize)]
pub struct EventResponse {
    /// The number of other live members that the event is sent to.
    pub members: usize,
    #[serde(flatten)]
    pub time: MessageTime,
}

/// Handles `POST /v1/event`, without waiting for the event to be delivered. As in Serf, this
/// agent's own handlers also receive the event.
pub async fn handle_broadcast_event(
    State(Agent { swim, handlers, .. }): State<Agent>,
    JsonBody(Args { name, payload }): JsonBody<Args>,
) -> Result<Json<EventResponse>, ApiError> {
    check_name_len(&name)?;
    wait_briefly_for_time(&swim).await;
    let time = MessageTime::from(swim.broadcast_event(&name, &payload).await?);
    handlers.dispatch_user_event(&name.into(), &payload.into_bytes().into(), time.clone());
    Ok(Json(EventResponse { members: swim.live_count().saturating_sub(1), time }))
}

/// Lets an agent that has just joined fetch the Lamport time before it broadcasts.
pub async fn wait_briefly_for_time(swim: &Cluster) {
    // The broadcast itself reports any other error.
    if tokio::time::timeout(LAMPORT_TIMEOUT, swim.wait_lamport_time()).await.is_err() {
        tracing::warn!("the cluster's Lamport time is not known yet; this message may look old");
    }
}

/// Rejects an event or query name that is too long to be passed to handlers without truncation.
pub fn check_name_len(name: &str) -> Result<(), ApiError> {
    match name.len() {
        ..=MAX_ENV_VAR_LEN => Ok(()),
        len => Err(ApiError::bad_request(format!(
            "the name is {len} bytes long, but the limit is {MAX_ENV_VAR_LEN}; use the payload"
        ))),
    }
}
