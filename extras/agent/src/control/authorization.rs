//! Access control for the control interface.
//!
//! The OS lets only the owner connect to the Unix socket. Over TCP, requests need a bearer token.
//! An agent without a token listens only on loopback and serves only [`READABLE_PATHS`], because
//! every local user can connect.
//!
//! Websites other than the agent's own web UI must not be able to read those paths through a local
//! browser. Their requests are recognized by an `Origin` header, by a cross-site
//! `Sec-Fetch-Site` header, or by a `Host` header with the website's domain name (DNS rebinding).

use std::net::IpAddr;

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN, WWW_AUTHENTICATE};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::extractors::ApiError;
use crate::client::bearer_token::ReloadableToken;

/// Paths that need no token: the web UI's index page, which contains no data, and the Kubernetes
/// probes, which cannot send a token.
const PUBLIC_PATHS: [&str; 3] = ["/", "/healthz", "/readyz"];
/// The path prefix of the web UI's static assets, which contain no data. Browsers send an
/// `Origin` header when they load its scripts, so these requests look like cross-site
/// requests.
const UI_PATH_PREFIX: &str = "/ui/";
/// The read-only paths that all local users can access if no token is configured.
const READABLE_PATHS: [&str; 5] =
    ["/metrics", "/v1/coordinates", "/v1/members", "/v1/services", "/v1/views"];

/// The access policy of one listener.
#[derive(Clone)]
pub enum AccessPolicy {
    /// Every client that can connect has full access.
    #[cfg(unix)]
    All,
    /// Local programs have read-only access.
    ReadOnly,
    /// Only clients that present the bearer token have access.
    Bearer(ReloadableToken),
}

/// Middleware that rejects requests that the access policy does not allow.
pub async fn authorize(
    State(access): State<AccessPolicy>,
    request: Request,
    next: Next,
) -> Response {
    let (headers, path) = (request.headers(), request.uri().path());
    let rejection = match access {
        #[cfg(unix)]
        AccessPolicy::All => None,
        _ if path.starts_with(UI_PATH_PREFIX) => None,
        AccessPolicy::ReadOnly if is_cross_site(headers) => {
            let reason = "cross-site browser requests are not allowed; send no Origin header, and \
                          use an IP address or localhost as the host";
            Some(ApiError::new(StatusCode::FORBIDDEN, reason).into_response())
        }
        _ if PUBLIC_PATHS.contains(&path) => None,
        AccessPolicy::ReadOnly if !is_allowed_without_token(&request) => {
            let reason = "every local user can connect to this port, so this path needs a token: \
                          start the agent with --http-token-file, or use its Unix socket";
            Some(ApiError::new(StatusCode::FORBIDDEN, reason).into_response())
        }
        AccessPolicy::Bearer(token) if !token.get().matches_headers(headers) => {
            let reason = match headers.contains_key(AUTHORIZATION) {
                true => "the token is wrong; it must match the agent's --http-token-file",
                false => "a token is needed: use --token-file",
            };
            let error = ApiError::new(StatusCode::UNAUTHORIZED, reason);
            Some(([(WWW_AUTHENTICATE, "Bearer")], error).into_response())
        }
        AccessPolicy::ReadOnly | AccessPolicy::Bearer(_) => None,
    };
    match rejection {
        Some(response) => response,
        None => next.run(request).await,
    }
}

fn is_allowed_without_token(request: &Request) -> bool {
    request.method() == Method::GET && READABLE_PATHS.contains(&request.uri().path())
}

/// Returns `true` if a local browser sent the request on behalf of another website.
pub fn is_cross_site(headers: &HeaderMap) -> bool {
    // The browser sets this header itself. `none` means that the user typed the URL.
    let is_same_origin = |site: &HeaderValue| site == "none" || site == "same-origin";
    headers.contains_key(ORIGIN)
        || !headers.get_all("sec-fetch-site").iter().all(is_same_origin)
        || !headers.get_all(HOST).iter().all(is_ip_or_localhost)
}

/// Returns `true` if the host is `localhost` or an IP address, so that no DNS lookup was involved.
fn is_ip_or_localhost(host: &HeaderValue) -> bool {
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
    fn cross_site_requests_are_recognized() {
        for host in ["127.0.0.1:7380", "[::1]:7380", "localhost:7380", "LOCALHOST", "10.0.0.1"] {
            assert!(!is_cross_site(&headers("host", host)), "{host}");
        }
        for host in ["attacker.example:7380", "127.0.0.1.attacker.example", "", "localhost.a.b"] {
            assert!(is_cross_site(&headers("host", host)), "{host}");
        }
        assert!(is_cross_site(&headers("origin", "null")));
        assert!(is_cross_site(&headers("sec-fetch-site", "cross-site")));
        for own in ["none", "same-origin"] {
            assert!(!is_cross_site(&headers("sec-fetch-site", own)), "{own}");
        }
    }
}
