//! The state machine: keys and values.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use futures_util::{Stream, StreamExt};
use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, SnapshotMeta, StoredMembership};
use serde::{Deserialize, Serialize};

use crate::Types;

/// The whole state. A snapshot is a copy of it.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct State {
    applied: Option<LogIdOf<Types>>,
    members: StoredMembershipOf<Types>,
    values: BTreeMap<String, String>,
}

impl State {
    pub fn into_snapshot(self) -> SnapshotOf<Types, Self> {
        let (last_log_id, last_membership) = (self.applied, self.members.clone());
        Snapshot { meta: SnapshotMeta { last_log_id, last_membership }, snapshot: self }
    }
}

#[derive(Clone)]
pub struct Machine {
    state: Arc<Mutex<State>>,
    file: PathBuf,
}

impl Machine {
    pub fn new(directory: &Path) -> Self {
        Self { state: Arc::default(), file: directory.join("snapshot") }
    }

    pub fn get(&self, key: &str) -> Option<String> {
        self.state.lock().unwrap().values.get(key).cloned()
    }

    fn save(&self, state: &State) -> io::Result<()> {
        let draft = self.file.with_extension("draft");
        std::fs::write(&draft, serde_json::to_vec(state)?)?;
        std::fs::File::open(&draft)?.sync_all()?;
        std::fs::rename(draft, &self.file)
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = State;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, State>> {
        // The lock keeps out `install_snapshot`, which writes the same file.
        let state = self.state.lock().unwrap();
        self.save(&state)?;
        Ok(state.clone().into_snapshot())
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = State;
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
        state: State,
    ) -> io::Result<()> {
        let mut current = self.state.lock().unwrap();
        self.save(&state)?;
        *current = state;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, State>>> {
        match std::fs::read(&self.file) {
            Ok(bytes) => Ok(Some(serde_json::from_slice::<State>(&bytes)?.into_snapshot())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}
