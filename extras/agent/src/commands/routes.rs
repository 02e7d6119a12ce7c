//! The paths of the control interface. `docs/commands.md` says what each one takes and returns.

use axum::extract::{self, Query, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use axum::{Json, Router};
use serde::Serialize;

use super::{
    backup, bootstrap, event, info, join, keys, lead, leave, members, metrics, monitor, page, phi,
    probes, query, remove, services, state, stats, tags, values, views, why,
};
use crate::agent::Agent;
use crate::control::input::Refusal;

/// One path with its method.
#[derive(Serialize)]
struct Route {
    /// Such as `GET /v1/state?prefix=`, with the names of all parameters. They are optional.
    request: &'static str,
    #[serde(skip)]
    handler: fn() -> MethodRouter<Agent>,
}

const ROUTES: &[Route] = &[
    Route { request: "GET /v1", handler: || get(async || Json(ROUTES)) },
    Route { request: "GET /v1/members", handler: || get(members::list) },
    Route { request: "GET /v1/info", handler: || get(info::show) },
    Route { request: "GET /v1/why/{name}", handler: || get(why::explain) },
    Route { request: "GET /v1/phi/{name}", handler: || get(phi::serve) },
    Route { request: "GET /v1/events", handler: || get(monitor::monitor) },
    Route { request: "GET /v1/events/{level}", handler: || get(monitor::monitor) },
    Route { request: "POST /v1/event", handler: || post(event::send) },
    Route { request: "POST /v1/query", handler: || post(query::serve) },
    Route { request: "POST /v1/join", handler: || post(join::join) },
    Route { request: "POST /v1/remove", handler: || post(remove::remove) },
    Route { request: "POST /v1/bootstrap", handler: || post(bootstrap::bootstrap) },
    Route { request: "POST /v1/tags", handler: || post(tags::change) },
    Route { request: "GET /v1/state?prefix=", handler: || get(state::list) },
    Route { request: "GET /v1/state/{name}?prefix=", handler: || get(state::list) },
    Route { request: "POST /v1/state", handler: || post(state::set::change) },
    Route { request: "GET /v1/state-value/{*key}?member=", handler: || get(state::value) },
    Route {
        request: "POST /v1/state-value/{*key}?until_reboot=",
        handler: || post(state::set::set_value),
    },
    Route { request: "GET /v1/state-find/{*key}", handler: || get(state::with_key) },
    Route { request: "GET /v1/state-changes?prefix=", handler: || get(state::changes) },
    Route { request: "GET /v1/values?prefix=", handler: || get(values::list) },
    Route { request: "POST /v1/values", handler: || post(values::change) },
    Route { request: "GET /v1/value/{*key}", handler: || get(values::value) },
    Route { request: "POST /v1/value/{*key}", handler: || post(values::set_value) },
    Route { request: "GET /v1/value-changes?prefix=", handler: || get(values::changes) },
    Route { request: "GET /v1/values-export?prefix=", handler: || get(backup::serve_export) },
    Route { request: "POST /v1/values-import", handler: || post(backup::serve_import) },
    Route { request: "GET /v1/views", handler: || get(views::show) },
    Route { request: "POST /v1/views/probe", handler: || post(views::probe) },
    Route { request: "POST /v1/views/bootstrap", handler: || post(views::bootstrap) },
    Route { request: "POST /v1/lead", handler: || post(lead::campaign) },
    Route { request: "POST /v1/lead/poll", handler: || post(lead::poll) },
    Route { request: "POST /v1/lead/resign", handler: || post(lead::resign) },
    Route { request: "GET /v1/services", handler: || get(services::list) },
    Route { request: "POST /v1/services", handler: || post(services::change_own) },
    Route { request: "GET /v1/page", handler: || get(page::address) },
    Route { request: "GET /v1/keys", handler: || get(keys::list) },
    Route { request: "POST /v1/keys", handler: || post(keys::change) },
    Route {
        request: "GET /v1/stats?window_ms=&traffic_window_ms=&timeout_ms=",
        handler: || get(stats::show),
    },
    Route { request: "POST /v1/leave", handler: || post(leave::leave) },
    Route { request: "GET /", handler: || get(page::show) },
    Route { request: "GET /page/{name}", handler: || get(page::part) },
    Route { request: "GET /metrics", handler: || get(metrics::show) },
    Route {
        request: "GET /metrics/cluster?window_ms=&traffic_window_ms=&timeout_ms=",
        handler: || get(stats::show_metrics),
    },
    Route { request: "GET /healthz", handler: || get(probes::health) },
    Route { request: "GET /readyz", handler: || get(probes::readiness) },
];

/// Answers all requests to `agent`.
pub fn router(agent: Agent) -> Router {
    let unknown = async || Refusal::unknown("there is no such path; see /v1");
    let wrong_method =
        async || Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "this path has another method");
    ROUTES
        .iter()
        .fold(Router::new(), |router, route| {
            let check = from_fn_with_state(route, check_parameters);
            router.route(route.path(), (route.handler)().route_layer(check))
        })
        .fallback(unknown)
        .method_not_allowed_fallback(wrong_method)
        .with_state(agent)
}

/// A misspelt parameter would be ignored, and the answer be another than the client wants.
async fn check_parameters(
    State(route): State<&'static Route>,
    Query(given): Query<Vec<(String, String)>>,
    request: extract::Request,
    next: Next,
) -> Result<Response, Refusal> {
    for (place, (name, _)) in given.iter().enumerate() {
        let reason = match route.parameters().any(|known| known == name) {
            false => "is unknown",
            true if given[..place].iter().any(|(other, _)| other == name) => "is there twice",
            true => continue,
        };
        let known: Vec<_> = route.parameters().collect();
        let known = match &known[..] {
            [] => "no parameters".to_owned(),
            known => format!("only {}", known.join(", ")),
        };
        let reason = format!("the parameter {name:?} {reason}: this path has {known}");
        return Err(Refusal::invalid(reason));
    }
    Ok(next.run(request).await)
}

impl Route {
    fn path(&self) -> &'static str {
        let path = self.request.split_once(' ').map_or(self.request, |(_, path)| path);
        path.split_once('?').map_or(path, |(path, _)| path)
    }

    fn parameters(&self) -> impl Iterator<Item = &'static str> {
        let parameters = self.request.split_once('?').map_or("", |(_, parameters)| parameters);
        parameters.split_terminator('&').map(|parameter| parameter.trim_end_matches('='))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_guide_has_all_paths() {
        let guide = include_str!("../../../../docs/commands.md");
        for Route { request, .. } in ROUTES {
            assert!(guide.contains(&format!("\n| `{request}` |")), "{request}");
        }
    }
}
