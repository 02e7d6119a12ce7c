//! The Raft state machine: a map from keys to values, and its snapshot.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use futures_util::{Stream, StreamExt};
use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, SnapshotMeta, StoredMembership};
use serde::{Deserialize, Serialize};
use swim_cluster::private_file;

use crate::Types;
use crate::disk::saved_file::{file_error, parse, read_file};

/// Far more than Raft can send to another node.
pub const MAX_SNAPSHOT_LEN: u64 = 4 << 30;

/// The complete replicated state. A snapshot is a copy of this state.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplicatedState {
    applied: Option<LogIdOf<Types>>,
    members: StoredMembershipOf<Types>,
    values: BTreeMap<String, String>,
}

impl ReplicatedState {
    pub fn applied(&self) -> Option<LogIdOf<Types>> {
        self.applied
    }

    pub fn into_snapshot(self) -> SnapshotOf<Types, Self> {
        let (last_log_id, last_membership) = (self.applied, self.members.clone());
        Snapshot { meta: SnapshotMeta { last_log_id, last_membership }, snapshot: self }
    }
}

/// The latest snapshot of the state machine, as JSON.
#[derive(Clone)]
pub struct SnapshotFile(PathBuf);

impl SnapshotFile {
    pub fn new(directory: &Path) -> Self {
        Self(directory.join("snapshot"))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn read(&self) -> io::Result<Option<ReplicatedState>> {
        let Some(bytes) = read_file(&self.0, MAX_SNAPSHOT_LEN)? else { return Ok(None) };
        parse(&bytes, 1).map(Some).map_err(|reason| file_error(&self.0, reason))
    }

    pub fn write(&self, state: &ReplicatedState) -> io::Result<()> {
        let bytes = serde_json::to_vec(state)?;
        if bytes.len() as u64 > MAX_SNAPSHOT_LEN {
            return Err(file_error(&self.0, format!("it would exceed {MAX_SNAPSHOT_LEN} bytes")));
        }
        private_file::replace(&self.0, bytes)
    }
}

#[derive(Clone)]
pub struct StateMachine {
    state: Arc<Mutex<ReplicatedState>>,
    file: SnapshotFile,
}

impl StateMachine {
    pub fn new(file: SnapshotFile) -> Self {
        Self { state: Arc::default(), file }
    }

    pub fn get(&self, key: &str) -> Option<String> {
        self.state.lock().unwrap().values.get(key).cloned()
    }
}

impl RaftSnapshotBuilder<Types> for StateMachine {
    type SnapshotData = ReplicatedState;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, ReplicatedState>> {
        // Holding the lock excludes `install_snapshot`, which writes the same file.
        let state = self.state.lock().unwrap();
        self.file.write(&state)?;
        Ok(state.clone().into_snapshot())
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = ReplicatedState;
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        let state = self.state.lock().unwrap();
        Ok((state.applied, state.members.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            {
                let mut state = self.state.lock().unwrap();
                state.applied = Some(entry.log_id);
                match entry.payload {
                    EntryPayload::Blank => {}
                    EntryPayload::Normal(write) => {
                        let (key, value) = write.split_once(' ').unwrap_or((&write, ""));
                        state.values.insert(key.to_owned(), value.to_owned());
                    }
                    EntryPayload::Membership(members) => {
                        state.members = StoredMembership::new(Some(entry.log_id), members);
                    }
                }
            }
            if let Some(responder) = responder {
                responder.send("ok".to_owned());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMetaOf<Types>,
        state: ReplicatedState,
    ) -> io::Result<()> {
        let mut current = self.state.lock().unwrap();
        self.file.write(&state)?;
        *current = state;
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<Types, ReplicatedState>>> {
        Ok(self.file.read()?.map(ReplicatedState::into_snapshot))
    }
}
