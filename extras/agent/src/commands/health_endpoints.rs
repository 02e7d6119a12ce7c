//! `GET /healthz` and `GET /readyz`: liveness and readiness endpoints for Kubernetes and load
//! balancers.

use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use tokio::time::timeout;

use crate::control::extractors::ApiError;
use crate::daemon::Agent;

/// How long to wait for the protocol thread to respond. Kubernetes probes time out after one
/// second.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(800);

/// Handles `GET /healthz`, which succeeds while the protocol is running, unless other members
/// reject the agent's keys.
pub async fn handle_healthz(
    State(Agent { swim, feed, .. }): State<Agent>,
) -> Result<&'static str, ApiError> {
    if let Some(reason) = feed.readiness.key_rejection_message() {
        return Err(unavailable_error(&reason));
    }
    // The protocol thread answers this call.
    match timeout(RESPONSE_TIMEOUT, swim.key_ids()).await {
        Ok(Ok(_)) => Ok("ok\n"),
        Ok(Err(_)) => Err(ApiError::shutting_down()),
        Err(_) => {
            Err(unavailable_error("the protocol is unresponsive; the machine may be overloaded"))
        }
    }
}

/// Handles `GET /readyz`, which succeeds while the agent is a usable member and has synced the
/// state of the other members.
pub async fn handle_readyz(
    State(Agent { swim, feed, .. }): State<Agent>,
) -> Result<&'static str, ApiError> {
    // An agent that is about to become ready should not have to wait for the next probe.
    let _ = timeout(RESPONSE_TIMEOUT, feed.wait_synchronized()).await;
    feed.readiness.check(&swim).map_err(|reason| unavailable_error(&reason))?;
    Ok("ok\n")
}

fn unavailable_error(reason: &str) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason)
}
