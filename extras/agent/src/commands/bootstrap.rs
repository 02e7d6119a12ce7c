//! `swim bootstrap`: makes the cluster ready without waiting for members that will not return.

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};

use super::AgentTarget;
use crate::cli_error::CliError;
use crate::control::extractors::{ApiError, JsonBody};
use crate::daemon::Agent;

/// Declare that the live agents are the whole cluster, so that the KV store becomes available.
///
/// An agent becomes ready once it has synced the KV store from an agent that is already ready. A
/// new cluster bootstraps automatically once all seeds are running, or after a majority of
/// them has been running for 20 s. After an outage, a majority of the members in --data-dir is
/// enough too. Run this command on one agent if too many are permanently gone, or if the only seed
/// is a broadcast address. It also lets the last surviving agent acknowledge writes when it has no
/// --data-dir.
///
/// If other agents are in fact running, the two stores merge when the agents meet, and writes made
/// on this side in the meantime overwrite theirs.
#[derive(clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[command(after_help = "\
Examples:
  swim bootstrap")]
pub struct Args {}

/// The number of live members and KV values after bootstrapping.
#[derive(Serialize, Deserialize)]
pub struct KvBootstrapResponse {
    members: usize,
    values: usize,
}

/// # Errors
///
/// Returns an error if the agent does not respond.
pub async fn run(target: &AgentTarget) -> Result<(), CliError> {
    let result: KvBootstrapResponse =
        target.client().await?.post("/v1/bootstrap", &Args {}).await?;
    target.print_text_or_json(&result, |KvBootstrapResponse { members, values }| {
        format!("bootstrapped; live members: {members}, values: {values}")
    })
}

pub async fn handle_bootstrap(
    State(agent): State<Agent>,
    JsonBody(Args {}): JsonBody<Args>,
) -> Result<Json<KvBootstrapResponse>, ApiError> {
    agent.swim.bootstrap().await?;
    super::kv::wait_for_kv_ready(&agent).await?;
    let values = agent.swim.kv().stats().values;
    Ok(Json(KvBootstrapResponse { members: agent.swim.live_count(), values }))
}
