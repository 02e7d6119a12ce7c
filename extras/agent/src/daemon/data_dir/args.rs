//! The options for the data directory, and the opening of the directory that they select.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::files::{FileKind, LockState, MemberFiles};
use super::owner::{Owner, SavedRun};
use super::{DataDir, OpenDataDir, PendingClaim, default_location};
use crate::cli_error::CliError;
use crate::stderr;

/// How long a start waits for the previous process, which saves its last changes after it has left.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);

/// Options for saving data across restarts.
#[derive(clap::Args)]
pub struct DataDirArgs {
    /// Save the changes made with `swim tags`, `swim state` and `swim service` in this directory.
    /// Unlike the default directory, it also keeps the known members, so that a restarted agent
    /// rejoins its cluster without --join. [default: ~/.local/state/swim on Linux]
    ///
    /// The default is `swim` in $XDG_STATE_HOME or ~/.local/state on Linux, in
    /// ~/Library/Application Support on macOS, and in %LOCALAPPDATA% on Windows. If the agent
    /// cannot create or write its directory, it runs but refuses changes; only a first start
    /// without permission for --data-dir fails. A slow disk delays neither checks nor DNS. A change
    /// to a service takes effect immediately; if it is not saved within 5 s, the command returns
    /// an error and the agent keeps retrying.
    ///
    /// A change rewrites its whole file, at about 0.7 KB for each service with one check.
    /// Registering 1,000 services one by one therefore writes about 370 MB, whereas the changes of
    /// one POST /v1/services share a write. A TTL update that keeps its status is saved within
    /// about 10 s.
    ///
    /// Each name has its own files, ID.KIND, so agents with --name can share a directory. Agents
    /// with the same name get separate subdirectories of the default one if they run at the same
    /// time, or have different labels and addresses. Without --name, different ports are enough,
    /// and the files follow the host when its name changes, as in a new container. A voter then
    /// becomes a new voter, so give it a fixed --name. Under a new --name or --data-dir, the agent
    /// starts afresh, and says which files it has left behind.
    ///
    /// If --tag, --state or --service overrides a saved value, the agent reports that, and keeps
    /// the former file as `*.overridden`. The agent refuses to start, and names the remedy, if a
    /// file belongs to another user except root, comes from a later release or is damaged, or if it
    /// cannot tell whose changes a file has. Damaged files of members and votes do not stop it: it
    /// keeps them as `*.damaged`, joins through its seeds, and becomes a new voter.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// Do not use the default directory, so that changes last only until the agent exits. It has no
    /// effect together with --data-dir.
    #[arg(long)]
    no_data_dir: bool,

    /// The minimum time between two writes of the known members.
    #[arg(long, value_name = "TIME", default_value = "5s", hide = true,
        value_parser = crate::duration::parse)]
    pub data_interval: Duration,
}

impl DataDirArgs {
    /// Finds and locks the files of `agent`, and changes none of them. This call blocks, so use it
    /// only during startup.
    ///
    /// # Errors
    ///
    /// Returns an error if another agent uses the files, or if it is unclear which ones belong to
    /// this agent.
    pub async fn open(&self, agent: &Owner) -> Result<DataDir, CliError> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            let directory = match &self.data_dir {
                Some(directory) => directory.clone(),
                None if self.no_data_dir => return Ok(DataDir::Disabled),
                None => match default_location::base_directory() {
                    Ok(base) => match default_location::choose(&base, agent)? {
                        Some(directory) => directory,
                        None => {
                            let reason = "other agents with this name use the default directory";
                            return Ok(DataDir::Unavailable(reason.into()));
                        }
                    },
                    Err(reason) => return Ok(DataDir::Unavailable(reason.into())),
                },
            };
            let previous = agent.find_previous_run(&directory)?;
            let is_default = self.data_dir.is_none();
            if previous.is_none() {
                agent.check_first_start(&directory, is_default)?;
            }
            if let Some(open) = try_lock(&directory, agent, previous.as_ref(), is_default) {
                match previous {
                    Some(previous) => report_move(agent, &previous),
                    None => report_changes_left_behind(agent, &directory),
                }
                return Ok(DataDir::Open(Arc::new(open)));
            }
            if let Some(previous) = previous.filter(|_| Instant::now() >= deadline) {
                return Err(CliError::Runtime(format!(
                    "the saved data of {previous} is in use by another agent; stop that one first, \
                     or choose a different --name and --bind"
                )));
            }
            sleep(LOCK_RETRY_DELAY).await;
        }
    }
}

/// Returns `None` while another agent uses the files.
fn try_lock(
    directory: &Path,
    agent: &Owner,
    previous: Option<&SavedRun>,
    is_default: bool,
) -> Option<OpenDataDir> {
    let files = agent.files_in(directory);
    let former = previous.map(|run| run.files.clone()).filter(|former| former.id != files.id);
    let LockState::Free(lock) = files.try_lock() else { return None };
    let former_state = former.as_ref().map_or(LockState::Free(None), MemberFiles::try_lock);
    let LockState::Free(former_lock) = former_state else { return None };
    let mut open = OpenDataDir {
        owner: Owner { location: files.location(), ..agent.clone() },
        files,
        former,
        is_default,
        was_writable: false,
        is_claimed: false.into(),
        claim: Arc::default(),
    };
    let mut pending = PendingClaim { lock, former_lock, ..PendingClaim::default() };
    if is_default {
        // The lock cannot wait for the start, because other agents must choose another directory.
        open.was_writable = open.lock(&mut pending).and_then(|()| open.files.try_write()).is_ok();
        if pending.lock.is_none() && open.files.is_in_use() {
            return None;
        }
    }
    open.claim = Arc::new(Mutex::new(pending));
    Some(open)
}

/// Says so if the agent takes its changes along to another name or address.
fn report_move(agent: &Owner, previous: &SavedRun) {
    let is_renamed = previous.files.id != agent.files_in(&previous.files.directory).id;
    let has_new_address = previous.owner.as_ref().is_some_and(|it| it.bind != agent.bind);
    if is_renamed || (has_new_address && previous.files.has_changes()) {
        let votes = match is_renamed && previous.files.has(FileKind::Votes) {
            true => ", but not from its votes; give a voter a fixed --name",
            false => "",
        };
        stderr::print_message(&format!("this agent continues from the data of {previous}{votes}"));
    }
}

/// At a first start, names the changes of agents with the same name or address. It may be the same
/// agent, with a new `--name`, `--data-dir`, port or label.
fn report_changes_left_behind(agent: &Owner, directory: &Path) {
    let mut directories = BTreeSet::from([directory.to_owned()]);
    if let Ok(base) = default_location::base_directory() {
        directories.extend(default_location::candidates(&base, agent));
    }
    let is_similar = |it: &Owner| {
        let has_same_address = it.bind == agent.bind && it.bind.port() != 0;
        it.name == agent.name || has_same_address
    };
    for run in directories.iter().flat_map(|directory| SavedRun::list(directory)) {
        if run.files.has_changes() && run.owner.as_ref().is_some_and(is_similar) {
            stderr::print_message(&format!(
                "this agent starts without the changes of {run}; if they are its own, stop it and \
                 rename those files to {}",
                agent.files_in(directory)
            ));
        }
    }
}
