//! State entries that are set while the agent is running, and survive a restart.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use base64ct::{Base64, Encoding};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::sync::Mutex;

use super::data_dir::{DataDir, FileKind};
use super::persistent_map::{ChangeError, ChangeSet, PersistentMap};
use super::state_space::{EntryChanges, StateEntry, StateSpace};
use crate::cli_error::CliError;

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

    pub fn value(&self) -> &[u8] {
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
    space: StateSpace,
    entries: Mutex<PersistentMap<SavedEntry>>,
}

impl SavedStateEntries {
    /// Reads the entries, without those of an earlier boot and those that `configured` overrides.
    ///
    /// # Errors
    ///
    /// Returns an error if the file exists but cannot be used.
    pub async fn load(
        data_dir: &DataDir,
        configured: &[(String, String)],
    ) -> Result<PersistentMap<SavedEntry>, CliError> {
        let mut saved = PersistentMap::<SavedEntry>::load(data_dir, FileKind::Entries)?;
        let boot_id = boot_id();
        saved.retain(|entry| entry.boot_id.is_none() || entry.boot_id == boot_id);
        let configured = BTreeMap::from_iter(configured.iter().map(|(key, it)| (&**key, it)));
        let is_overridden = |key: &str, entry: &SavedEntry| {
            configured.get(key).is_some_and(|value| value.as_bytes() != entry.value())
        };
        saved.remove_overridden("--state", is_overridden).await;
        Ok(saved)
    }

    /// Publishes the saved entries and all `others` in one update, so that they replace the
    /// previous run's entries without a gap.
    ///
    /// # Errors
    ///
    /// Returns an error if the entries have not passed
    /// [`validate_size`](super::SavedData::validate_size), or if the member has stopped.
    pub async fn start(
        space: StateSpace,
        saved: PersistentMap<SavedEntry>,
        mut others: EntryChanges,
    ) -> Result<Self, CliError> {
        let entries = saved.values().iter();
        others.extend(entries.map(|(key, it)| (key.clone(), Some(StateEntry::plain(it.value())))));
        space.start(others).await.map_err(CliError::Runtime)?;
        Ok(Self(Arc::new(SavedStateEntriesInner { space, entries: Mutex::new(saved) })))
    }

    /// Atomically applies a change to the agent's state entries, and saves it.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError`] if a key or the whole state is too large, if the change cannot be
    /// saved, or if the agent has stopped.
    pub async fn apply_change(&self, change: ChangeSet<SavedEntry>) -> Result<(), ChangeError> {
        let mut entries = self.0.entries.lock().await;
        entries.data_dir().claim().await.map_err(ChangeError::NotSaved)?;
        self.publish(&change, SavedEntry::value).await.map_err(ChangeError::Rejected)?;
        entries.apply_in_memory(change);
        let saving = entries.save();
        drop(entries);
        saving.await
    }

    /// Applies the changes from a configuration reload. Entries that were set by a CLI command keep
    /// their values.
    ///
    /// # Errors
    ///
    /// Returns the reason if the state is too large, or if the agent has stopped.
    pub async fn apply_config_change(
        &self,
        before: &[(String, String)],
        now: &[(String, String)],
    ) -> Result<(), String> {
        let entries = self.0.entries.lock().await;
        let [before, now] =
            [before, now].map(|pairs| pairs.iter().map(|(key, it)| (&**key, &**it)));
        self.publish(&entries.changes_from_config_reload(before, now), String::as_bytes).await
    }

    async fn publish<V>(
        &self,
        change: &ChangeSet<V>,
        bytes: fn(&V) -> &[u8],
    ) -> Result<(), String> {
        let mut entries =
            EntryChanges::from_iter(change.delete.iter().map(|it| (it.clone(), None)));
        for (key, value) in &change.set {
            entries.insert(key.clone(), Some(StateEntry::plain(bytes(value))));
        }
        self.0.space.update(entries).await
    }

    /// Saves the entries, unless the file has them.
    pub async fn save(&self) -> Result<(), ChangeError> {
        let saving = self.0.entries.lock().await.save();
        saving.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
