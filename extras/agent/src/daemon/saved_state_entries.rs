//! State entries that are set while the agent is running. With `--data-dir`, they survive a
//! restart.

use std::collections::BTreeMap;
use std::fs;
use std::mem::take;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64ct::{Base64, Encoding};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use swim_cluster::Cluster;
use swim_cluster::state::EntryError;
use tokio::sync::{Mutex, Notify};
use tokio::time::sleep;

use super::persistent_map::{ChangeError, ChangeSet, PersistentMap, SAVE_TIMEOUT};
use crate::stderr;

/// The file with the boot ID, which Linux regenerates on every boot.
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// A state entry that was set by a CLI command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedEntry {
    #[serde(flatten)]
    value: SavedValue,
    /// If set, the entry is valid only until the machine's boot ID changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    boot_id: Option<String>,
}

/// The value of an entry, stored as readable text if it is UTF-8 and as Base64 otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum SavedValue {
    #[serde(rename = "value")]
    Text(String),
    #[serde(
        rename = "base64",
        serialize_with = "serialize_base64",
        deserialize_with = "deserialize_base64"
    )]
    Bytes(Vec<u8>),
}

fn serialize_base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    Base64::encode_string(bytes).serialize(serializer)
}

fn deserialize_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    Base64::decode_vec(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

impl SavedEntry {
    /// Creates an entry. With `until_reboot`, the entry does not survive a reboot. On systems
    /// without a boot ID, such an entry does not survive an agent restart either.
    pub fn new(value: Vec<u8>, until_reboot: bool) -> Self {
        let value = String::from_utf8(value);
        Self {
            value: value
                .map_or_else(|error| SavedValue::Bytes(error.into_bytes()), SavedValue::Text),
            boot_id: until_reboot.then(|| boot_id().unwrap_or_default()),
        }
    }

    fn value(&self) -> &[u8] {
        match &self.value {
            SavedValue::Text(text) => text.as_bytes(),
            SavedValue::Bytes(bytes) => bytes,
        }
    }
}

fn boot_id() -> Option<String> {
    fs::read_to_string(BOOT_ID_PATH).ok().map(|id| id.trim().to_owned())
}

/// The state entries that were set by CLI commands rather than by `--state`. Clones share the same
/// state.
///
/// These entries count toward the size limit of the agent's per-node state.
#[derive(Clone)]
pub struct SavedStateEntries(Arc<SavedStateEntriesInner>);

struct SavedStateEntriesInner {
    swim: Cluster,
    entries: Mutex<DirtyTrackedEntries>,
    changed: Notify,
}

struct DirtyTrackedEntries {
    saved: PersistentMap<SavedEntry>,
    /// Whether there are changes that have not been queued for writing.
    is_dirty: bool,
}

impl SavedStateEntries {
    /// Publishes the entries from `--state` and the saved entries from the previous run. Later
    /// changes are saved at most once per `interval`.
    ///
    /// # Errors
    ///
    /// Returns [`EntryError`] if the `--state` entries are too large. Saved entries that do not fit
    /// are reported and dropped.
    pub async fn start(
        swim: &Cluster,
        data_dir: Option<&Path>,
        configured: &[(String, String)],
        interval: Duration,
    ) -> Result<Self, EntryError> {
        let mut saved = PersistentMap::<SavedEntry>::load("entries", data_dir, swim.id());
        let boot_id = boot_id();
        saved.retain(|entry| entry.boot_id.is_none() || entry.boot_id == boot_id);
        let is_overridden = publish_initial_entries(swim, configured, &mut saved).await?;
        let shared = SavedStateEntriesInner {
            swim: swim.clone(),
            entries: Mutex::new(DirtyTrackedEntries { saved, is_dirty: is_overridden }),
            changed: Notify::new(),
        };
        let state = Self(Arc::new(shared));
        if is_overridden {
            state.0.changed.notify_one();
        }
        tokio::spawn(state.clone().save_periodically(interval));
        Ok(state)
    }

    /// Atomically applies a change to the agent's state entries.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError`] if a key or the whole state is too large, or if the agent has
    /// stopped.
    pub async fn apply_change(&self, change: ChangeSet<SavedEntry>) -> Result<(), ChangeError> {
        let mut entries = self.0.entries.lock().await;
        let deleted = change.delete.iter().map(|key| (key, None));
        let set = change.set.iter().map(|(key, entry)| (key, Some(entry.value())));
        self.0.swim.entries().update(deleted.chain(set)).await?;
        if entries.saved.apply_in_memory(change) {
            entries.is_dirty = true;
            self.0.changed.notify_one();
        }
        Ok(())
    }

    /// Applies the changes from a configuration reload. Entries that were set by a CLI command keep
    /// their values.
    ///
    /// # Errors
    ///
    /// Returns [`EntryError`] if the state is too large, or if the agent has stopped.
    pub async fn apply_config_change(
        &self,
        before: &[(String, String)],
        now: &[(String, String)],
    ) -> Result<(), EntryError> {
        let entries = self.0.entries.lock().await;
        let [before, now] =
            [before, now].map(|pairs| pairs.iter().map(|(key, it)| (&**key, &**it)));
        let ChangeSet { delete, set } = entries.saved.changes_from_config_reload(before, now);
        let deleted = delete.iter().map(|key| (key, None));
        let set = set.iter().map(|(key, value)| (key, Some(value)));
        self.0.swim.entries().update(deleted.chain(set)).await
    }

    /// Saves any pending changes before shutdown.
    pub async fn save_on_shutdown(&self) {
        self.queue_write().await;
        let flushed = self.0.entries.lock().await.saved.flush(SAVE_TIMEOUT);
        if let Err(ChangeError::NotSaved(reason)) = flushed.await {
            stderr::print_message(&reason);
        }
    }

    async fn save_periodically(self, interval: Duration) {
        loop {
            self.0.changed.notified().await;
            self.queue_write().await;
            sleep(interval).await;
        }
    }

    async fn queue_write(&self) {
        let mut entries = self.0.entries.lock().await;
        if take(&mut entries.is_dirty) {
            entries.saved.queue_write();
        }
    }
}

/// Publishes all entries in one update, so that they replace the previous run's entries without a
/// gap. Returns `true` if `configured` overrode any saved entries.
async fn publish_initial_entries(
    swim: &Cluster,
    configured: &[(String, String)],
    saved: &mut PersistentMap<SavedEntry>,
) -> Result<bool, EntryError> {
    let state = swim.entries();
    let configured = configured.iter().map(|(key, value)| (&**key, Some(value.as_bytes())));
    let configured: BTreeMap<_, _> = configured.collect();
    let is_overridden = saved.retain_valid(|key, entry| match configured.get(key) {
        Some(configured) if *configured != Some(entry.value()) => {
            Err("--state overrides it".into())
        }
        _ => Ok(()),
    });
    let previous = saved.values().iter().map(|(key, entry)| (&**key, Some(entry.value())));
    if state.update(configured.clone().into_iter().chain(previous.clone())).await.is_ok() {
        return Ok(is_overridden);
    }
    state.update(configured).await?;
    let mut rejected = BTreeMap::new();
    for entry in previous {
        if let Err(error) = state.update([entry]).await {
            rejected.insert(entry.0.to_owned(), error.to_string());
        }
    }
    saved.retain_valid(|key, _| rejected.remove(key).map_or(Ok(()), Err));
    Ok(is_overridden)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_entry_that_the_settings_have_replaced_does_not_return() {
        let directory = std::env::temp_dir().join(format!("swim-state-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let swim = crate::start_test_member().await;
        let file = directory.join(format!("{}.entries", swim.id()));
        fs::write(&file, r#"{"a": {"value": "1"}, "b": {"value": "2"}}"#).unwrap();
        let configured = [("b".to_owned(), "3".to_owned())];
        let state =
            SavedStateEntries::start(&swim, Some(&directory), &configured, Duration::ZERO).await;
        state.unwrap().save_on_shutdown().await;
        let saved = PersistentMap::<SavedEntry>::load("entries", Some(&directory), swim.id());
        assert_eq!(saved.values().keys().collect::<Vec<_>>(), ["a"]);
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn an_entry_round_trips_as_readable_text_or_compact_base64() {
        for value in ["10.0.0.7:5000", "", "\u{0}\n\"ä"]
            .map(str::as_bytes)
            .into_iter()
            .chain([&[0xff, 0][..]])
        {
            let entry = SavedEntry::new(value.to_vec(), false);
            let text = serde_json::to_string(&entry).unwrap();
            assert_eq!(serde_json::from_str::<SavedEntry>(&text).unwrap(), entry);
            assert_eq!(entry.value(), value);
        }
        for (value, text) in [(&b"a"[..], r#"{"value":"a"}"#), (&[0xff, 0], r#"{"base64":"/wA="}"#)]
        {
            let entry = SavedEntry::new(value.to_vec(), false);
            assert_eq!(serde_json::to_string(&entry).unwrap(), text);
        }
    }
}
