//! The routes of the control API. `docs/commands.md` documents their parameters and responses.
//!
//! An unknown query parameter is rejected with status 400, and an unknown field in a body with
//! status 422. These endpoints need more explanation than the guide's table has:
//!
//! - `GET /v1/members`: the first entry is the agent, with its `health_score` unless that is 0, and
//!   the reason for its `isolation` if it is isolated, and why the list is `partial` if it may be.
//! - `GET /v1/phi/{name}`: status 429 if the agent already runs 32 monitors.
//! - `GET /v1/events/{level}`: the level is `warn`, `info` or `debug`.
//! - `GET /v1/recent-events`: each event has a `sequence` number, no tags, and texts cut to 400
//!   characters. Only this list has `instance_failing` and `instance_recovered`. It needs `--http`
//!   and a token file.
//! - `POST /v1/query`: `tags` is a filter such as `role=db,zone=eu`.
//! - `POST /v1/tags` and `POST /v1/state`: `delete` lists keys, and `set` is an object.
//! - `GET /v1/state-changes`: the entries of all members, `{"complete":true}`, then every change.
//! - `GET /v1/coordinates`: a `coordinate` has `position` and `height` in seconds, and `error`. The
//!   response is `null` without `--coordinates`.
//! - `GET /v1/views`: `responding` and `holds_lease` are `null`, and so is the response without
//!   `--views`. `POST /v1/views/probe` first probes all voters and leaders, and `POST
//!   /v1/views/bootstrap` responds once the view is saved.
//! - `GET /v1/services`, and reads of other members' entries: status 503 until the agent is
//!   synchronized. The instances of a service that is down have `"lost":"dead"`. `all_lost=true`
//!   adds the other instances of dead members, and the last ones of a service that have `"left"`.
//! - `POST /v1/services`: `add` has definitions as for `--service`, `remove` has names, IDs or
//!   `NAME:PORT`, and `maintenance` and `resume` have names. Services that do not fit in the
//!   agent's state or its share of the catalog get status 409 before any of their checks runs. A
//!   successful response lists all of the agent's services, so with hundreds of them, send many
//!   changes in one request.
//! - `POST /v1/remove`: a member that is asleep or suspect gets status 409, unless `force` is set.
//! - `GET /v1/ui`: the URL contains the read-only token if the agent has one.
//! - `POST /v1/keys`: `install` is a line of a key file, and `use` and `remove` are key IDs.
//! - `GET /v1/stats` and `GET /metrics/cluster` query all agents.
//! - `POST /v1/leave`: the stream ends when the agent has left. It includes `leave_unacknowledged`
//!   if no member has acked, and `leave_unconfirmed` if none has the last state changes or events.
//! - `GET /healthz` and `GET /readyz`: status 503 comes with the reason.

