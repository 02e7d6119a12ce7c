//! The options for the data directory, and the opening of the directory that they select.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::files::{FileKind, LockState, belongs_to_another_user};
use super::owner::{Owner, SavedRun};
use super::{DataDir, OpenDataDir, PendingClaim, cluster, default_location};
use crate::cli_error::CliError;
use crate::stderr;

/// How long a start waits for the previous process, which saves its last changes after it has left.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);
/// A directory that many hosts share has the runs of all of them.
const MAX_REPORTED_RUNS: usize = 5;

/// Options for saving data across restarts.
#[derive(clap::Args)]
pub struct DataDirArgs {
    /// Save the changes made with `swim tags`, `swim state`, `swim service` and `swim join` in this
    /// directory. Unlike the default directory, it also keeps the known members, so that a
    /// restarted agent rejoins its cluster without a seed. [default: ~/.local/state/swim on Linux]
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
    /// time. Without --name, different ports are enough. Under a new --name or --data-dir, the
    /// agent starts afresh, and says which files it has left behind.
    ///
    /// Files belong to one cluster. The agent continues from them if it shares a label with the
    /// run that saved them, and also a key, unless both accept cleartext. That holds for each step
    /// of a rotation. Otherwise it leaves them as they are, and starts afresh in a subdirectory
    /// such as `cluster-2`.
    ///
    /// Without --name, the files follow the host when its name changes, as in a new container, but
    /// not if an IP address in --bind or --advertise changes too. They are moved if such an address
    /// stays the same and is not loopback, and otherwise copied, because they may be those of a
    /// second host. A voter becomes a new voter, so give it a fixed --name.
    ///
    /// If --tag, --state or --service overrides a saved value, the agent reports that, and keeps
    /// the former file as `*.overridden`. The agent refuses to start, and names the remedy, if a
    /// file belongs to another user except root, comes from a later release or is damaged, or if it
    /// cannot tell whose changes a file has. Damaged votes do not stop it: it keeps them as
    /// `*.damaged`, and becomes a new voter.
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
            let directory = match self.choose_directory(agent)? {
                Ok(directory) => directory,
                Err(without_directory) => return Ok(without_directory),
            };
            let previous = self.find_previous_run(agent, &directory)?;
            let is_default = self.data_dir.is_none();
            if let Some(open) = try_lock(&directory, agent, previous.as_ref(), is_default) {
                previous.iter().for_each(|previous| report_move(agent, previous));
                // Another host name may have made changes to a copy of this agent's files.
                let was_copied = |it: Owner| agent.follows_host && !it.follows_host;
                if previous.is_none_or(|run| run.owner.is_some_and(was_copied)) {
                    report_data_left_behind(agent, &directory, self.data_dir.as_deref());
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

    /// Returns the files that `agent` would start from, for reading only. Another process may be
    /// using them.
    ///
    /// # Errors
    ///
    /// Returns an error if it is unclear which files belong to this agent.
    pub fn peek(&self, agent: &Owner) -> Result<DataDir, CliError> {
        // An administrator may be checking the configuration of a service.
        if let Some(given) = self.data_dir.as_deref().filter(|it| belongs_to_another_user(it)) {
            let reason = "belongs to another user, so its files are not checked";
            stderr::print_message(&format!("{} {reason}", given.display()));
            return Ok(DataDir::Disabled);
        }
        let Ok(directory) = self.choose_directory(agent)? else { return Ok(DataDir::Disabled) };
        let previous = self.find_previous_run(agent, &directory)?;
        let mut open = OpenDataDir::new(&directory, agent, previous);
        open.claim = Arc::new(Mutex::new(PendingClaim { is_released: true, ..Default::default() }));
        Ok(DataDir::Open(Arc::new(open)))
    }

    fn find_previous_run(
        &self,
        agent: &Owner,
        directory: &Path,
    ) -> Result<Option<SavedRun>, CliError> {
        let previous = agent.find_previous_run(directory)?;
        if previous.is_none() {
            agent.check_first_start(directory, self.data_dir.is_none())?;
        }
        Ok(previous)
    }

    /// Returns the directory of `agent`, or why it has none.
    fn choose_directory(&self, agent: &Owner) -> Result<Result<PathBuf, DataDir>, CliError> {
        let unavailable = |reason: &str| DataDir::Unavailable(reason.into());
        Ok(match &self.data_dir {
            Some(directory) => Ok(cluster::choose(directory, agent)?.0),
            None if self.no_data_dir => Err(DataDir::Disabled),
            None => match default_location::base_directory() {
                Ok(base) => default_location::choose(&base, agent)?.ok_or_else(|| {
                    unavailable("other agents with this name use the default directory")
                }),
                Err(reason) => Err(unavailable(&reason)),
            },
        })
    }
}

/// Returns `None` while another agent uses the files.
fn try_lock(
    directory: &Path,
    agent: &Owner,
    previous: Option<&SavedRun>,
    is_default: bool,
) -> Option<OpenDataDir> {
    let mut open =
        OpenDataDir { is_default, ..OpenDataDir::new(directory, agent, previous.cloned()) };
    let LockState::Free(lock) = open.files.try_lock() else { return None };
    let former_state = open.former.as_ref().map_or(LockState::Free(None), |it| it.files.try_lock());
    let LockState::Free(former_lock) = former_state else { return None };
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
        let mut message = format!("this agent continues from the data of {previous}");
        if is_renamed && previous.files.has(FileKind::Votes) {
            message += ", but not from its votes; give a voter a fixed --name";
        }
        if is_renamed && !previous.is_movable_to(agent) {
            let own = agent.files_in(&previous.files.directory);
            message += &format!(
                ". It copies the files, because they may be those of a second host. If they are, \
                 stop this agent and delete {own}; if not, you can delete the originals"
            );
        }
        stderr::print_message(&message);
    }
}

/// Names the files of runs that may have been this agent, with another cluster, `--name`,
/// `--data-dir`, host name or address.
fn report_data_left_behind(agent: &Owner, directory: &Path, given: Option<&Path>) {
    let own = agent.files_in(directory);
    let default = default_location::base_directory().ok();
    let defaults = default.iter().flat_map(|base| default_location::candidates(base, agent));
    let bases = defaults.chain(given.map(Path::to_owned));
    let directories = BTreeSet::from_iter(bases.flat_map(|base| cluster::directories(&base)));
    let is_similar = |run: &SavedRun| {
        let Some(it) = &run.owner else { return false };
        let has_same_address = it.bind == agent.bind && it.bind.port() != 0;
        let may_be_renamed =
            it.follows_host && agent.follows_host && run.files.directory == directory;
        it.name == agent.name || has_same_address || may_be_renamed
    };
    let runs = directories.iter().flat_map(|directory| SavedRun::list(directory));
    let runs = runs.filter(|run| (run.files.id, &*run.files.directory) != (own.id, directory));
    let messages = runs.filter(is_similar).filter_map(|run| {
        let theirs = &run.owner.as_ref()?.cluster;
        if run.is_of_other_cluster(agent) && run.has_data() {
            let difference = match theirs.shares_label(&agent.cluster) {
                true => "another key".to_owned(),
                false => format!("the label {:?}", theirs.label),
            };
            return Some(format!(
                "this agent starts without the data of {run}, which belongs to a cluster with \
                 {difference}. If it is the same cluster, stop the agent, and rename those files \
                 except *.owner to {own}"
            ));
        }
        run.files.has_changes().then(|| {
            format!(
                "this agent starts without the changes of {run}; if they are its own, stop it and \
                 rename those files to {own}"
            )
        })
    });
    messages.take(MAX_REPORTED_RUNS).for_each(|message| stderr::print_message(&message));
}
