//! Responds to the built-in queries, for which the user does not have to configure a handler.

use std::time::{Duration, Instant};

use humantime::format_duration;
use swim_cluster::Cluster;
use swim_tokio::{DisplayName, NodeId};

use super::Outages;
use super::keys::{KEYS_QUERY, KeyRequest, KeyResponse, KeyStore};

/// The name of the query that tests whether members are reachable. Its response is empty.
pub const PING_QUERY: &str = "ping";
/// The name of the query that asks a member for its typical round-trip time (RTT) to another
/// member. Its payload is the name of the target member.
pub const RTT_QUERY: &str = "rtt";

/// The response that an agent sends to a query that is not built in and has no handler.
pub const UNKNOWN_QUERY_RESPONSE: &str = "swim:unknown";

/// Responds to built-in queries.
#[derive(Clone)]
pub struct Responder {
    swim: Cluster,
    started: Instant,
    keys: KeyStore,
    outages: Outages,
}

impl Responder {
    /// Creates a responder. The reported uptime is measured from this call.
    pub fn new(swim: Cluster, keys: KeyStore, outages: Outages) -> Self {
        Self { swim, started: Instant::now(), keys, outages }
    }

    /// Returns `true` if `name` is a built-in query.
    pub fn is_builtin(name: &str) -> bool {
        matches!(name, PING_QUERY | "uptime" | "version" | RTT_QUERY | KEYS_QUERY)
    }

    /// Returns the response to a built-in query, or an empty string if the query is unknown.
    pub async fn respond(&self, name: &str, payload: &[u8], from: NodeId) -> String {
        match name {
            "uptime" => {
                let seconds = self.started.elapsed().as_secs();
                format_duration(Duration::from_secs(seconds)).to_string()
            }
            "version" => env!("CARGO_PKG_VERSION").to_owned(),
            RTT_QUERY => self.respond_to_rtt_query(payload).await,
            KEYS_QUERY => {
                let response = self.handle_key_request(payload, from).await;
                // Serializing the response cannot fail.
                serde_json::to_string(&response).unwrap_or_default()
            }
            _ => String::new(),
        }
    }

    /// Returns the RTT in microseconds to the member named in `payload`, or an empty string if it
    /// has not been measured.
    async fn respond_to_rtt_query(&self, payload: &[u8]) -> String {
        let member = std::str::from_utf8(payload).ok();
        let Some(member) = member.and_then(|name| self.swim.member(DisplayName::parse_id(name)))
        else {
            return String::new();
        };
        let rtt = self.swim.rtt(member.id).await.ok().flatten();
        rtt.map(|time| time.as_micros().to_string()).unwrap_or_default()
    }

    async fn handle_key_request(&self, payload: &[u8], from: NodeId) -> KeyResponse {
        let request = serde_json::from_slice(payload);
        let wants_new = matches!(request, Ok(KeyRequest::ListNew));
        if let Ok(KeyRequest::Removed(id)) = request {
            self.outages.forget(id);
        }
        let applied = match request {
            Ok(request) => self.keys.handle_request(request, from).await,
            Err(_) => Err("unknown key request; the agent runs a different version".to_owned()),
        };
        let new = match &applied {
            Ok(_) if wants_new => self.keys.never_primary_key_lines().await,
            _ => Vec::new(),
        };
        let (keys, error) = match applied {
            Ok(()) => (self.keys.key_id_strings(), None),
            Err(error) => (Vec::new(), Some(error)),
        };
        KeyResponse { keys, new, error, absent: self.keys.absent_members() }
    }
}
