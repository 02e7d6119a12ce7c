//! Recovery of keys that were installed while an agent was offline. After rejoining, the agent
//! requests them from a few members.
//!
//! Members respond only with keys that no member encrypts with yet, so a retired key is never
//! reinstalled this way.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use swim_cluster::encryption::{EncryptionMode, KeyId};
use swim_cluster::{Event, Events, MemberInfo, Swim, Update};
use swim_protocol::encryption::MAX_KEYS;
use tokio::time::{sleep, timeout};

use super::{KEYS_QUERY, KeyRequest, KeyResponse, KeyRotationStep, KeyStore};

/// The maximum number of members to query. Querying one member is not enough, because a member only
/// hands out keys that were installed while it was running.
const MAX_PEERS_QUERIED: usize = 5;
/// How long to wait after a rejoin before fetching missed keys, so that the agent can first learn
/// about most members.
const FETCH_DELAY_AFTER_REJOIN: Duration = Duration::from_secs(1);
/// The minimum interval between two attempts to fetch missed keys.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of keys to track. Beyond this limit, the key with the lowest ID is forgotten.
const MAX_TRACKED_KEYS: usize = 256;

/// Tracks the keys that were installed since the agent started.
#[derive(Default)]
pub struct KeyInstallHistory(BTreeMap<KeyId, KeyUsageState>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyUsageState {
    /// The key is installed but has never been the primary key.
    Unused,
    /// The key has been the primary key, or was removed.
    UsedOrRemoved,
}

impl KeyInstallHistory {
    /// Records a change of the active keys. Must be called after every change.
    pub fn record_key_change(&mut self, before: &[KeyId], now: &[KeyId]) {
        for id in now.iter().filter(|id| !before.contains(id)) {
            self.0.entry(*id).or_insert(KeyUsageState::Unused);
        }
        let removed = before.iter().filter(|id| !now.contains(id));
        for id in removed.chain(now.first()) {
            self.0.insert(*id, KeyUsageState::UsedOrRemoved);
        }
        while self.0.len() > MAX_TRACKED_KEYS {
            self.0.pop_first();
        }
    }

    pub fn was_never_primary(&self, id: KeyId) -> bool {
        self.0.get(&id) == Some(&KeyUsageState::Unused)
    }

    pub fn was_ever_installed(&self, id: KeyId) -> bool {
        self.0.contains_key(&id)
    }
}

/// Fetches missed keys whenever this agent or another member rejoins, since either side of a healed
/// partition may have missed a key. Runs until the agent stops. `warn` logs a warning.
pub async fn fetch_missed_keys_on_rejoin(swim: Swim, keys: KeyStore, warn: fn(&str)) {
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
        fetch_keys_from_peers(&swim, &keys, warn).await;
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
                event: Event::Joined { .. } | Event::MemberJoined(_) | Event::MemberRestarted(_),
                ..
            } => return Some(()),
            _ => {}
        }
    }
}

async fn fetch_keys_from_peers(swim: &Swim, keys: &KeyStore, warn: fn(&str)) {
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
                warn(&format!("cannot install a key that this agent had missed: {reason}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_key_that_was_never_used_or_removed_is_new() {
        let [old, new, other] = [1, 2, 3].map(KeyId);
        let mut keys = KeyInstallHistory::default();
        keys.record_key_change(&[old], &[old, new, other]);
        assert_eq!([old, new, other].map(|id| keys.was_never_primary(id)), [false, true, true]);
        keys.record_key_change(&[old, new, other], &[old, new]);
        assert!(!keys.was_never_primary(other) && keys.was_ever_installed(other), "it was removed");
        keys.record_key_change(&[old, new], &[new, old]);
        assert_eq!([old, new].map(|id| keys.was_never_primary(id)), [false, false]);
        keys.record_key_change(&[new], &[new, old]);
        assert!(!keys.was_never_primary(old), "it has been used");
    }
}
