//! Keeps the files of different clusters apart. The first cluster of a name has the data directory
//! itself, and later ones have its subdirectories `cluster-2`, `cluster-3` and so on.

use std::fs;
use std::path::{Path, PathBuf};

use super::owner::{Owner, SavedRun};
use crate::cli_error::CliError;

const DIRECTORY_PREFIX: &str = "cluster-";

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
