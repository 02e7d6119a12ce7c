//! `GET /v1/coordinates`: the network coordinates from which the web UI draws its latency map.

use axum::Json;
use axum::extract::State;
use serde::Serialize;
use swim_cluster::coordinates::Coordinate;

use crate::control::extractors::ApiError;
use crate::daemon::Agent;
use crate::print::member_name;

#[derive(Serialize)]
pub struct MemberCoordinate {
    name: String,
    coordinate: Option<Coordinate>,
}

/// Lists all members. Responds with `null` if coordinates are disabled.
pub async fn handle_coordinates(
    State(agent): State<Agent>,
) -> Result<Json<Option<Vec<MemberCoordinate>>>, ApiError> {
    let Some(cache) = &agent.coordinates else { return Ok(Json(None)) };
    let coordinates = cache.get().await.ok_or_else(ApiError::shutting_down)?;
    let members = agent.swim.members();
    let entries = members.iter().map(|member| MemberCoordinate {
        name: member_name(member),
        coordinate: coordinates.get(member.id).copied(),
    });
    Ok(Json(Some(entries.collect())))
}
