//! Finds the files that an agent saved in its previous run. They are named after its ID, which
//! changes with the host name unless the agent has `--name`.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use swim_tokio::{NodeId, Snapshot};

use super::files::{self, FileKind, MemberFiles};
use super::identity::ClusterIdentity;
use crate::cli_error::CliError;

/// The file with an ID that stays the same when a Linux host is renamed.
const MACHINE_ID_PATH: &str = "/etc/machine-id";

/// The agent that has last used a member's files.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Owner {
    pub name: String,
    /// Whether the files follow a renamed host. They do if the name is that of the host, until
    /// another name has continued from a copy.
    #[serde(rename = "is_host_name")]
    pub follows_host: bool,
    pub bind: SocketAddr,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<SocketAddr>,
    #[serde(flatten)]
    pub cluster: ClusterIdentity,
    /// A different one shows another host that mounts the same directory. An equal one proves
    /// nothing, because containers usually have none, and copies of an image can share one.
    pub machine_id: String,
    /// The [location](MemberFiles::location) of the files. If it differs, a user has moved them to
    /// another agent.
    pub location: String,
    /// The ID whose files the agent has begun to take over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_id: Option<String>,
}

/// The files of a run of some agent.
#[derive(Clone)]
pub struct SavedRun {
    pub files: MemberFiles,
    /// `None` if the files have no readable record of their owner.
    pub owner: Option<Owner>,
}

impl Owner {
    /// Describes an agent on this machine.
    pub fn new(name: &str, is_host_name: bool, bind: SocketAddr, cluster: ClusterIdentity) -> Self {
        let machine_id = std::fs::read_to_string(MACHINE_ID_PATH).unwrap_or_default();
        Self {
            name: name.into(),
            follows_host: is_host_name,
            bind,
            advertise: None,
            cluster,
            machine_id: machine_id.trim().into(),
            location: String::new(),
            former_id: None,
        }
    }

    pub fn files_in(&self, directory: &Path) -> MemberFiles {
        MemberFiles { directory: directory.to_owned(), id: NodeId::from_name(&self.name) }
    }

    /// Returns whether two runs have been given different addresses.
    fn has_other_explicit_address(&self, other: &Self) -> bool {
        if let (Some(ours), Some(theirs)) = (self.advertise, other.advertise) {
            return ours != theirs;
        }
        self.bind != other.bind && [self, other].iter().any(|it| !it.bind.ip().is_unspecified())
    }

    /// Returns whether two runs have been given an address that only one host can have.
    fn is_surely_same_host(&self, other: &Self) -> bool {
        let [ours, theirs] = [self, other].map(|it| it.advertise.unwrap_or(it.bind));
        ours == theirs && !ours.ip().is_unspecified() && !ours.ip().is_loopback()
    }

    /// Returns whether this name has files in `directory` that another cluster needs.
    ///
    /// # Errors
    ///
    /// Returns an error if the record of the owner cannot be read.
    pub fn is_taken_by_other_cluster(&self, directory: &Path) -> Result<bool, CliError> {
        let run = SavedRun::read(self.files_in(directory))?;
        Ok(run.is_of_other_cluster(self) && run.has_data())
    }

    /// Returns the files in `directory` that this agent would continue from. Another process may be
    /// using them.
    ///
    /// # Errors
    ///
    /// Returns an error if the record of the owner cannot be read, or if several former names of
    /// this host have changes.
    pub fn find_previous_run(&self, directory: &Path) -> Result<Option<SavedRun>, CliError> {
        let own = SavedRun::read(self.files_in(directory))?;
        if own.is_of_other_cluster(self) {
            if own.has_data() {
                return Ok(None);
            }
        } else if let Some(id) = own.former_id() {
            return SavedRun::read(MemberFiles { id, ..own.files }).map(Some);
        } else if own.owner.is_some() || own.files.has_changes() || own.files.is_in_use() {
            return Ok(Some(own));
        }
        let mut runs = self.runs_named_after_hosts(directory);
        runs.retain(|run| run.owner.as_ref().is_some_and(|it| it.machine_id == self.machine_id));
        if runs.len() > 1 || runs.iter().any(|run| run.files.is_in_use()) {
            runs.retain(|run| run.files.has_changes());
        }
        let is_at_same_address = |it: &Self| it.bind == self.bind && it.bind.port() != 0;
        // Runs at one address have followed each other, as after a rollback to an old container.
        if runs.iter().all(|run| run.owner.as_ref().is_some_and(is_at_same_address)) {
            let started_at =
                |run: &SavedRun| run.files.path(FileKind::Owner).metadata()?.modified();
            return Ok(runs.into_iter().max_by_key(|run| started_at(run).ok()));
        }
        if runs.len() > 1 { Err(self.ambiguity_error(directory, &runs)) } else { Ok(runs.pop()) }
    }

