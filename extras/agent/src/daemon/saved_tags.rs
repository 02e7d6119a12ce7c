//! Tags that are set while the agent is running. With `--data-dir`, they survive a restart.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use swim_cluster::Cluster;
use swim_tokio::error::TagsError;
use swim_tokio::{NodeId, TagsBuf};
use tokio::sync::Mutex;

use super::persistent_map::{ChangeError, ChangeSet, PersistentMap};

/// A batch of tag changes. The deletions are applied before the new tags are set.
pub type TagChange = ChangeSet<String>;

pub type Tags = BTreeMap<String, String>;

/// The tags that were set by CLI commands rather than by `--tag`. Clones share the same state.
#[derive(Clone)]
pub struct SavedTags(Arc<Mutex<PersistentMap<String>>>);

impl SavedTags {
    /// Loads the saved tags of the member `id`. An unreadable file is reported and ignored.
    pub fn load(data_dir: Option<&Path>, id: NodeId) -> Self {
        Self(Arc::new(Mutex::new(PersistentMap::load("tags", data_dir, id))))
    }

    /// Adds the saved tags to `tags`, as far as they fit. Saved tags that `tags` overrides are
    /// deleted, so that they do not reappear when the override is removed.
    pub async fn merge_into(&self, mut tags: TagsBuf) -> TagsBuf {
        let mut saved = self.0.lock().await;
        let is_overridden = saved.retain_valid(|key, value| match tags.as_tags().get(key) {
            Some(configured) if configured != value => {
                Err(format!("--tag sets it to {configured:?}"))
            }
            _ => Ok(()),
        });
        if is_overridden {
            // The writer logs any failure. Holding the lock is fine, because nothing else needs it
            // during startup.
            let _ = saved.save().await;
        }
        saved.retain_valid(|key, value| tags.set(key, value).map_err(|error| error.to_string()));
        tags
    }

    /// Applies the changes from a configuration reload. Tags that were set by a CLI command keep
    /// their values.
    ///
    /// # Errors
    ///
    /// Returns an error message if the combined tags are too large, or if the agent has stopped.
    pub async fn apply_config_change(
        &self,
        swim: &Cluster,
        before: &TagsBuf,
        now: &TagsBuf,
    ) -> Result<(), String> {
        let saved = self.0.lock().await;
        let change =
            saved.changes_from_config_reload(before.as_tags().iter(), now.as_tags().iter());
        update_live_tags(swim, &change).await
    }

    /// Atomically applies a change to the agent's tags, and saves it.
    ///
    /// # Errors
    ///
    /// Returns [`ChangeError::Rejected`] if the tags are unchanged, or [`ChangeError::NotSaved`] if
    /// they were changed but could not be saved.
    pub async fn apply_and_save(
        &self,
        swim: &Cluster,
        change: TagChange,
    ) -> Result<(), ChangeError> {
        let mut saved = self.0.lock().await;
        update_live_tags(swim, &change).await.map_err(ChangeError::Rejected)?;
        saved.apply_in_memory(change);
        let saving = saved.save();
        drop(saved);
        saving.await
    }
}

async fn update_live_tags(swim: &Cluster, change: &TagChange) -> Result<(), String> {
    let local = swim.member(swim.id());
    let tags = local.and_then(|local| TagsBuf::decode(&local.metadata));
    let tags = tags.ok_or(TagsError::NoName).and_then(|tags| tags_after_change(tags, change));
    let tags = tags.map_err(|error| error.to_string())?;
    swim.set_metadata(tags.as_bytes().to_vec()).await.map_err(|error| error.to_string())
}

fn tags_after_change(mut tags: TagsBuf, change: &TagChange) -> Result<TagsBuf, TagsError> {
    for key in &change.delete {
        tags.remove(key);
    }
    change.set.iter().try_fold(tags, |tags, (key, value)| tags.with(key, value))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn a_value_that_the_settings_have_replaced_does_not_return() {
        let directory = std::env::temp_dir().join(format!("swim-given-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("1.tags"), r#"{"role": "db", "zone": "eu"}"#).unwrap();
        let start = async |configured: &[(&str, &str)]| {
            let configured = configured
                .iter()
                .try_fold(TagsBuf::new("a").unwrap(), |all, it| all.with(it.0, it.1));
            let tags = SavedTags::load(Some(&directory), NodeId::new(1))
                .merge_into(configured.unwrap())
                .await;
            ["role", "zone"].map(|key| tags.as_tags().get(key).map(str::to_owned))
        };
        let [db, eu, us] = ["db", "eu", "us"].map(|it| Some(it.to_owned()));
        assert_eq!(start(&[("zone", "eu")]).await, [db.clone(), eu.clone()]);
        assert_eq!(start(&[]).await, [db.clone(), eu], "the settings had the same value");
        assert_eq!(start(&[("zone", "us")]).await, [db.clone(), us]);
        assert_eq!(start(&[]).await, [db, None]);
        fs::remove_dir_all(directory).unwrap();
    }
}
