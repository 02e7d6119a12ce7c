//! Query handling and key rotation for the gateway's own node in the swim cluster.

use std::path::PathBuf;

use swim_builtin_queries::{
    KEYS_QUERY, KeyStore, Responder, UNKNOWN_QUERY_RESPONSE, fetch_missed_keys_on_rejoin,
};
use swim_cluster::Swim;
use swim_cluster::encryption::{EncryptionMode, KeyRing};
use swim_cluster::messages::{IncomingQuery, Message};
use tokio::sync::Semaphore;

use crate::stderr_output;

/// Limits the number of responses that wait to be queued. Further queries get no response.
static RESPONSE_PERMITS: Semaphore = Semaphore::const_new(256);

/// Responds to queries from members of the swim cluster.
pub struct SwimQueryResponder {
    pub keys: KeyStore,
    responder: Responder,
}

impl SwimQueryResponder {
    /// Creates the handler, and spawns a task that fetches any encryption keys that were installed
    /// while this node was away. `ring` holds the keys that were read from `file`.
    pub fn new(swim: &Swim, file: Option<PathBuf>, ring: Option<KeyRing>) -> Self {
        let keys = KeyStore::new(swim.clone(), file, EncryptionMode::Require, ring);
        tokio::spawn(fetch_missed_keys_on_rejoin(swim.clone(), keys.clone(), |text| {
            tracing::warn!("{text}");
        }));
        let responder = Responder::new(swim.clone(), keys.clone());
        Self { keys, responder }
    }

    /// Responds to a query in the same way as an agent without event handlers. The `mirrored` nodes
    /// share the gateway's keys, so a key change is applied to them before the response is sent.
    pub async fn handle_message(&self, message: Message, mirrored: impl Iterator<Item = &Swim>) {
        let Message::Query(query) = message else { return };
        let (name, payload) = (query.name.clone(), query.payload.clone());
        let response = match Responder::is_builtin(&name) {
            true => self.responder.respond(&name, &payload, query.from.id).await,
            false => UNKNOWN_QUERY_RESPONSE.to_owned(),
        };
        if *name == *KEYS_QUERY {
            self.apply_keys_to_mirrors(mirrored).await;
        }
        spawn_reply(query, response);
    }

    /// Reloads the key file and applies the keys to the `mirrored` nodes.
    pub async fn reload_keys(&self, mirrored: impl Iterator<Item = &Swim>) {
        if !self.keys.has_file() {
            return;
        }
        match self.keys.reload().await {
            Ok(_) => self.apply_keys_to_mirrors(mirrored).await,
            Err(reason) => {
                stderr_output::print_prefixed_message(&format!("cannot reload the keys: {reason}"))
            }
        }
    }

    /// Applies the gateway's current keys to the `mirrored` nodes.
    pub async fn apply_keys_to_mirrors(&self, mirrored: impl Iterator<Item = &Swim>) {
        let Some(ring) = self.keys.ring() else { return };
        for swim in mirrored {
            // This only fails if the node has just shut down.
            let _ = swim.set_keys(ring.clone(), EncryptionMode::Require).await;
        }
    }
}

/// Sends a response in a background task, because the send buffer may be full.
fn spawn_reply(query: IncomingQuery, response: String) {
    let Ok(permit) = RESPONSE_PERMITS.try_acquire() else { return };
    tokio::spawn(async move {
        if let Err(error) = query.reply(response.into_bytes()).await {
            let to = &query.from;
            tracing::info!("cannot send a query response to {to}: {error}");
        }
        drop(permit);
    });
}
