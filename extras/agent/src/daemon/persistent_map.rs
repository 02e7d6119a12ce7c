//! A key-value map persisted in `--data-dir`, for values set at runtime by CLI commands rather than
//! by the configuration.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swim_cluster::private_file;
use swim_cluster::state::EntryError;
use swim_tokio::NodeId;
use swim_tokio::unstable::run_on_thread;

use super::background_writer::BackgroundFileWriter;
use crate::stderr;

/// How long a request, or the agent's startup or shutdown, waits for a write to reach the disk.
pub const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A batch of changes. The deletions are applied before the new values are set.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChangeSet<V> {
    #[serde(default)]
    pub delete: Vec<String>,
    #[serde(default = "BTreeMap::new")]
    pub set: BTreeMap<String, V>,
}

/// The reason why a change was not applied, or was applied but not persisted.
pub enum ChangeError {
    /// The agent has no item with this name. Nothing was changed.
    NotFound(String),
    /// The change was rejected. Nothing was changed.
    Rejected(String),
    /// Nothing was changed, but a retry may succeed.
    Busy(String),
    /// The change was applied but not persisted, so it lasts only until the agent exits.
    NotSaved(String),
}

impl From<EntryError> for ChangeError {
    fn from(error: EntryError) -> Self {
        Self::Rejected(error.to_string())
    }
}

/// A map of values of one kind, such as tags, that survives a restart.
pub struct PersistentMap<V> {
    kind: &'static str,
    /// The background writer, or `None` without `--data-dir`.
    writer: Option<BackgroundFileWriter>,
    values: BTreeMap<String, V>,
}

impl<V: PartialEq + Serialize + DeserializeOwned> PersistentMap<V> {
    /// Loads the file for the member `id`. An unreadable file is reported and renamed, because the
    /// next change would overwrite it. This call blocks, so use it only during startup.
    pub fn load(kind: &'static str, data_dir: Option<&Path>, id: NodeId) -> Self {
        let file = data_dir.map(|directory| directory.join(format!("{id}.{kind}")));
        let values = file.as_deref().map_or_else(|| Ok(BTreeMap::new()), read);
        let values = values.unwrap_or_else(|error| {
            let file = file.as_deref().unwrap_or(Path::new(""));
            let damaged = file.with_extension(format!("{kind}.damaged"));
            let moved = match fs::rename(file, &damaged) {
                Ok(()) => format!("the file was renamed to {}", damaged.display()),
                Err(error) => format!("cannot rename the file: {error}"),
            };
            let file = file.display();
            stderr::print_message(&format!(
                "the saved {kind} in {file} are ignored: {error}; {moved}"
            ));
            BTreeMap::new()
        });
        let writer = file.map(|file| {
            BackgroundFileWriter::start(kind, move |text| {
                let file = file.clone();
                run_on_thread(move || private_file::replace(&file, text.as_bytes()))
            })
        });
        Self { kind, writer, values }
    }

    pub fn values(&self) -> &BTreeMap<String, V> {
        &self.values
    }

    /// Removes and reports the values for which `check` returns an error. Returns `true` if any
    /// value was removed.
    pub fn retain_valid(&mut self, mut check: impl FnMut(&str, &V) -> Result<(), String>) -> bool {
        let before = self.values.len();
        self.values.retain(|key, value| {
            let checked = check(key, value);
            if let Err(reason) = &checked {
                let kind = self.kind;
                stderr::print_message(&format!(
                    "{key:?} is dropped from the saved {kind}: {reason}"
                ));
            }
            checked.is_ok()
        });
        self.values.len() < before
    }

    /// Keeps only the values for which `is_selected` returns `true`.
    pub fn retain(&mut self, is_selected: impl Fn(&V) -> bool) {
        self.values.retain(|_, value| is_selected(value));
    }

    /// Applies a change from a CLI command. Returns `true` if any value changed.
    pub fn apply_in_memory(&mut self, ChangeSet { delete, set }: ChangeSet<V>) -> bool {
        let mut is_changed = false;
        for key in delete {
            is_changed |= self.values.remove(&key).is_some();
        }
        for (key, value) in set {
            is_changed |= self.values.get(&key) != Some(&value);
            self.values.insert(key, value);
        }
        is_changed
    }

