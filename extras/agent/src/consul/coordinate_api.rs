//! Consul's `/v1/coordinate` endpoints. Their index is the time at which the coordinates were
//! collected, so a blocking query waits until the cache expires.

use std::sync::Arc;

use axum::response::Response;
use serde_json::{Value, json};
use swim_cluster::coordinates::Coordinate;
use tokio::time::sleep_until;

use super::ApiState;
use super::json_types::{json_response, with_index_headers};
use super::request::{ConsulError, QueryParameters};
use super::response_memory_limit::to_json_within_memory_limit;
use crate::control::extractors::ApiError;
use crate::daemon::{Coordinates, lock};

/// Lists the coordinate of the node `name`, or all coordinates if `name` is empty.
///
/// # Errors
///
/// Returns an error if coordinates are disabled, the agent is not ready, or the node has none.
pub async fn handle_request(
    api: &ApiState,
    name: &str,
    parameters: &QueryParameters,
) -> Result<Response, ConsulError> {
    let (client_index, wait) = parameters.index_and_wait()?;
    let _permit = api.try_acquire_read_permit()?;
    let mut coordinates = current_coordinates(api).await?;
    if client_index >= coordinates.collected_unix_ms {
        api.waiters.wait_for_change(wait, sleep_until(coordinates.expires_at)).await;
        coordinates = current_coordinates(api).await?;
    }
    api.read_queue.throttle_expensive_request().await;
    let is_synchronized = api.agent.feed.knows_cluster();
    let mut catalog = lock(&api.catalog);
    catalog.refresh();
    let mut nodes = match name {
        "" => Vec::from_iter(catalog.nodes()),
        name => Vec::from_iter(catalog.nodes_named(&name.to_ascii_lowercase())),
    };
    nodes.sort_by_key(|node| &node.name);
    let entries: Vec<_> =
        nodes.iter().filter_map(|it| Some(entry(&it.name, coordinates.get(it.member)?))).collect();
    if (entries.is_empty() || name.is_empty()) && !is_synchronized {
        return Err(api.not_synchronized_error());
    }
    if entries.is_empty() && !name.is_empty() {
        return Err(ConsulError::not_found(format!("no coordinate for node {name:?}")));
    }
    let response = json_response(to_json_within_memory_limit(&entries)?);
    Ok(with_index_headers(response, coordinates.collected_unix_ms.max(client_index)))
}

/// Returns the coordinates of all members.
///
/// # Errors
///
/// Returns an error if coordinates are disabled, or the agent is not ready.
pub async fn current_coordinates(api: &ApiState) -> Result<Arc<Coordinates>, ConsulError> {
    let Some(cache) = &api.agent.coordinates else {
        let reason = "coordinates are disabled: start the agents with --coordinates, or use \
                      `swim rtt` or near=_agent";
        return Err(ConsulError::bad_request(reason));
    };
    api.wait_for_catalog().await?;
    Ok(cache.get().await.ok_or_else(ApiError::shutting_down)?)
}

fn entry(node: &str, coordinate: &Coordinate) -> Value {
    json!({
        "Node": node,
        "Segment": "",
        "Coord": {
            "Vec": coordinate.position(),
            "Error": coordinate.error(),
            "Adjustment": 0,
            "Height": coordinate.height(),
        },
    })
}
