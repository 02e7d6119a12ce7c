//! Chooses the default data directory. Each name has its own files, so only agents with the same
//! name need different directories, such as two agents that are named after their host.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use etcetera::BaseStrategy;

use super::cluster;
use super::owner::{Owner, SavedRun};
use crate::cli_error::CliError;

/// Returns the directory for the state of this user's agents, or the reason why there is none.
pub fn base_directory() -> Result<PathBuf, String> {
    let platform = etcetera::base_strategy::choose_native_strategy();
    let platform = platform.map_err(|error| error.to_string())?;
    let state = match platform.state_dir() {
        Some(state) => state,
        // This is %LOCALAPPDATA%, which does not roam to other machines.
        None if cfg!(windows) => platform.cache_dir(),
        None => platform.data_dir(),
    };
    let base = state.join("swim");
    match base.symlink_metadata() {
        // The home directory is that of another user, so this user has saved nothing there.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            Err(format!("{}: {error}", base.display()))
        }
        _ => Ok(base),
    }
}

/// Returns the directories that `agent` can use, in the order in which they are given out.
pub fn candidates(base: &Path, agent: &Owner) -> [PathBuf; 3] {
    let by_port = base.join(format!("port-{}", agent.bind.port()));
    // Windows allows no colons in names.
    let by_address = by_port.join(agent.bind.ip().to_string().replace(':', "-"));
    [base.to_owned(), by_port, by_address]
}

/// Returns the directory of `agent`, or `None` if other agents occupy all that it could use.
///
/// An agent keeps its directory when its IP address changes. With `--name`, it also keeps it when
/// its port changes.
///
/// # Errors
///
/// Returns an error if the agent has a new address, and could be any of several stopped agents.
pub fn choose(base: &Path, agent: &Owner) -> Result<Option<PathBuf>, CliError> {
    let (mut runs, mut unused) = (Vec::new(), Vec::new());
    for candidate in candidates(base, agent) {
        match cluster::choose(&candidate, agent)? {
            (_, Some(mut run)) => {
                run.owner.take_if(|owner| owner.location != run.files.location());
                runs.push(run);
            }
            (directory, None) => unused.push(directory),
        }
    }
    // If such an agent is still running, it is the previous process, and it is about to exit.
    let has_same_address = |run: &&SavedRun| {
        run.owner.as_ref().is_some_and(|it| it.bind == agent.bind)
            && (agent.bind.port() != 0 || !run.files.is_in_use())
    };
    if let Some(run) = runs.iter().find(has_same_address) {
        return Ok(Some(run.files.directory.clone()));
    }
    let is_other_agent =
        |it: &Owner| it.follows_host && agent.follows_host && it.bind.port() != agent.bind.port();
    runs.retain(|run| !run.owner.as_ref().is_some_and(is_other_agent) && !run.files.is_in_use());
    if runs.len() > 1 && runs.iter().any(|run| run.files.has_changes()) {
        let runs: Vec<_> = runs.iter().map(SavedRun::to_string).collect();
        return Err(CliError::Runtime(format!(
            "this agent has a new address, and could be {}; copy its files to a directory of its \
             own, and pass that as --data-dir",
            runs.join(" or ")
        )));
    }
    Ok(runs.into_iter().map(|run| run.files.directory).chain(unused).next())
}
