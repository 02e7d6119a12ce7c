//! Which clients an agent serves.
//!
//! The system lets only the owner connect to a Unix socket. Over TCP, a request needs a token. An
//! agent without one has only [`READABLE_PATHS`] there, on loopback: every user of this machine can
//! connect. Other web pages than that of the agent must not read them through a browser of this
//! machine: their requests have an `Origin` or another `Sec-Fetch-Site`, or name the host of the
//! page, if its name server has pointed that name to this machine (DNS rebinding).

use std::net::IpAddr;

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN, WWW_AUTHENTICATE};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::input::Refusal;
use crate::client::token::SharedToken;

/// The page, which has no data, and probes of Kubernetes, which have no token.
const PUBLIC_PATHS: [&str; 3] = ["/", "/healthz", "/readyz"];
/// The parts of the page, which have no data. Browsers send an `Origin` with the requests for its
/// scripts, so these look like requests of other web pages.
const PAGE_PATHS: &str = "/page/";
/// What all users of this machine can read if there is no token. None of it changes anything.
const READABLE_PATHS: [&str; 4] = ["/metrics", "/v1/members", "/v1/services", "/v1/views"];

/// The rule for the clients of one listener.
#[derive(Clone)]
pub enum Access {
    /// All that can connect.
    #[cfg(unix)]
    All,
    /// Programs of this machine, which can only read.
    Readers,
    /// Those with the token.
    Bearer(SharedToken),
}

/// Refuses a request that has no access.
pub async fn check(State(access): State<Access>, request: Request, next: Next) -> Response {
    let (headers, path) = (request.headers(), request.uri().path());
    let refused = match access {
        #[cfg(unix)]
        Access::All => None,
        _ if path.starts_with(PAGE_PATHS) => None,
        Access::Readers if is_of_web_page(headers) => {
            let reason = "web pages have no access; programs send no Origin, and name the host by \
                          its IP address or as localhost";
            Some(Refusal::new(StatusCode::FORBIDDEN, reason).into_response())
        }
        _ if PUBLIC_PATHS.contains(&path) => None,
        Access::Readers if !is_readable(&request) => {
            let reason = "every user of this machine can connect here, so this path needs a token: \
                          start the agent with --http-token-file, or use its Unix socket";
            Some(Refusal::new(StatusCode::FORBIDDEN, reason).into_response())
        }
        Access::Bearer(token) if !token.get().is_in(headers) => {
            let reason = match headers.contains_key(AUTHORIZATION) {
                true => "the token is wrong; this agent has another --http-token-file",
                false => "a token is needed: use --token-file",
            };
            let refusal = Refusal::new(StatusCode::UNAUTHORIZED, reason);
            Some(([(WWW_AUTHENTICATE, "Bearer")], refusal).into_response())
        }
        Access::Readers | Access::Bearer(_) => None,
    };
    match refused {
        Some(response) => response,
        None => next.run(request).await,
    }
}

fn is_readable(request: &Request) -> bool {
    request.method() == Method::GET && READABLE_PATHS.contains(&request.uri().path())
}

/// Whether a browser of this machine has sent the request for a page of another server.
pub fn is_of_web_page(headers: &HeaderMap) -> bool {
    // A browser sets this header itself. `none` is an address that its user has typed.
    let is_own = |site: &HeaderValue| site == "none" || site == "same-origin";
    headers.contains_key(ORIGIN)
        || !headers.get_all("sec-fetch-site").iter().all(is_own)
        || !headers.get_all(HOST).iter().all(is_local)
}

/// Whether no name server was asked for this host.
fn is_local(host: &HeaderValue) -> bool {
    let Ok(host) = Authority::try_from(host.as_bytes()) else { return false };
    let host = host.host();
    let ip = host.trim_start_matches('[').trim_end_matches(']');
    host.eq_ignore_ascii_case("localhost") || ip.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &'static str, value: &str) -> HeaderMap {
        [(name.parse().unwrap(), value.parse().unwrap())].into_iter().collect()
    }

    #[test]
    fn requests_of_web_pages_are_recognised() {
        for host in ["127.0.0.1:7380", "[::1]:7380", "localhost:7380", "LOCALHOST", "10.0.0.1"] {
            assert!(!is_of_web_page(&headers("host", host)), "{host}");
        }
        for host in ["attacker.example:7380", "127.0.0.1.attacker.example", "", "localhost.a.b"] {
            assert!(is_of_web_page(&headers("host", host)), "{host}");
        }
        assert!(is_of_web_page(&headers("origin", "null")));
        assert!(is_of_web_page(&headers("sec-fetch-site", "cross-site")));
        for own in ["none", "same-origin"] {
            assert!(!is_of_web_page(&headers("sec-fetch-site", own)), "{own}");
        }
    }
}
