//! Loads everything that an agent has saved, before the agent starts.

use swim_cluster::services::Catalog;
use swim_tokio::TagsBuf;
use swim_tokio::net::Seed;

use super::data_dir::{DataDir, FileKind};
use super::outages::LostMember;
use super::persistent_map::PersistentMap;
use super::saved_seeds::SavedSeeds;
use super::saved_state_entries::{SavedEntry, SavedStateEntries};
use super::saved_tags::SavedTags;
use super::services::{SavedServices, definition::ServiceDefinition};
use super::state_space::{EntryChanges, StateEntry, StateSpace};
use crate::cli_error::CliError;
use crate::stderr;

/// The settings that override saved values, and share their limits.
#[derive(Clone, Copy)]
pub struct Configured<'c> {
    pub tags: &'c TagsBuf,
    pub state: &'c [(String, String)],
    pub services: &'c [ServiceDefinition],
    pub seeds: &'c [Seed],
}

/// What earlier runs have saved.
pub struct SavedData {
    pub tags: SavedTags,
    /// The configured tags together with the saved ones.
    pub all_tags: TagsBuf,
    pub entries: PersistentMap<SavedEntry>,
    pub services: SavedServices,
    pub seeds: SavedSeeds,
    pub outages: PersistentMap<LostMember>,
}

impl SavedData {
    /// Reads all files, and writes none. This call blocks, so use it only during startup.
    ///
    /// # Errors
    ///
    /// Returns an error if any saved change cannot be restored. Starting without it could put a
    /// service back into DNS, and the next change would overwrite the file.
    pub async fn load(data_dir: &DataDir, configured: Configured<'_>) -> Result<Self, CliError> {
        let tags = PersistentMap::load(data_dir, FileKind::Tags)?;
        let entries = SavedStateEntries::load(data_dir, configured.state).await?;
        let services = SavedServices::load(data_dir, configured.services).await?;
        let (tags, all_tags) = SavedTags::merge(tags, configured.tags.clone()).await?;
        let seeds = SavedSeeds::load(data_dir, configured.seeds).await?;
        let outages = PersistentMap::load(data_dir, FileKind::Outages).unwrap_or_else(|error| {
            // These are only observations, which must not keep the agent's own services down.
            stderr::print_message(&format!("this agent forgets the outages that it knew: {error}"));
            PersistentMap::new(data_dir, FileKind::Outages, [].into_iter().collect())
        });
        Ok(Self { tags, all_tags, entries, services, seeds, outages })
    }

    /// Checks that a member without entries has room for the configured and the saved ones.
    ///
    /// # Errors
    ///
    /// Returns an error if an entry is invalid, or if they are too many or too large.
    pub async fn validate_size(
        &self,
        catalog: &Catalog,
        configured: Configured<'_>,
    ) -> Result<(), CliError> {
        let option = if configured.services.is_empty() { "--state" } else { "--service" };
        let usage_error = |reason| CliError::Usage(format!("{option}: {reason}"));
        let healthy = |it: &ServiceDefinition| (it.entry_key(), it.healthy_entry());
        let mut entries = plain_entries(configured.state);
        let instances = configured.services.iter().map(healthy);
        entries.extend(instances.map(|(key, it)| (key, Some(StateEntry::instance(it)))));
        StateSpace::new(catalog.clone()).validate(&entries).await.map_err(usage_error)?;

        let state = configured.state.iter().map(|(key, it)| (key.clone(), it.clone().into_bytes()));
        let as_bytes =
            |it| (ServiceDefinition::entry_key(it), it.healthy_entry().to_string().into());
        let values = state.chain(configured.services.iter().map(as_bytes));
        let mut values = Vec::from_iter(values.map(|(key, value)| (key, Some(value))));
        catalog.validate_update(&values).map_err(|error| usage_error(error.to_string()))?;

        let registered = self.services.changes.registered.iter().map(|(_, it)| as_bytes(it));
        let saved = self.entries.values().iter().map(|(key, it)| (key.clone(), it.value().into()));
        values.extend(registered.chain(saved).map(|(key, value)| (key, Some(value))));
        // Saved services alone may exceed the agent's share of the catalog, which then omits some.
        let fits = match configured.services.is_empty() {
            true => catalog.swim().entries().validate_update(&values).map_err(Into::into),
            false => catalog.validate_update(&values),
        };
        let has_entries = !self.entries.values().is_empty();
        let kind = if has_entries { FileKind::Entries } else { FileKind::Services };
        fits.map_err(|error| {
            let reason = format!("together with --state and the other services, {error}");
            self.entries.data_dir().unusable_value(kind, &reason)
        })
    }
}

pub fn plain_entries(entries: &[(String, String)]) -> EntryChanges {
    entries.iter().map(|(key, it)| (key.clone(), Some(StateEntry::plain(it.as_bytes())))).collect()
}
