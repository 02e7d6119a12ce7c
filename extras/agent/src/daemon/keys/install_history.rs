//! Tracks which keys an agent has installed, and which of them have been its primary key.

use std::collections::BTreeMap;

use swim_tokio::encryption::KeyId;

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
