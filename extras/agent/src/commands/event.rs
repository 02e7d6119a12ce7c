//! `swim event`: an event to all members.

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};

use super::Target;
use crate::agent::{Agent, VARIABLE_LEN_MAX};
use crate::control::input::{Input, Refusal};
use crate::failure::Failure;

/// Send an event to all other members, whose agents print it. Handlers (`swim agent --on`) run for
/// it on all members, this one included.
#[derive(clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[command(after_help = "\
Example:
  swim event deploy v2")]
pub struct Args {
    /// The name of the event, of 1 KiB at most.
    name: String,

    /// Any text.
    #[arg(default_value = "")]
    #[serde(default)]
    payload: String,
}

/// # Errors
///
/// The agent does not answer, or the event is too long.
pub async fn run(args: Args, target: &Target) -> Result<(), Failure> {
    let sent: Sent = target.client().await?.post("/v1/event", &args).await?;
    target.print(&sent, |Sent { members }| format!("sent to {members} members"))
}

/// To how many members the event goes.
#[derive(Debug, Serialize, Deserialize)]
pub struct Sent {
    /// The other living members.
    pub members: usize,
}

/// Returns before the event has arrived. The handlers of this agent get it too, as in Serf.
pub async fn send(
    State(Agent { swim, handlers, .. }): State<Agent>,
    Input(Args { name, payload }): Input<Args>,
) -> Result<Json<Sent>, Refusal> {
    check_name(&name)?;
    swim.broadcast_event(&name, &payload).await?;
    handlers.send_user_event(&name.into(), &payload.into_bytes().into());
    Ok(Json(Sent { members: swim.live_count().saturating_sub(1) }))
}

/// Refuses names that handlers would not get as a whole.
pub fn check_name(name: &str) -> Result<(), Refusal> {
    match name.len() {
        ..=VARIABLE_LEN_MAX => Ok(()),
        len => Err(Refusal::invalid(format!(
            "a name has {len} bytes; it can have {VARIABLE_LEN_MAX}. Send long texts as the payload"
        ))),
    }
}
