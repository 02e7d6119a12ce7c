//! Keeps the files of different clusters apart. The first cluster of a name has the data directory
//! itself, and later ones have its subdirectories `cluster-2`, `cluster-3` and so on.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::owner::{Owner, SavedRun};
use crate::cli_error::CliError;

const DIRECTORY_PREFIX: &str = "cluster-";

/// The settings that decide which other agents an agent can exchange packets with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    pub label: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub also_accept_label: Option<String>,
    /// `None` if the record does not say, so that only its label counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<AcceptedKeys>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedKeys {
    pub ids: Vec<String>,
    pub accepts_cleartext: bool,
}

impl ClusterIdentity {
    /// Returns whether one of two agents with these settings accepts packets of the other. That is
    /// so for consecutive steps in the rotation of a label or key.
    pub fn is_same_cluster(&self, other: &Self) -> bool {
        let shares_key = match (&self.keys, &other.keys) {
            (Some(ours), Some(theirs)) => {
                (ours.accepts_cleartext && theirs.accepts_cleartext)
                    || ours.ids.iter().any(|id| theirs.ids.contains(id))
            }
            _ => true,
        };
        shares_key && (self.accepts_label(&other.label) || other.accepts_label(&self.label))
    }

    fn accepts_label(&self, label: &str) -> bool {
        self.label == label || self.also_accept_label.as_deref() == Some(label)
    }
}

/// Returns `base` and its existing subdirectories for further clusters.
pub fn directories(base: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(base).into_iter().flatten().flatten();
    let numbers = files.filter_map(|file| {
        file.file_name().to_str()?.strip_prefix(DIRECTORY_PREFIX)?.parse::<u32>().ok()
    });
    let mut numbers = Vec::from_iter(numbers.chain([1]));
    numbers.sort_unstable();
    numbers.dedup();
    numbers.into_iter().map(|number| directory(base, number)).collect()
}

fn directory(base: &Path, number: u32) -> PathBuf {
    if number == 1 { base.to_owned() } else { base.join(format!("{DIRECTORY_PREFIX}{number}")) }
}

/// Returns the directory in `base` for the cluster of `agent`, and the run that it continues from.
///
/// # Errors
///
/// Returns an error if it is unclear which files belong to the agent.
pub fn choose(base: &Path, agent: &Owner) -> Result<(PathBuf, Option<SavedRun>), CliError> {
    let mut runs = Vec::new();
    for directory in directories(base) {
        runs.extend(agent.find_previous_run(&directory)?);
    }
    let is_own = |run: &SavedRun| run.files.id == agent.files_in(base).id;
    if runs.iter().any(is_own) {
        runs.retain(is_own);
    }
    if runs.iter().any(|run| run.files.has_changes()) {
        runs.retain(|run| run.files.has_changes());
        if let [first, second, ..] = &runs[..] {
            return Err(CliError::Runtime(format!(
                "the labels and keys of this agent match both {first} and {second}; move away the \
                 files that it does not need"
            )));
        }
    }
    if let Some(run) = runs.into_iter().next() {
        return Ok((run.files.directory.clone(), Some(run)));
    }
    let mut number = 1;
    while agent.is_taken_by_other_cluster(&directory(base, number))? {
        number += 1;
    }
    Ok((directory(base, number), None))
}
