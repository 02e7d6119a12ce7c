//! `GET /healthz` and `GET /readyz`: for probes of Kubernetes and load balancers.

use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use tokio::time::timeout;

use crate::agent::Agent;
use crate::control::input::Refusal;

/// How long the protocol can take to answer. Probes of Kubernetes time out after one second.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(800);

/// Succeeds while the protocol runs, unless the agent is cut off by its keys.
pub async fn health(
    State(Agent { swim, feed, .. }): State<Agent>,
) -> Result<&'static str, Refusal> {
    if let Some(reason) = feed.readiness.cut_off() {
        return Err(unavailable(&reason));
    }
    match timeout(ANSWER_TIMEOUT, swim.diagnostics().stats()).await {
        Ok(Ok(_)) => Ok("ok\n"),
        Ok(Err(_)) => Err(Refusal::ended()),
        Err(_) => Err(unavailable("the protocol does not answer: the machine may be overloaded")),
    }
}

/// Succeeds while the agent is a member that can be used, and has what the others had.
pub async fn readiness(
    State(Agent { swim, feed, .. }): State<Agent>,
) -> Result<&'static str, Refusal> {
    let complete = timeout(ANSWER_TIMEOUT, feed.complete()).await;
    if complete.is_err() {
        let reason = feed.why_incomplete();
        return Err(unavailable(&format!("the entries of other members are missing: {reason}")));
    }
    feed.readiness.check(&swim).map_err(|reason| unavailable(&reason))?;
    Ok("ok\n")
}

fn unavailable(reason: &str) -> Refusal {
    Refusal::new(StatusCode::SERVICE_UNAVAILABLE, reason)
}
