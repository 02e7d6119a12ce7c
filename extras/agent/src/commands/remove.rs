//! `swim remove`: marks a member as permanently gone.

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use swim_cluster::Cluster;
use swim_cluster::messages::{Query, SendError};
use swim_tokio::error::{CallError, ForceLeaveError};
use swim_tokio::{DisplayName, MemberInfo, NodeId, Status};

use super::AgentTarget;
use super::members::find_member;
use crate::cli_error::CliError;
use crate::control::extractors::{ApiError, JsonBody};
use crate::daemon::{Agent, KEYS_QUERY, KeyRequest, KeyResponse, may_be_restarting};
use crate::print::quote_if_needed;

/// Declare that a member will not return.
///
/// All members then list it as left and stop trying to reach it, except as a seed, and it no longer
/// blocks key rotation or keeps a service down. The member must have died or left, unless you pass
/// --force. A member that responds cannot be removed; make it leave instead. If the member is in
/// fact running, it rejoins automatically, unless the keys have been rotated in the meantime.
#[derive(clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[command(after_help = "\
Examples:
  swim remove db-3
  swim remove db-4 --force
  swim members --status dead --json | jq -r .name | xargs -n 1 swim remove")]
pub struct Args {
    /// The name of the member.
    name: String,
    /// Also remove a member that may only be restarting: one that is asleep, or has been suspect
    /// for 30 s of a longer pause tolerance. Programs that place data on it then move that data.
    #[arg(long)]
    // Agents of earlier releases reject a field that they do not know.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    force: bool,
}

/// The response to a removal.
#[derive(Serialize, Deserialize)]
pub struct Removed {
    name: String,
}

/// # Errors
///
/// Returns an error if the member is unknown or cannot be removed, or if the agent does not
/// respond.
pub async fn run(args: Args, target: &AgentTarget) -> Result<(), CliError> {
    let removed: Removed = target.client().await?.post("/v1/remove", &args).await?;
    target.print_text_or_json(&removed, |removed| {
        format!("{} is removed", quote_if_needed(&removed.name))
    })
}

/// Handles `POST /v1/remove`, which makes all members list the named member as left.
pub async fn handle_remove(
    State(Agent { swim, keys, outages, .. }): State<Agent>,
    JsonBody(Args { name, force }): JsonBody<Args>,
) -> Result<Json<Removed>, ApiError> {
    let id = DisplayName::parse_id(&name);
    if !force && let Some(member) = swim.member(id).filter(may_be_restarting) {
        return Err(refusal(&name, &member, force));
    }
    // A member that is no longer listed can still be getting reconnect pings.
    let known = match swim.force_leave(id).await {
        Ok(()) => Ok(()),
        Err(CallError::Failed(ForceLeaveError::NoSuchMember)) => {
            find_member(&swim, &name).map(drop)
        }
        Err(CallError::Failed(ForceLeaveError::Alive)) => {
            return Err(refusal(&name, &find_member(&swim, &name)?, force));
        }
        // The agent is shutting down.
        Err(error) => return Err(ApiError::conflict(error)),
    };
    let known = if outages.forget(id) { Ok(()) } else { known };
    keys.mark_member_removed(id);
    // The announcement fails if the agent is shutting down or has too much to send. In that case,
    // the other members still expect the removed member to return.
    if let Ok(others) = exclude_from_key_changes(&swim, id).await
        && known.is_err()
        && is_listed_as_departed_by_peers(others, id).await
    {
        return Ok(Json(Removed { name }));
    }
    known.map(|()| Json(Removed { name }))
}

/// Tells all members that the member `id` will not return, so that key changes no longer wait for
/// it, and its services are no longer down.
pub async fn exclude_from_key_changes(swim: &Cluster, id: NodeId) -> Result<Query, SendError> {
    // Serializing a request to JSON cannot fail.
    let request = serde_json::to_string(&KeyRequest::Removed(id)).unwrap_or_default();
    swim.query("", KEYS_QUERY, request).await
}

/// Says why a member that is listed as live is not removed.
fn refusal(name: &str, member: &MemberInfo, is_forced: bool) -> ApiError {
    let reason = match member.status {
        _ if member.asleep && !is_forced => {
            "is asleep, and may only be restarting; if it will not return, pass --force"
        }
        Status::Suspect if !is_forced => {
            "is suspect, and may only be restarting; wait until it is dead, or pass --force"
        }
        Status::Suspect => "is suspect, but still has time to respond; try again in 30 s",
        _ => "is alive; stop it, or run `swim leave` on its machine",
    };
    ApiError::conflict(format!("{name:?} {reason}"))
}

/// Returns whether any other member lists the member `id` as dead or left. This agent does not know
/// `id` if it started after that member died or left.
async fn is_listed_as_departed_by_peers(mut others: Query, id: NodeId) -> bool {
    while let Some(response) = others.next().await {
        let held: Result<KeyResponse, _> = serde_json::from_slice(&response.payload);
        if held.is_ok_and(|held| held.absent.iter().any(|absent| absent.id == id)) {
            return true;
        }
    }
    false
}
