//! `swim bootstrap`: stop waiting for members that do not return.

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};

use super::Target;
use crate::agent::Agent;
use crate::control::input::{Input, Refusal};
use crate::failure::Failure;

/// Declare that the live agents are the whole cluster, so that values can be read and written.
///
/// An agent is ready when it has the values of an agent that was ready. A new cluster bootstraps by
/// itself as soon as all seeds run, or a majority of them for 20 s. Use this command, on one agent,
/// if too many seeds are gone for good, or the only seed is a broadcast address. It also lets the
/// last agent without --data-dir acknowledge writes after all others have died.
///
/// If other agents do run, the values merge when they meet, and writes that were made here in the
/// meantime replace theirs.
#[derive(clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[command(after_help = "\
Examples:
  swim bootstrap")]
pub struct Args {}

/// The cluster after the command.
#[derive(Serialize, Deserialize)]
pub struct Bootstrapped {
    members: usize,
    values: usize,
}

/// # Errors
///
/// The agent does not respond.
pub async fn run(target: &Target) -> Result<(), Failure> {
    let result: Bootstrapped = target.client().await?.post("/v1/bootstrap", &Args {}).await?;
    target.print(&result, |Bootstrapped { members, values }| {
        format!("bootstrapped; live members: {members}, values: {values}")
    })
}

pub async fn bootstrap(
    State(agent): State<Agent>,
    Input(Args {}): Input<Args>,
) -> Result<Json<Bootstrapped>, Refusal> {
    agent.swim.bootstrap().await?;
    super::values::wait_for_values(&agent).await?;
    let values = agent.swim.values().stats().values;
    Ok(Json(Bootstrapped { members: agent.swim.live_count(), values }))
}
