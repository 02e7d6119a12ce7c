//! `swim lead`: runs a command only while it holds the lease on a role.
//!
//! Three processes take part. The agent holds the candidacy (`agent/campaigns.rs`). `swim lead`
//! polls it and turns each response into deadlines (`client.rs`). A supervisor runs the command and
//! enforces the deadlines (`supervisor.rs`). The last two both adopt orphans (`tree.rs`), so either
//! can kill the command's process tree if the other is killed or stopped.

#[cfg(target_os = "linux")]
mod client;
#[cfg(target_os = "linux")]
pub mod supervisor;
#[cfg(target_os = "linux")]
mod tree;

use std::ffi::OsString;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use swim_tokio::CallError;
use swim_tokio::views::CampaignError;

use super::views::views_of;
use crate::agent::{Agent, Standing};
use crate::control::input::{Input, Refusal};
#[cfg(target_os = "linux")]
pub use client::run;

/// Run a command on one machine at a time: only while this one leads a role.
///
/// A lease cannot stop a paused machine, so the command gets a fencing token in SWIM_FENCING_TOKEN,
/// which is greater for each new leader. Only a store that rejects older tokens is safe from a
/// former leader that wakes up. SWIM_ROLE has the role. Standard input is /dev/null.
///
/// If the lease is not renewed, all processes of the command get SIGTERM, and SIGKILL before the
/// lease expires. The command starts again when this machine leads again. If it exits by itself,
/// its remaining processes are killed, the next candidate takes over, and `swim lead` exits with
/// its status. Needs Linux, and an agent with --views.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim lead scheduler -- ./scheduler --port 8080
  swim lead report -- sh -c 'while sleep 60; do ./report.sh; done'")]
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
pub struct Args {
    /// The role: 1 to 32 ASCII letters, digits, '-', '_', '.' or '/'.
    role: String,

    /// How long the command has between SIGTERM and SIGKILL, provided that the lease lasts so long.
    #[arg(long, value_name = "TIME", default_value = "10s",
        value_parser = humantime::parse_duration)]
    stop_timeout: Duration,

    /// The program and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CampaignRequest {
    role: String,
}

#[derive(Serialize, Deserialize)]
pub struct CampaignId {
    campaign: String,
}

/// Other systems cannot find the processes of a command that have detached from it.
#[cfg(not(target_os = "linux"))]
pub async fn run(_: Args, _: &super::Target) -> Result<(), crate::failure::Failure> {
    let reason = "`swim lead` is unsupported on this system: only on Linux can it find and stop \
                  all processes of a command";
    Err(crate::failure::Failure::Runtime(reason.to_owned()))
}

pub async fn campaign(
    State(agent): State<Agent>,
    Input(CampaignRequest { role }): Input<CampaignRequest>,
) -> Result<Json<CampaignId>, Refusal> {
    match agent.campaigns.start(views_of(&agent)?, &role) {
        Ok(campaign) => Ok(Json(CampaignId { campaign })),
        Err(CallError::Rejected(error @ CampaignError::InvalidRole)) => {
            Err(Refusal::invalid(error))
        }
        Err(CallError::Rejected(error)) => Err(Refusal::conflict(error)),
        Err(_) => Err(Refusal::ended()),
    }
}

pub async fn poll(State(agent): State<Agent>, Input(id): Input<CampaignId>) -> Json<Standing> {
    Json(agent.campaigns.poll(&id.campaign).await)
}

pub async fn resign(State(agent): State<Agent>, Input(id): Input<CampaignId>) -> Json<Standing> {
    agent.campaigns.resign(&id.campaign).await;
    Json(Standing::Ended)
}