use axum::extract::{self, Query, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{MethodRouter, any, get, post};
use axum::{Extension, Json, Router};
use serde::Serialize;

use super::{
    bootstrap, coordinates_endpoint, event, health_endpoints, info, join, keys, lead, leave,
    members, metrics_endpoint, monitor, phi, query, remove, services, state, stats, tags, ui,
    views, why,
};
use crate::cli_error::NO_KV_STORE;
use crate::control::extractors::ApiError;
use crate::daemon::{Agent, EventFeed};
use crate::ui::recent_events::{RecentEvents, handle_recent_events};

/// An HTTP method and path, with its handler.
#[derive(Serialize)]
struct Route {
    /// The method, the path and the names of all query parameters, such as `GET /v1/state?prefix=`.
    /// All query parameters are optional.
    request: &'static str,
    #[serde(skip)]
    handler: fn() -> MethodRouter<Agent>,
}

const ROUTES: &[Route] = &[
    Route { request: "GET /v1", handler: || get(async || Json(ROUTES)) },
    Route { request: "GET /v1/members", handler: || get(members::handle_list_members) },
    Route {
        request: "GET /v1/coordinates",
        handler: || get(coordinates_endpoint::handle_coordinates),
    },
    Route { request: "GET /v1/info", handler: || get(info::handle_info) },
    Route { request: "GET /v1/why/{name}", handler: || get(why::handle_why) },
    Route { request: "GET /v1/phi/{name}", handler: || get(phi::handle_phi) },
    Route { request: "GET /v1/events", handler: || get(monitor::handle_event_stream) },
    Route { request: "GET /v1/events/{level}", handler: || get(monitor::handle_event_stream) },
    Route { request: "GET /v1/recent-events", handler: || get(handle_recent_events) },
    Route { request: "POST /v1/event", handler: || post(event::handle_broadcast_event) },
    Route { request: "POST /v1/query", handler: || post(query::handle_query) },
    Route { request: "POST /v1/join", handler: || post(join::handle_join) },
    Route { request: "POST /v1/remove", handler: || post(remove::handle_remove) },
    Route { request: "POST /v1/bootstrap", handler: || post(bootstrap::handle_bootstrap) },
    Route { request: "POST /v1/tags", handler: || post(tags::handle_change_tags) },
    Route { request: "GET /v1/state?prefix=", handler: || get(state::handle_list) },
    Route { request: "GET /v1/state/{name}?prefix=", handler: || get(state::handle_list) },
    Route { request: "POST /v1/state", handler: || post(state::set::handle_update) },
    Route { request: "GET /v1/state-value/{*key}?member=", handler: || get(state::handle_get) },
    Route {
        request: "POST /v1/state-value/{*key}?until_reboot=",
        handler: || post(state::set::handle_set),
    },
    Route { request: "GET /v1/state-find/{*key}", handler: || get(state::handle_find_by_key) },
    Route { request: "GET /v1/state-changes?prefix=", handler: || get(state::handle_watch) },
    Route { request: "GET /v1/views", handler: || get(views::handle_views) },
    Route { request: "POST /v1/views/probe", handler: || post(views::handle_probe_voters) },
    Route { request: "POST /v1/views/bootstrap", handler: || post(views::handle_bootstrap) },
    Route { request: "POST /v1/lead", handler: || post(lead::handle_start_campaign) },
    Route { request: "POST /v1/lead/poll", handler: || post(lead::handle_poll_campaign) },
    Route { request: "POST /v1/lead/resign", handler: || post(lead::handle_resign) },
    Route {
        request: "GET /v1/services?name=&all_lost=",
        handler: || get(services::handle_list_services),
    },
    Route { request: "POST /v1/services", handler: || post(services::handle_change_services) },
    Route { request: "GET /v1/ui", handler: || get(ui::handle_get_ui_url) },
    Route { request: "GET /v1/keys", handler: || get(keys::handle_list_keys) },
    Route { request: "POST /v1/keys", handler: || post(keys::handle_change_keys) },
    Route {
        request: "GET /v1/stats?window_ms=&traffic_window_ms=&timeout_ms=",
        handler: || get(stats::handle_stats),
    },
    Route { request: "POST /v1/leave", handler: || post(leave::handle_leave) },
    Route { request: "GET /", handler: || get(crate::ui::handle_index) },
    Route { request: "GET /ui/{name}", handler: || get(crate::ui::handle_asset) },
    Route { request: "GET /metrics", handler: || get(metrics_endpoint::handle_metrics) },
    Route {
        request: "GET /metrics/cluster?window_ms=&traffic_window_ms=&timeout_ms=",
        handler: || get(stats::handle_cluster_metrics),
    },
    Route { request: "GET /healthz", handler: || get(health_endpoints::handle_healthz) },
    Route { request: "GET /readyz", handler: || get(health_endpoints::handle_readyz) },
];

/// The paths that work while the agent is without its name, because they describe or control only
/// the agent itself. The lease requests are among them so that `swim lead` keeps waiting: the views
/// grant no lease to such an agent.
const PATHS_WITHOUT_NAME: &[&str] = &[
    "/v1",
    "/v1/info",
    "/v1/events",
    "/v1/events/{level}",
    "/v1/recent-events",
    "/v1/join",
    "/v1/lead",
    "/v1/lead/poll",
    "/v1/lead/resign",
    "/v1/ui",
    "/v1/leave",
    "/",
    "/ui/{name}",
    "/metrics",
    "/healthz",
];

/// Returns the router that serves the control API of `agent`.
pub fn router(agent: Agent) -> Router {
    let unknown = async || ApiError::not_found("there is no such path; see /v1");
    let wrong_method =
        async || ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "this path uses a different method");
    // A client would read status 404 as "no such key".
    let no_kv_store = any(async || ApiError::new(StatusCode::NOT_IMPLEMENTED, NO_KV_STORE));
    ROUTES
        .iter()
        .fold(Router::new(), |router, route| {
            let check = from_fn_with_state(route, validate_query_params);
            let mut handler = (route.handler)();
            if !PATHS_WITHOUT_NAME.contains(&route.path()) {
                handler = handler.route_layer(from_fn_with_state(agent.feed.clone(), require_name));
            }
            router.route(route.path(), handler.route_layer(check))
        })
        .route("/v1/kv", no_kv_store.clone())
        .route("/v1/kv/", no_kv_store.clone())
        .route("/v1/kv/{*key}", no_kv_store)
        .fallback(unknown)
        .method_not_allowed_fallback(wrong_method)
        .layer(Extension(RecentEvents::record(&agent)))
        .with_state(agent)
}

/// Responds with status 503 while another node has the agent's name.
async fn require_name(
    State(feed): State<EventFeed>,
    request: extract::Request,
    next: Next,
) -> Result<Response, ApiError> {
    let response = feed.serve_with_name(next.run(request)).await;
    response.map_err(|reason| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason))
}

/// Rejects unknown and duplicate query parameters. A misspelled parameter would otherwise be
/// ignored, and the client would get a response that it did not ask for.
async fn validate_query_params(
    State(route): State<&'static Route>,
    Query(given): Query<Vec<(String, String)>>,
    request: extract::Request,
    next: Next,
) -> Result<Response, ApiError> {
    for (index, (name, _)) in given.iter().enumerate() {
        let reason = match route.query_param_names().any(|known| known == name) {
            false => "is unknown",
            true if given[..index].iter().any(|(other, _)| other == name) => "is given twice",
            true => continue,
        };
        let known: Vec<_> = route.query_param_names().collect();
        let known = match &known[..] {
            [] => "no parameters".to_owned(),
            known => format!("only {}", known.join(", ")),
        };
        let reason = format!("the parameter {name:?} {reason}: this path accepts {known}");
        return Err(ApiError::bad_request(reason));
    }
    Ok(next.run(request).await)
}

impl Route {
    fn path(&self) -> &'static str {
        let path = self.request.split_once(' ').map_or(self.request, |(_, path)| path);
        path.split_once('?').map_or(path, |(path, _)| path)
    }

    fn query_param_names(&self) -> impl Iterator<Item = &'static str> {
        let parameters = self.request.split_once('?').map_or("", |(_, parameters)| parameters);
        parameters.split_terminator('&').map(|parameter| parameter.trim_end_matches('='))
    }
}
