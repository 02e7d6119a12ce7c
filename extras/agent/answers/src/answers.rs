//! The queries that every agent answers by itself.

use std::time::{Duration, Instant};

use humantime::format_duration;
use serde::{Deserialize, Serialize};
use swim_tokio::{DisplayName, NodeId, Swim};

use super::key_store::{Absent, KeyRequest, KeyStore};

/// The query for a [`KeyRequest`]. It can contain a key, so it is not printed, and no handler gets
/// it.
pub const KEYS: &str = "swim:keys";
/// The query for the usual round trip between two members. The payload is a name.
pub const ROUND_TRIP: &str = "rtt";

/// The answer of an agent to a query for which it has neither an answer nor a handler.
pub const UNKNOWN: &str = "swim:unknown";

/// Answers queries of other agents.
#[derive(Clone)]
pub struct Answers {
    swim: Swim,
    started: Instant,
    keys: KeyStore,
}

/// The answer to [`KEYS`].
#[derive(Default, Serialize, Deserialize)]
pub struct HeldKeys {
    /// The ids of all keys. The first one encrypts.
    pub keys: Vec<String>,
    /// Lines of a key file: keys that were installed, and that no member encrypts with yet.
    #[serde(default)]
    pub new: Vec<String>,
    /// Why the step was not taken.
    pub error: Option<String>,
    /// The member that asks may have started after they had gone.
    pub absent: Vec<Absent>,
}

impl Answers {
    /// The uptime counts from this call.
    pub fn new(swim: Swim, keys: KeyStore) -> Self {
        Self { swim, started: Instant::now(), keys }
    }

    /// Whether this query has an answer.
    pub fn has(name: &str) -> bool {
        matches!(name, "ping" | "uptime" | "version" | ROUND_TRIP | KEYS)
    }

    /// Empty for an unknown query.
    pub async fn answer(&self, name: &str, payload: &[u8], from: NodeId) -> String {
        match name {
            "uptime" => {
                let seconds = self.started.elapsed().as_secs();
                format_duration(Duration::from_secs(seconds)).to_string()
            }
            "version" => env!("CARGO_PKG_VERSION").to_owned(),
            ROUND_TRIP => self.round_trip(payload).await,
            KEYS => {
                let held = self.change_keys(payload, from).await;
                // It can be written as JSON.
                serde_json::to_string(&held).unwrap_or_default()
            }
            _ => String::new(),
        }
    }

    /// In microseconds. Empty if it was not measured.
    async fn round_trip(&self, payload: &[u8]) -> String {
        let member = std::str::from_utf8(payload).ok();
        let Some(member) = member.and_then(|name| self.swim.member(DisplayName::id_of(name)))
        else {
            return String::new();
        };
        let round_trip = self.swim.round_trip(member.id).await.ok().flatten();
        round_trip.map(|time| time.as_micros().to_string()).unwrap_or_default()
    }

    async fn change_keys(&self, payload: &[u8], from: NodeId) -> HeldKeys {
        let request = serde_json::from_slice(payload);
        let wants_new = matches!(request, Ok(KeyRequest::ListNew));
        let applied = match request {
            Ok(request) => self.keys.apply(request, from).await,
            Err(_) => Err("it does not know this request: another version runs there".to_owned()),
        };
        let new = match &applied {
            Ok(_) if wants_new => self.keys.new_keys().await,
            _ => Vec::new(),
        };
        let (keys, error) = match applied {
            Ok(()) => (self.keys.id_texts(), None),
            Err(error) => (Vec::new(), Some(error)),
        };
        HeldKeys { keys, new, error, absent: self.keys.absent() }
    }
}
