//! What commands have set, and not the settings: a value for each key, in a file of `--data-dir`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swim_tokio::{EntryError, NodeId, blocking, private_file};

use super::file_writer::FileWriter;
use crate::diagnostics;

/// How long a request, or the start or shutdown of the agent, waits for the disk.
pub const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Keys to delete, and then values to set.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change<V> {
    #[serde(default)]
    pub delete: Vec<String>,
    #[serde(default = "BTreeMap::new")]
    pub set: BTreeMap<String, V>,
}

/// Why a command has not changed what it wants to change, or not for long.
pub enum ChangeError {
    /// The agent has nothing with this name. Nothing has changed.
    Unknown(String),
    /// Nothing has changed.
    Refused(String),
    /// Nothing has changed, but it may work later.
    Busy(String),
    /// It has changed until the agent ends.
    NotSaved(String),
}

impl From<EntryError> for ChangeError {
    fn from(error: EntryError) -> Self {
        Self::Refused(error.to_string())
    }
}

/// Values of one kind that survive a restart.
pub struct Saved<V> {
    kind: &'static str,
    /// `None` without `--data-dir`.
    writer: Option<FileWriter>,
    values: BTreeMap<String, V>,
}

impl<V: PartialEq + Serialize + DeserializeOwned> Saved<V> {
    /// Reads the file of the member `id`. A file that cannot be used is reported and moved aside:
    /// the next change would replace it. Blocks, so it is only for the start of the agent.
    pub fn read(kind: &'static str, data_dir: Option<&Path>, id: NodeId) -> Self {
        let file = data_dir.map(|directory| directory.join(format!("{id}.{kind}")));
        let values = file.as_deref().map_or_else(|| Ok(BTreeMap::new()), read);
        let values = values.unwrap_or_else(|error| {
            let file = file.as_deref().unwrap_or(Path::new(""));
            let damaged = file.with_extension(format!("{kind}.damaged"));
            let moved = match fs::rename(file, &damaged) {
                Ok(()) => format!("it is now {}", damaged.display()),
                Err(error) => format!("it cannot be moved aside: {error}"),
            };
            let file = file.display();
            diagnostics::say(&format!("the saved {kind} in {file} are ignored: {error}; {moved}"));
            BTreeMap::new()
        });
        let writer = file.map(|file| {
            FileWriter::start(kind, move |text| {
                let file = file.clone();
                blocking::run(move || private_file::replace(&file, text.as_bytes()))
            })
        });
        Self { kind, writer, values }
    }

    pub fn values(&self) -> &BTreeMap<String, V> {
        &self.values
    }

    /// Forgets and reports the values for which `check` returns a problem.
    /// Returns whether there are any.
    pub fn check(&mut self, mut check: impl FnMut(&str, &V) -> Result<(), String>) -> bool {
        let before = self.values.len();
        self.values.retain(|key, value| {
            let checked = check(key, value);
            if let Err(problem) = &checked {
                let kind = self.kind;
                diagnostics::say(&format!("{key:?} is dropped from the saved {kind}: {problem}"));
            }
            checked.is_ok()
        });
        self.values.len() < before
    }

    /// Forgets the values that are not selected.
    pub fn retain(&mut self, is_selected: impl Fn(&V) -> bool) {
        self.values.retain(|_, value| is_selected(value));
    }

    /// Takes over a change by a command. Returns whether a value is different now.
    pub fn apply(&mut self, Change { delete, set }: Change<V>) -> bool {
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

    /// Returns whether a value is different now.
    pub fn replace(&mut self, values: BTreeMap<String, V>) -> bool {
        let is_changed = self.values != values;
        self.values = values;
        is_changed
    }

    /// What has changed in the settings. Values that a command has set stay.
    pub fn change_of_settings<'s>(
        &self,
        before: impl IntoIterator<Item = (&'s str, &'s str)>,
        now: impl IntoIterator<Item = (&'s str, &'s str)>,
    ) -> Change<String> {
        let (before, now) = (BTreeMap::from_iter(before), BTreeMap::from_iter(now));
        let is_free = |key: &str| !self.values.contains_key(key);
        let deleted = before.keys().filter(|key| !now.contains_key(*key) && is_free(key));
        let set = now.iter().filter(|(key, value)| before.get(*key) != Some(value) && is_free(key));
        Change {
            delete: deleted.map(|key| (*key).to_owned()).collect(),
            set: set.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        }
    }

    /// Starts to write the present values to the file, which only its owner can read. A failure is
    /// logged and retried. Does nothing without `--data-dir`.
    pub fn queue_write(&self) {
        let Some(writer) = &self.writer else { return };
        match serde_json::to_string_pretty(&self.values) {
            Ok(text) => writer.queue(text + "\n"),
            Err(error) => diagnostics::say(&format!("cannot save the {}: {error}", self.kind)),
        }
    }

    /// Waits for the writes queued so far. The future does not borrow `self`: release all locks
    /// before awaiting it.
    ///
    /// # Errors
    ///
    /// The write has failed, or takes longer than `time_max`.
    pub fn flush(
        &self,
        time_max: Duration,
    ) -> impl Future<Output = Result<(), ChangeError>> + use<V> {
        let kind = self.kind;
        let flushed = self.writer.as_ref().map(|writer| writer.flush(time_max));
        async move {
            let Some(flushed) = flushed else { return Ok(()) };
            flushed.await.map_err(|error| {
                ChangeError::NotSaved(format!(
                    "the {kind} are changed, but a restart undoes it: cannot save them: {error}"
                ))
            })
        }
    }

    /// [`queue_write`](Self::queue_write), and then [`flush`](Self::flush).
    pub fn save(&self) -> impl Future<Output = Result<(), ChangeError>> + use<V> {
        self.queue_write();
        self.flush(SAVE_TIMEOUT)
    }

    /// From now on, the disk hangs.
    #[cfg(test)]
    pub fn stall(&mut self) {
        self.writer = Some(FileWriter::stalled());
    }
}

fn read<V: DeserializeOwned>(path: &Path) -> io::Result<BTreeMap<String, V>> {
    match private_file::open(path).and_then(io::read_to_string) {
        Ok(text) => Ok(serde_json::from_str(&text)?),
        // The library reports a wrong directory.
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
        let mut saved = Saved::<String>::read("tags", Some(&directory), NodeId::new(1));
        saved.apply(Change { set: [("b".into(), "1".into())].into(), ..Change::default() });
        assert!(saved.save().await.is_ok());
        assert_eq!(fs::read_to_string(damaged).unwrap(), "{\"a\": ");
        assert!(fs::read_to_string(file).unwrap().contains("\"b\""));
        fs::remove_dir_all(directory).unwrap();
    }
}
