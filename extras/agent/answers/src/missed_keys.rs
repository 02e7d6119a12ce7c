//! Keys that were installed while an agent was away: when it returns, it asks some members for
//! them.
//!
//! Members answer with keys that no member encrypts with yet. So a key that has been replaced never
//! returns in this way.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use swim_protocol::KEYS_MAX;
use swim_tokio::{EncryptionMode, Event, Events, KeyId, MemberInfo, Swim, Update};
use tokio::time::{sleep, timeout};

use super::{HeldKeys, KEYS, KeyRequest, KeyStep, KeyStore};

/// Members that are asked. Those that have started after the installation do not know of it.
const ASKED_MAX: usize = 5;
/// After a return, until most of the members are known.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// The shortest time between two rounds of questions.
const INTERVAL: Duration = Duration::from_secs(60);
/// Keys that are remembered. If there are more, the one with the lowest id is forgotten.
const KNOWN_MAX: usize = 256;

/// The keys that were installed since the start of the agent.
#[derive(Default)]
pub struct InstalledKeys(BTreeMap<KeyId, Use>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    /// Installed, and never used.
    New,
    /// The key has been used, or was removed.
    Known,
}

impl InstalledKeys {
    /// Call this after each change of the keys in use.
    pub fn note(&mut self, before: &[KeyId], now: &[KeyId]) {
        for id in now.iter().filter(|id| !before.contains(id)) {
            self.0.entry(*id).or_insert(Use::New);
        }
        let removed = before.iter().filter(|id| !now.contains(id));
        for id in removed.chain(now.first()) {
            self.0.insert(*id, Use::Known);
        }
        while self.0.len() > KNOWN_MAX {
            self.0.pop_first();
        }
    }

    pub fn is_new(&self, id: KeyId) -> bool {
        self.0.get(&id) == Some(&Use::New)
    }

    pub fn is_known(&self, id: KeyId) -> bool {
        self.0.contains_key(&id)
    }
}

/// Asks for missed keys after each return of this agent or of others: a network that was cut has
/// two sides. Runs until the agent ends. `warn` writes a line to the log.
pub async fn fetch_after_returns(swim: Swim, keys: KeyStore, warn: fn(&str)) {
    if !keys.has_file() || keys.encryption() != EncryptionMode::Require {
        return;
    }
    let mut events = swim.events();
    while next_return(&mut events).await.is_some() {
        sleep(SETTLE_TIME).await;
        while let Ok(Some(_)) = timeout(Duration::ZERO, events.next()).await {}
        fetch(&swim, &keys, warn).await;
        sleep(INTERVAL).await;
    }
}

async fn next_return(events: &mut Events) -> Option<()> {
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

async fn fetch(swim: &Swim, keys: &KeyStore, warn: fn(&str)) {
    let order = RandomState::new();
    let mut others = swim.members();
    others.retain(|member: &MemberInfo| member.status.is_live() && member.id != swim.id());
    others.sort_by_cached_key(|member| order.hash_one(member.id));
    // Every request can be written as JSON.
    let question = serde_json::to_string(&KeyRequest::ListNew).unwrap_or_default();
    for member in others.iter().take(ASKED_MAX) {
        let Ok(answer) = swim.request(member.id, KEYS, &question).await else { continue };
        let Ok(HeldKeys { new, .. }) = serde_json::from_slice(&answer) else { continue };
        for line in new.into_iter().take(KEYS_MAX).filter(|line| keys.lacks(line)) {
            let install = KeyRequest::Change(KeyStep::Install(line));
            if let Err(reason) = keys.apply(install, swim.id()).await {
                warn(&format!("a key that was installed meanwhile is refused: {reason}"));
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
        let mut keys = InstalledKeys::default();
        keys.note(&[old], &[old, new, other]);
        assert_eq!([old, new, other].map(|id| keys.is_new(id)), [false, true, true]);
        keys.note(&[old, new, other], &[old, new]);
        assert!(!keys.is_new(other) && keys.is_known(other), "it was removed");
        keys.note(&[old, new], &[new, old]);
        assert_eq!([old, new].map(|id| keys.is_new(id)), [false, false]);
        keys.note(&[new], &[new, old]);
        assert!(!keys.is_new(old), "it has been used");
    }
}