    /// Replaces all values. Returns `true` if any value changed.
    pub fn replace(&mut self, values: BTreeMap<String, V>) -> bool {
        let is_changed = self.values != values;
        self.values = values;
        is_changed
    }

    /// Returns the difference between two versions of the configuration. Keys that were set by a
    /// CLI command are excluded, so they keep their values.
    pub fn changes_from_config_reload<'s>(
        &self,
        before: impl IntoIterator<Item = (&'s str, &'s str)>,
        now: impl IntoIterator<Item = (&'s str, &'s str)>,
    ) -> ChangeSet<String> {
        let (before, now) = (BTreeMap::from_iter(before), BTreeMap::from_iter(now));
        let is_free = |key: &str| !self.values.contains_key(key);
        let deleted = before.keys().filter(|key| !now.contains_key(*key) && is_free(key));
        let set = now.iter().filter(|(key, value)| before.get(*key) != Some(value) && is_free(key));
        ChangeSet {
            delete: deleted.map(|key| (*key).to_owned()).collect(),
            set: set.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        }
    }

    /// Queues a write of the current values to the file, which only its owner can read. Failures
    /// are logged and retried. Does nothing without `--data-dir`.
    pub fn queue_write(&self) {
        let Some(writer) = &self.writer else { return };
        match serde_json::to_string_pretty(&self.values) {
            Ok(text) => writer.queue_write(text + "\n"),
            Err(error) => stderr::print_message(&format!("cannot save the {}: {error}", self.kind)),
        }
    }

    /// Waits for the writes queued so far. The future does not borrow `self`, so release all locks
    /// before awaiting it.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::NotSaved`] if the write fails or takes longer than `max_time`.
    pub fn flush(
        &self,
        max_time: Duration,
    ) -> impl Future<Output = Result<(), ChangeError>> + use<V> {
        let kind = self.kind;
        let flushed = self.writer.as_ref().map(|writer| writer.flush(max_time));
        async move {
            let Some(flushed) = flushed else { return Ok(()) };
            flushed.await.map_err(|error| {
                ChangeError::NotSaved(format!(
                    "the {kind} were changed but not saved, so a restart will revert them: {error}"
                ))
            })
        }
    }

    /// Calls [`queue_write`](Self::queue_write) and then [`flush`](Self::flush).
    pub fn save(&self) -> impl Future<Output = Result<(), ChangeError>> + use<V> {
        self.queue_write();
        self.flush(SAVE_TIMEOUT)
    }

    /// Simulates a hung disk for all later writes.
    #[cfg(test)]
    pub fn simulate_hung_disk(&mut self) {
        self.writer = Some(BackgroundFileWriter::with_hung_disk());
    }
}

fn read<V: DeserializeOwned>(path: &Path) -> io::Result<BTreeMap<String, V>> {
    match private_file::open(path).and_then(io::read_to_string) {
        Ok(text) => Ok(serde_json::from_str(&text)?),
        // Treat an invalid data directory as empty, because the library already reports it.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(BTreeMap::new())
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_change_does_not_replace_saved_values_that_could_not_be_read() {
        let directory = std::env::temp_dir().join(format!("swim-saved-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let [file, damaged] = ["1.tags", "1.tags.damaged"].map(|name| directory.join(name));
        fs::write(&file, "{\"a\": ").unwrap();
        let mut saved = PersistentMap::<String>::load("tags", Some(&directory), NodeId::new(1));
        saved.apply_in_memory(ChangeSet {
            set: [("b".into(), "1".into())].into(),
            ..ChangeSet::default()
        });
        assert!(saved.save().await.is_ok());
        assert_eq!(fs::read_to_string(damaged).unwrap(), "{\"a\": ");
        assert!(fs::read_to_string(file).unwrap().contains("\"b\""));
        fs::remove_dir_all(directory).unwrap();
    }
}
