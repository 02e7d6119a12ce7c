//! The web UI: its static assets and the handlers that serve them. `app.js` is the entry point.
//!
//! The top of the page lists what is wrong, starting with the services that are down because their
//! members are dead. If the agent is stopped, frozen or unreachable, the page and its title mark
//! the data as stale within 5 s, and give its age. They also say when the agent is isolated or not
//! ready. In all these cases, nothing on the page is green.
//!
//! The maps always name this agent and the members in trouble, in a list below the map if it is
//! full. Other members are named where there is room, in clusters of up to 60, and in tooltips.

pub mod recent_events;

use axum::extract::Path;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use axum::response::IntoResponse;

use crate::control::extractors::ApiError;

/// The content security policy. The UI runs only its own scripts, connects only to its own agent,
/// and cannot be embedded in a frame. Text supplied by members is therefore harmless even if a
/// script mistakes it for HTML.
const CSP: &str = "default-src 'none'; style-src 'self'; script-src 'self'; \
                   connect-src 'self'; base-uri 'none'; form-action 'none'; \
                   frame-ancestors 'none'";

const JAVASCRIPT_TYPE: &str = "text/javascript; charset=utf-8";
/// The name, media type and contents of each asset that the UI loads.
const ASSETS: &[(&str, &str, &str)] = &[
    ("style.css", "text/css; charset=utf-8", include_str!("style.css")),
    ("agent.js", JAVASCRIPT_TYPE, include_str!("agent.js")),
    ("app.js", JAVASCRIPT_TYPE, include_str!("app.js")),
    ("detail.js", JAVASCRIPT_TYPE, include_str!("detail.js")),
    ("elements.js", JAVASCRIPT_TYPE, include_str!("elements.js")),
    ("events.js", JAVASCRIPT_TYPE, include_str!("events.js")),
    ("labels.js", JAVASCRIPT_TYPE, include_str!("labels.js")),
    ("latency.js", JAVASCRIPT_TYPE, include_str!("latency.js")),
    ("map.js", JAVASCRIPT_TYPE, include_str!("map.js")),
    ("problems.js", JAVASCRIPT_TYPE, include_str!("problems.js")),
    ("search.js", JAVASCRIPT_TYPE, include_str!("search.js")),
    ("services.js", JAVASCRIPT_TYPE, include_str!("services.js")),
    ("ticker.js", JAVASCRIPT_TYPE, include_str!("ticker.js")),
    ("token.js", JAVASCRIPT_TYPE, include_str!("token.js")),
];

/// Serves the UI's HTML page, which contains no cluster data and therefore needs no token.
pub async fn handle_index() -> impl IntoResponse {
    let policies = [(CONTENT_SECURITY_POLICY, CSP), (REFERRER_POLICY, "no-referrer")];
    (policies, uncached_response("text/html; charset=utf-8", include_str!("index.html")))
}

/// Serves a stylesheet or script. Like the HTML page, these contain no cluster data.
pub async fn handle_asset(Path(name): Path<String>) -> Result<impl IntoResponse, ApiError> {
    let asset = ASSETS.iter().find(|(known, ..)| *known == name);
    let (_, media_type, text) =
        asset.ok_or_else(|| ApiError::not_found("the web UI has no such asset"))?;
    Ok(uncached_response(media_type, text))
}

/// Builds a response that must not be cached, so that a browser cannot mix assets from two versions
/// after the agent is upgraded.
fn uncached_response(media_type: &'static str, text: &'static str) -> impl IntoResponse {
    ([(CONTENT_TYPE, media_type), (CACHE_CONTROL, "no-store")], text)
}
