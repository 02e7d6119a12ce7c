//! Which clients can read, and which can change something.
//!
//! | client | reads | changes |
//! |---|---|---|
//! | with the token | yes | yes |
//! | of this machine, as root or as the user of the agent | yes | on Linux |
//! | of this machine, as another user | yes | no |
//! | a web page, a client of another machine, or one with another token than the agent | no | no |

use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};

use super::request::{Parameters, Problem};
use crate::agent::sockets::Ends;
use crate::agent::sockets::is_trusted;
use crate::client::token::SharedToken;
use crate::control::is_of_web_page;

/// The header in which clients of Consul send a token.
const TOKEN: &str = "x-consul-token";

/// # Errors
///
/// The client has no access.
pub async fn check(
    token: Option<&SharedToken>,
    head: &Parts,
    parameters: &Parameters,
) -> Result<(), Problem> {
    // An agent without a token ignores one, as Consul does without access lists: programs may
    // still have that of Consul in their settings.
    if let Some(token) = token.map(SharedToken::get) {
        let in_header = head.headers.get(TOKEN).map(|value| value.as_bytes());
        let given = in_header.or(parameters.get("token").map(str::as_bytes)).unwrap_or_default();
        if token.is_equal(given) || token.is_in(&head.headers) {
            return Ok(());
        }
        if !given.is_empty() || head.headers.contains_key(AUTHORIZATION) {
            return Err(denied("the token is wrong; this agent has another --http-token-file"));
        }
    }
    let Some(&ends @ Ends { client, server, .. }) = head.extensions.get() else {
        return Err(denied("the address of the client is unknown"));
    };
    if !client.ip().to_canonical().is_loopback() && client.ip() != server.ip() {
        return Err(denied("clients of other machines need the token; see CONSUL_HTTP_TOKEN"));
    }
    if is_of_web_page(&head.headers) {
        return Err(denied(
            "web pages have no access; programs send no Origin, and name the host by its IP \
             address or as localhost",
        ));
    }
    if head.method == Method::GET || is_trusted(ends).await {
        return Ok(());
    }
    Err(denied(if token.is_none() {
        "the agent has no --http-token-file, so only programs of root and of its own user can \
         change something, and only on Linux"
    } else {
        "without a token, only programs of root and of the user of the agent can change \
         something, and only on Linux; see CONSUL_HTTP_TOKEN"
    }))
}

/// Clients recognise these first words.
fn denied(reason: &str) -> Problem {
    Problem::new(StatusCode::FORBIDDEN, format!("Permission denied: {reason}"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use axum::http::Request;

    use super::*;
    use crate::client::token::Token;

    const SECRET: &str = "0123456789abcdef";

    /// No program of this machine has the socket of the client.
    async fn is_allowed(method: &str, client: &str, query: &str, header: (&str, &str)) -> bool {
        let ends = Ends {
            client: client.parse().unwrap(),
            server: "10.0.0.1:1".parse().unwrap(),
            #[cfg(target_os = "linux")]
            inode: 0,
        };
        let request = Request::builder().method(method).uri(format!("/v1?{query}"));
        let request = request.header(header.0, header.1).extension(ends).body(()).unwrap();
        let head = request.into_parts().0;
        let token = SharedToken::new(Path::new(""), Token::new(SECRET).unwrap());
        check(Some(&token), &head, &Parameters::of(&head.uri).unwrap()).await.is_ok()
    }

    #[tokio::test]
    async fn other_machines_need_the_token_and_unknown_users_need_it_for_changes() {
        let none = ("accept", "*/*");
        let bearer = format!("Bearer {SECRET}");
        let in_query = format!("token={SECRET}");
        for (method, client, query, header, expected) in [
            ("GET", "127.0.0.1:2", "", none, true),
            ("GET", "[::ffff:127.0.0.1]:2", "", none, true),
            ("GET", "10.0.0.1:2", "token=", none, true),
            ("GET", "10.0.0.2:2", "", none, false),
            ("PUT", "127.0.0.1:2", "", none, false),
            ("DELETE", "127.0.0.1:2", "", none, false),
            ("GET", "127.0.0.1:2", "", (TOKEN, "0123456789abcdeg"), false),
            ("GET", "127.0.0.1:2", "", ("authorization", "Bearer x"), false),
            ("PUT", "10.0.0.2:2", "", (TOKEN, SECRET), true),
            ("PUT", "10.0.0.2:2", "", ("authorization", &bearer), true),
            ("PUT", "10.0.0.2:2", &in_query, ("host", "consul.example"), true),
        ] {
            let is_allowed = is_allowed(method, client, query, header).await;
            assert_eq!(is_allowed, expected, "{method} {client} {query} {header:?}");
        }
    }
}
