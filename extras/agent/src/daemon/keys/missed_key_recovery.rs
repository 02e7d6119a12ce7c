//! Recovery of keys that were installed while an agent was offline. After rejoining, the agent
//! requests them from a few members.
//!
//! Members respond only with keys that no member encrypts with yet, so a retired key is never
//! reinstalled this way.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use swim_cluster::Cluster;
use swim_protocol::encryption::MAX_KEYS;
use swim_tokio::encryption::EncryptionMode;
use swim_tokio::{Event, Events, MemberInfo, Update};
use tokio::time::{sleep, timeout};

use super::key_store::{KEYS_QUERY, KeyRequest, KeyResponse, KeyRotationStep, KeyStore};

/// The maximum number of members to query. Querying one member is not enough, because a member only
/// hands out keys that were installed while it was running.
const MAX_PEERS_QUERIED: usize = 5;
/// How long to wait after a rejoin before fetching missed keys, so that the agent can first learn
/// about most members.
const FETCH_DELAY_AFTER_REJOIN: Duration = Duration::from_secs(1);
/// The minimum interval between two attempts to fetch missed keys.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(60);

/// Fetches missed keys whenever this agent or another member rejoins, since either side of a healed
/// partition may have missed a key. Runs until the agent stops.
pub async fn fetch_missed_keys_on_rejoin(swim: Cluster, keys: KeyStore) {
    if !keys.has_file() || keys.encryption_mode() != EncryptionMode::Require {
        return;
    }
    let mut events = swim.events();
    // The agent may have joined before this task subscribed to the events.
    let has_joined = swim.members().iter().any(|member| member.id != swim.id());
    if !has_joined && wait_for_rejoin(&mut events).await.is_none() {
        return;
    }
    loop {
        sleep(FETCH_DELAY_AFTER_REJOIN).await;
        while let Ok(Some(_)) = timeout(Duration::ZERO, events.next()).await {}
        fetch_keys_from_peers(&swim, &keys).await;
        sleep(MIN_FETCH_INTERVAL).await;
        if wait_for_rejoin(&mut events).await.is_none() {
            return;
        }
    }
}

async fn wait_for_rejoin(events: &mut Events) -> Option<()> {
    loop {
        match events.next().await? {
            Update::Lagged { .. }
            | Update::Event {
                event:
                    Event::JoinAccepted { .. } | Event::MemberJoined(_) | Event::MemberRestarted(_),
                ..
            } => return Some(()),
            _ => {}
        }
    }
}

async fn fetch_keys_from_peers(swim: &Cluster, keys: &KeyStore) {
    let order = RandomState::new();
    let mut others = swim.members();
    others.retain(|member: &MemberInfo| member.status.is_live() && member.id != swim.id());
    others.sort_by_cached_key(|member| order.hash_one(member.id));
    // Serializing a request cannot fail.
    let request = serde_json::to_string(&KeyRequest::ListNew).unwrap_or_default();
    for member in others.iter().take(MAX_PEERS_QUERIED) {
        let Ok(response) = swim.request(member.id, KEYS_QUERY, &request).await else { continue };
        let Ok(KeyResponse { new, .. }) = serde_json::from_slice(&response) else { continue };
        for line in new.into_iter().take(MAX_KEYS).filter(|line| keys.was_key_never_installed(line))
        {
            let install = KeyRequest::Change(KeyRotationStep::Install(line));
            if let Err(reason) = keys.handle_request(install, swim.id()).await {
                tracing::warn!("cannot install a key that this agent had missed: {reason}");
            }
        }
    }
}