    /// Checks a directory in which this agent has no previous run.
    ///
    /// # Errors
    ///
    /// Returns an error if it has changes that may belong to this agent under a former host name,
    /// or just as well to an agent that shares the directory.
    pub fn check_first_start(&self, directory: &Path, is_default: bool) -> Result<(), CliError> {
        let mut runs = self.runs_named_after_hosts(directory);
        // Many machines can mount one home directory.
        runs.retain(|run| !is_default || run.owner.is_none());
        runs.retain(|run| run.files.has_changes() && !run.files.is_in_use());
        if runs.is_empty() || self.files_in(directory).has(FileKind::State) {
            return Ok(());
        }
        Err(self.ambiguity_error(directory, &runs))
    }

    /// Returns the runs that this agent may have had under another host name.
    fn runs_named_after_hosts(&self, directory: &Path) -> Vec<SavedRun> {
        let mut runs = if self.follows_host { SavedRun::list(directory) } else { Vec::new() };
        let may_be_this_host = |it: &Self| it.follows_host && !it.has_other_explicit_address(self);
        runs.retain(|run| run.owner.as_ref().is_none_or(may_be_this_host));
        runs.retain(|run| !run.is_of_other_cluster(self));
        runs
    }

    fn ambiguity_error(&self, directory: &Path, runs: &[SavedRun]) -> CliError {
        let runs: Vec<_> = runs.iter().map(SavedRun::to_string).collect();
        CliError::Runtime(format!(
            "the host name {:?} has no saved data, but there are changes of {}. If they belong to \
             this agent, pass its former name as --name, or rename the files to {}. To start \
             without them, pass another --name",
            self.name,
            runs.join(", and of "),
            self.files_in(directory)
        ))
    }
}

impl SavedRun {
    fn read(files: MemberFiles) -> Result<Self, CliError> {
        Ok(Self { owner: files::read(&files.path(FileKind::Owner))?, files })
    }

    pub fn list(directory: &Path) -> Vec<Self> {
        let with_owner = |files: MemberFiles| {
            let owner = files::read(&files.path(FileKind::Owner)).ok().flatten();
            Self { files, owner }
        };
        MemberFiles::list(directory).into_iter().map(with_owner).collect()
    }

    pub fn is_of_other_cluster(&self, agent: &Owner) -> bool {
        self.owner.as_ref().is_some_and(|it| !it.cluster.is_same_cluster(&agent.cluster))
    }

    /// Returns whether there is more than an epoch and a Lamport time, which suit any cluster.
    pub fn has_data(&self) -> bool {
        let has_peers = || match files::read::<Snapshot>(&self.files.path(FileKind::State)) {
            Ok(snapshot) => snapshot.is_some_and(|it| it.records().next().is_some()),
            Err(_) => true,
        };
        self.files.has_changes()
            || [FileKind::Outages, FileKind::Votes].iter().any(|&kind| self.files.has(kind))
            || self.former_id().is_some()
            || self.files.is_in_use()
            || has_peers()
    }

    /// Returns whether `agent` may move the files instead of copying them. A move that a crash has
    /// interrupted may have removed the record of the owner already.
    pub fn is_movable_to(&self, agent: &Owner) -> bool {
        self.owner.as_ref().is_none_or(|it| it.is_surely_same_host(agent))
    }

    fn former_id(&self) -> Option<NodeId> {
        files::parse_id(self.owner.as_ref()?.former_id.as_deref()?)
    }
}

impl fmt::Display for SavedRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.owner.as_ref().filter(|owner| owner.former_id.is_none()) {
            Some(Owner { name, bind, .. }) => write!(f, "{name:?} at {bind} ({})", self.files),
            None => write!(f, "an unknown name ({})", self.files),
        }
    }
}
