//! `swim page`: the cluster in a browser. `page/page.js` has what it shows.

use std::net::SocketAddr;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use axum::response::IntoResponse;
use serde::{Deserialize, Serialize};

use super::{Target, encoded};
use crate::agent::Agent;
use crate::control::input::Refusal;
use crate::failure::Failure;

/// The page runs only its own script, reads its own agent only, and no other page shows it in a
/// frame. So text of members does nothing, even if the script took it for HTML.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'";

const SCRIPT: &str = "text/javascript; charset=utf-8";
/// What the page loads: names, media types and contents.
const PARTS: [(&str, &str, &str); 5] = [
    ("page.css", "text/css; charset=utf-8", include_str!("page/page.css")),
    ("page.js", SCRIPT, include_str!("page/page.js")),
    ("elements.js", SCRIPT, include_str!("page/elements.js")),
    ("map.js", SCRIPT, include_str!("page/map.js")),
    ("services.js", SCRIPT, include_str!("page/services.js")),
];

/// Print the address of the page that shows the cluster in a browser.
///
/// The agent needs --http. If it has a token, the address contains it after #, which browsers do
/// not send: treat the address as the token. Without one, the page has what all users of this
/// machine can read.
///
/// The address of a service or a member can be shared: it ends with `#/service/web`, and has no
/// token.
#[derive(clap::Args)]
pub struct Args;

/// The address of the page.
#[derive(Debug, Serialize, Deserialize)]
pub struct Page {
    url: String,
}

/// # Errors
///
/// The agent does not answer, or has no page.
pub async fn run(target: &Target) -> Result<(), Failure> {
    let page: Page = target.client().await?.get("/v1/page").await?;
    target.print(&page, |page| page.url.clone())
}

/// The page itself has no data, so it needs no token.
pub async fn show() -> impl IntoResponse {
    let policies = [(CONTENT_SECURITY_POLICY, POLICY), (REFERRER_POLICY, "no-referrer")];
    (policies, document("text/html; charset=utf-8", include_str!("page/page.html")))
}

/// Its style and its scripts, without data too.
pub async fn part(Path(name): Path<String>) -> Result<impl IntoResponse, Refusal> {
    let part = PARTS.iter().find(|(known, ..)| *known == name);
    let (_, media_type, text) =
        part.ok_or_else(|| Refusal::unknown("the page has no such part"))?;
    Ok(document(media_type, text))
}

/// After an upgrade of the agent, a browser must not combine parts of two versions.
fn document(media_type: &'static str, text: &'static str) -> impl IntoResponse {
    ([(CONTENT_TYPE, media_type), (CACHE_CONTROL, "no-store")], text)
}

pub async fn address(
    State(Agent { swim, http, token, .. }): State<Agent>,
) -> Result<Json<Page>, Refusal> {
    let reason = "the agent has no page: start it with --http 127.0.0.1:7380";
    let http = http.ok_or_else(|| Refusal::unknown(reason))?;
    let token = token.map(|it| format!("#{}", encoded(it.get().as_str())));
    let ip = if http.ip().is_unspecified() { swim.advertised().ip() } else { http.ip() };
    let address = SocketAddr::new(ip, http.port());
    Ok(Json(Page { url: format!("http://{address}/{}", token.unwrap_or_default()) }))
}
