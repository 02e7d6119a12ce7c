//! `swim phi`: the suspicion level of one member.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::{Deserialize, Serialize};
use swim_tokio::{CallError, Monitor, MonitorError};
use tokio::time::Instant;

use super::members::unknown;
use super::{Target, encoded};
use crate::agent::Agent;
use crate::clock::millis;
use crate::control::input::Refusal;
use crate::control::stream::{Lines, stream};
use crate::failure::Failure;
use crate::print::member_named;

/// Equal to the default of `--monitor-interval`, so that both share a monitor and its history.
const INTERVAL: Duration = Duration::from_millis(100);
/// A level is repeated after this time even if its whole part has not changed.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Ping one member ten times a second, and print its suspicion level (phi-accrual).
///
/// Phi runs from 0 to 100. On a quiet network it reaches 8 about 0.3 s after a crash or a hang, and
/// later if the member often responds late. It has no effect on the status of the member. A line is
/// printed when the whole part of phi changes, and once a second.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim phi db-1
  swim phi db-1 --until 8 && ./read-from-replica")]
pub struct Args {
    /// The name of the member.
    name: String,

    /// Exit with status 0 when phi has reached this level, from 1 to 100.
    #[arg(long, value_name = "PHI", value_parser = clap::value_parser!(u8).range(1..=100))]
    until: Option<u8>,
}

#[derive(Serialize, Deserialize)]
struct Level {
    phi: f64,
    /// How long a ping must be unanswered until phi is 8.
    phi_8_after_ms: u64,
}

/// # Errors
///
/// The agent does not respond, does not know the member, or exits.
pub async fn run(Args { name, until }: Args, target: &Target) -> Result<(), Failure> {
    let path = format!("/v1/phi/{}", encoded(&name));
    let mut levels = target.client().await?.get_stream(&path).await?;
    while let Some(level) = levels.next::<Level>().await? {
        target
            .print(&level, |it| format!("phi {:.1}  (8 after {} ms)", it.phi, it.phi_8_after_ms))?;
        if until.is_some_and(|until| level.phi >= until.into()) {
            return Ok(());
        }
    }
    Err(Failure::Runtime("the agent has ended".to_owned()))
}

/// Monitors the member until the client disconnects.
pub async fn serve(
    State(Agent { swim, .. }): State<Agent>,
    Path(name): Path<String>,
) -> Result<Response, Refusal> {
    let member = member_named(&swim, &name).ok_or_else(|| unknown(&name))?;
    let monitor = swim.monitor(member.id, INTERVAL).await.map_err(|error| match error {
        CallError::Rejected(MonitorError::TooMany) => {
            Refusal::new(StatusCode::TOO_MANY_REQUESTS, error)
        }
        CallError::Rejected(_) => Refusal::invalid(error),
        _ => Refusal::ended(),
    })?;
    Ok(stream(move |lines| async move {
        tokio::select! {
            _ = send_levels(monitor, &lines) => {}
            () = lines.closed() => {}
        }
    }))
}

/// Returns when the client or the node has gone.
async fn send_levels(mut monitor: Monitor, lines: &Lines) -> Option<()> {
    let mut phi = monitor.phi();
    loop {
        let level = Level { phi, phi_8_after_ms: millis(monitor.timeout(8.0).ok()?) };
        lines.send(&level).await.ok()?;
        let sent_at = Instant::now();
        while phi.floor() == level.phi.floor() && sent_at.elapsed() < REPEAT_INTERVAL {
            phi = monitor.changed().await.ok()?;
        }
    }
}
