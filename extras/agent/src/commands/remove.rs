//! `swim remove`: a member that does not return.

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use swim_tokio::{CallError, DisplayName, NodeId, Query, RemoveError, SendError, Swim};

use super::Target;
use super::members::find;
use crate::agent::{Agent, HeldKeys, KEYS, KeyRequest};
use crate::control::input::{Input, Refusal};
use crate::failure::Failure;
use crate::print::quoted;

/// Declare that a member does not return: one that is dead, or has left.
///
/// All members list it as left, and none tries to reach it any more. It no longer prevents a change
/// of keys. A living member is not removed: let it leave instead. If the member runs after all, it
/// returns by itself, unless the keys were changed meanwhile.
#[derive(clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[command(after_help = "\
Examples:
  swim remove db-3
  swim members --status dead --json | jq -r .name | xargs -n 1 swim remove")]
pub struct Args {
    /// The name of the member.
    name: String,
}

/// # Errors
///
/// The member is alive or unknown, or the agent does not answer.
pub async fn run(args: Args, target: &Target) -> Result<(), Failure> {
    let removed: Args = target.client().await?.post("/v1/remove", &args).await?;
    target.print(&removed, |removed| format!("{} is removed", quoted(&removed.name)))
}

/// All members list the member as left.
pub async fn remove(
    State(Agent { swim, keys, .. }): State<Agent>,
    Input(Args { name }): Input<Args>,
) -> Result<Json<Args>, Refusal> {
    let known = find(&swim, &name);
    let id = DisplayName::id_of(&name);
    if known.is_ok() {
        swim.remove(id).await.map_err(|error| match error {
            CallError::Rejected(RemoveError::Alive) => Refusal::conflict(format!(
                "{name:?} is alive; stop it, or let it leave with `swim leave` there"
            )),
            // The member was forgotten meanwhile, or the agent is about to end.
            error => Refusal::conflict(error),
        })?;
    }
    if keys.has_file() {
        keys.note_removed(id);
        // An error if the agent ends, or too much is being sent. Then the others still expect it.
        if let Ok(others) = tell_others(&swim, id).await
            && known.is_err()
            && is_known_to(others, id).await
        {
            return Ok(Json(Args { name }));
        }
    }
    known.map(|_| Json(Args { name }))
}

/// Tells all members that a key change need not wait for this one.
pub async fn tell_others(swim: &Swim, id: NodeId) -> Result<Query, SendError> {
    // Every request can be written as JSON.
    let request = serde_json::to_string(&KeyRequest::Removed(id)).unwrap_or_default();
    swim.query("", KEYS, request).await
}

/// Whether another member lists this one. An agent that has started after its end does not.
async fn is_known_to(mut others: Query, id: NodeId) -> bool {
    while let Some(answer) = others.next().await {
        let held: Result<HeldKeys, _> = serde_json::from_slice(&answer.payload);
        if held.is_ok_and(|held| held.absent.iter().any(|absent| absent.id == id)) {
            return true;
        }
    }
    false
}
