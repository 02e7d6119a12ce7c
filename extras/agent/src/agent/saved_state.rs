//! The entries that are changed while an agent runs. With `--data-dir`, they survive a restart.

use std::collections::BTreeMap;
use std::fs;
use std::mem::take;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64ct::{Base64, Encoding};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use swim_tokio::{EntryError, Swim};
use tokio::sync::{Mutex, Notify};
use tokio::time::sleep;

use super::saved::{Change, ChangeError, SAVE_TIMEOUT, Saved};
use crate::diagnostics;

/// Linux makes a new id at each boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// An entry that a command has set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedEntry {
    #[serde(flatten)]
    value: Value,
    /// The entry ends with the boot that has this id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    boot_id: Option<String>,
}

/// The value of an entry, legible if it is text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Value {
    #[serde(rename = "value")]
    Text(String),
    #[serde(rename = "base64", serialize_with = "encode", deserialize_with = "decode")]
    Bytes(Vec<u8>),
}

fn encode<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    Base64::encode_string(bytes).serialize(serializer)
}

fn decode<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    Base64::decode_vec(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

impl SavedEntry {
    /// With `until_reboot`, the entry does not survive a reboot of the machine. Where boots have no
    /// id, it does not survive the agent.
    pub fn new(value: Vec<u8>, until_reboot: bool) -> Self {
        let value = String::from_utf8(value);
        Self {
            value: value.map_or_else(|error| Value::Bytes(error.into_bytes()), Value::Text),
            boot_id: until_reboot.then(|| boot_id().unwrap_or_default()),
        }
    }

    fn value(&self) -> &[u8] {
        match &self.value {
            Value::Text(text) => text.as_bytes(),
            Value::Bytes(bytes) => bytes,
        }
    }
}

fn boot_id() -> Option<String> {
    fs::read_to_string(BOOT_ID).ok().map(|id| id.trim().to_owned())
}

/// The entries that were set by a command, not by `--state`. Clones share them.
///
/// They are part of the state of the agent, whose maximum length limits them too.
#[derive(Clone)]
pub struct SavedState(Arc<Shared>);

struct Shared {
    swim: Swim,
    entries: Mutex<Entries>,
    changed: Notify,
}

struct Entries {
    saved: Saved<SavedEntry>,
    /// Whether the file lacks a change.
    is_changed: bool,
}

impl SavedState {
    /// Publishes the entries of `--state` and those of the last run, and saves later changes, at
    /// most one time in each `interval`.
    ///
    /// # Errors
    ///
    /// The entries of `--state` are too long. Saved ones that do not fit are reported and
    /// forgotten.
    pub async fn start(
        swim: &Swim,
        data_dir: Option<&Path>,
        given: &[(String, String)],
        interval: Duration,
    ) -> Result<Self, EntryError> {
        let mut saved = Saved::<SavedEntry>::read("entries", data_dir, swim.id());
        let boot_id = boot_id();
        saved.retain(|entry| entry.boot_id.is_none() || entry.boot_id == boot_id);
        let is_overruled = publish(swim, given, &mut saved).await?;
        let shared = Shared {
            swim: swim.clone(),
            entries: Mutex::new(Entries { saved, is_changed: is_overruled }),
            changed: Notify::new(),
        };
        let state = Self(Arc::new(shared));
        if is_overruled {
            state.0.changed.notify_one();
        }
        tokio::spawn(state.clone().save_changes(interval));
        Ok(state)
    }

    /// Changes the state of the agent, all or nothing.
    ///
    /// # Errors
    ///
    /// A key or the state is too long, or the agent has ended.
    pub async fn change(&self, change: Change<SavedEntry>) -> Result<(), ChangeError> {
        let mut entries = self.0.entries.lock().await;
        let deleted = change.delete.iter().map(|key| (key, None));
        let set = change.set.iter().map(|(key, entry)| (key, Some(entry.value())));
        self.0.swim.entries().update(deleted.chain(set)).await?;
        if entries.saved.apply(change) {
            entries.is_changed = true;
            self.0.changed.notify_one();
        }
        Ok(())
    }

    /// Takes over what has changed in the settings. Entries that a command has set stay.
    ///
    /// # Errors
    ///
    /// The state is too long, or the agent has ended.
    pub async fn follow(
        &self,
        before: &[(String, String)],
        now: &[(String, String)],
    ) -> Result<(), EntryError> {
        let entries = self.0.entries.lock().await;
        let [before, now] = [before, now].map(|them| them.iter().map(|(key, it)| (&**key, &**it)));
        let Change { delete, set } = entries.saved.change_of_settings(before, now);
        let deleted = delete.iter().map(|key| (key, None));
        let set = set.iter().map(|(key, value)| (key, Some(value)));
        self.0.swim.entries().update(deleted.chain(set)).await
    }

    /// Saves the latest changes.
    pub async fn close(&self) {
        self.queue_write().await;
        let flushed = self.0.entries.lock().await.saved.flush(SAVE_TIMEOUT);
        if let Err(ChangeError::NotSaved(reason)) = flushed.await {
            diagnostics::say(&reason);
        }
    }

    async fn save_changes(self, interval: Duration) {
        loop {
            self.0.changed.notified().await;
            self.queue_write().await;
            sleep(interval).await;
        }
    }

    async fn queue_write(&self) {
        let mut entries = self.0.entries.lock().await;
        if take(&mut entries.is_changed) {
            entries.saved.queue_write();
        }
    }
}

/// Publishes all entries together, so that they replace those of the last run without a gap.
/// Returns whether `given` has replaced saved ones.
async fn publish(
    swim: &Swim,
    given: &[(String, String)],
    saved: &mut Saved<SavedEntry>,
) -> Result<bool, EntryError> {
    let state = swim.entries();
    let given = given.iter().map(|(key, value)| (&**key, Some(value.as_bytes())));
    let given: BTreeMap<_, _> = given.collect();
    let is_overruled = saved.check(|key, entry| match given.get(key) {
        Some(given) if *given != Some(entry.value()) => Err("--state sets another value".into()),
        _ => Ok(()),
    });
    let former = saved.values().iter().map(|(key, entry)| (&**key, Some(entry.value())));
    if state.update(given.clone().into_iter().chain(former.clone())).await.is_ok() {
        return Ok(is_overruled);
    }
    state.update(given).await?;
    let mut refused = BTreeMap::new();
    for entry in former {
        if let Err(error) = state.update([entry]).await {
            refused.insert(entry.0.to_owned(), error.to_string());
        }
    }
    saved.check(|key, _| refused.remove(key).map_or(Ok(()), Err));
    Ok(is_overruled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_entry_that_the_settings_have_replaced_does_not_return() {
        let directory = std::env::temp_dir().join(format!("swim-state-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let swim = Swim::builder("a").bind("127.0.0.1:0").start().await.unwrap();
        let file = directory.join(format!("{}.entries", swim.id()));
        fs::write(&file, r#"{"a": {"value": "1"}, "b": {"value": "2"}}"#).unwrap();
        let given = [("b".to_owned(), "3".to_owned())];
        let state = SavedState::start(&swim, Some(&directory), &given, Duration::ZERO).await;
        state.unwrap().close().await;
        let saved = Saved::<SavedEntry>::read("entries", Some(&directory), swim.id());
        assert_eq!(saved.values().keys().collect::<Vec<_>>(), ["a"]);
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn an_entry_reads_back_the_same_text_is_legible_and_other_bytes_are_short() {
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
