//! The seeds of `swim join`, which survive a restart.
//!
//! A seed is saved once it has admitted the agent. A mistyped one would otherwise keep every later
//! run waiting for a cluster that does not exist.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use swim_protocol::limits::MAX_SEED_NAMES;
use swim_tokio::Swim;
use swim_tokio::net::Seed;

use super::data_dir::{DataDir, FileKind};
use super::lock;
use super::persistent_map::{ChangeError, PersistentMap};
use crate::cli_error::CliError;
use crate::unix_time::now_unix_ms;

/// A further seed replaces the one that was saved first. The rest of the limit is for `--join`.
const MAX_SAVED_SEEDS: usize = MAX_SEED_NAMES / 4;

/// Clones share the same state.
#[derive(Clone)]
pub struct SavedSeeds(Arc<Mutex<State>>);

struct State {
    saved: PersistentMap<SavedSeed>,
    configured: Vec<Seed>,
    /// The seeds of `swim join` that have not admitted the agent yet.
    requested: BTreeSet<Seed>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct SavedSeed {
    joined_unix_ms: u64,
    /// The values of `--join` at that time.
    configured: Vec<String>,
}

impl SavedSeeds {
    /// Reads the file. This call blocks, so use it only during startup.
    ///
    /// `configured` seeds that are all new override a saved one. They may be those of another
    /// cluster with the same label and key, which the agent would otherwise merge with the former.
    ///
    /// # Errors
    ///
    /// Returns an error if the file exists but cannot be used.
    pub async fn load(data_dir: &DataDir, configured: &[Seed]) -> Result<Self, CliError> {
        let mut saved = PersistentMap::<SavedSeed>::load(data_dir, FileKind::Seeds)?;
        let names = Vec::from_iter(configured.iter().map(Seed::to_string));
        for (seed, entry) in saved.values().clone().iter() {
            let is_known = |name| name == seed || entry.configured.contains(name);
            if !names.is_empty() && !names.iter().any(is_known) {
                data_dir.note_override(FileKind::Seeds, seed, "--join").await;
                saved.remove(seed);
            }
        }
        let state = State { saved, configured: configured.to_vec(), requested: BTreeSet::new() };
        Ok(Self(Arc::new(Mutex::new(state))))
    }

    /// Returns the configured seeds, followed by the saved ones.
    pub fn all(&self) -> Vec<Seed> {
        let State { saved, configured, .. } = &*lock(&self.0);
        let saved = saved.values().keys().map(|seed| Seed::from(seed.as_str()));
        let saved = saved.filter(|seed| !configured.contains(seed));
        configured.iter().cloned().chain(saved).collect()
    }

    /// Notes seeds that the member has been given, for [`record_admissions`].
    ///
    /// [`record_admissions`]: Self::record_admissions
    pub fn request(&self, seeds: &[Seed]) {
        lock(&self.0).requested.extend(seeds.iter().cloned());
    }

    /// Queues a write if a requested seed has admitted the agent.
    pub fn record_admissions(&self, swim: &Swim) {
        let State { saved, configured, requested } = &mut *lock(&self.0);
        if requested.is_empty() {
            return;
        }
        let statuses = swim.seeds();
        // The member has refused the others.
        requested.retain(|seed| statuses.iter().any(|it| it.seed == *seed));
        for status in statuses {
            if status.admitted_by.is_some() && requested.remove(&status.seed) {
                let configured = configured.iter().map(Seed::to_string).collect();
                let entry = SavedSeed { joined_unix_ms: now_unix_ms(), configured };
                saved.insert(status.seed.to_string(), entry);
            }
        }
        let mut by_age = Vec::from_iter(
            saved.values().iter().map(|(seed, it)| (it.joined_unix_ms, seed.clone())),
        );
        by_age.sort_unstable();
        by_age.truncate(by_age.len().saturating_sub(MAX_SAVED_SEEDS));
        by_age.iter().for_each(|(_, seed)| saved.remove(seed));
        saved.queue_write();
    }

    /// Saves the seeds, unless the file has them.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::NotSaved`] if the write fails.
    pub async fn save(&self) -> Result<(), ChangeError> {
        let (data_dir, saving) = {
            let state = lock(&self.0);
            (state.saved.data_dir().clone(), state.saved.save())
        };
        let claimed = data_dir.claim().await;
        claimed.map_err(|reason| ChangeError::write_failed(FileKind::Seeds, &reason))?;
        saving.await
    }
}
