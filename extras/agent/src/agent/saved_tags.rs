//! The tags that are changed while an agent runs. With `--data-dir`, they survive a restart.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use swim_tokio::{NodeId, Swim, TagsBuf, TagsError};
use tokio::sync::Mutex;

use super::saved::{Change, ChangeError, Saved};

/// Tags to delete, and then tags to set.
pub type TagChange = Change<String>;

pub type Tags = BTreeMap<String, String>;

/// The tags that were set by a command, not by `--tag`. Clones share them.
#[derive(Clone)]
pub struct SavedTags(Arc<Mutex<Saved<String>>>);

impl SavedTags {
    /// Reads the file of the member `id`. A file that cannot be used is reported and ignored.
    pub fn read(data_dir: Option<&Path>, id: NodeId) -> Self {
        Self(Arc::new(Mutex::new(Saved::read("tags", data_dir, id))))
    }

    /// Adds the saved tags for which there is room. Those to which `tags` gives another value are
    /// deleted, so that they do not return when `tags` no longer has them.
    pub async fn add_to(&self, mut tags: TagsBuf) -> TagsBuf {
        let mut saved = self.0.lock().await;
        let is_overruled = saved.check(|key, value| match tags.as_tags().get(key) {
            Some(given) if given != value => Err(format!("--tag sets it to {given:?}")),
            _ => Ok(()),
        });
        if is_overruled {
            // The writer logs a failure. Nothing else needs the lock during the start.
            let _ = saved.save().await;
        }
        saved.check(|key, value| tags.set(key, value).map_err(|error| error.to_string()));
        tags
    }

    /// Takes over what has changed in the settings. Tags that a command has set stay.
    ///
    /// # Errors
    ///
    /// The tags are too long together, or the agent has ended.
    pub async fn follow(&self, swim: &Swim, before: &TagsBuf, now: &TagsBuf) -> Result<(), String> {
        let saved = self.0.lock().await;
        let change = saved.change_of_settings(before.as_tags().iter(), now.as_tags().iter());
        change_in_use(swim, &change).await
    }

    /// Changes the tags of the agent, all or none.
    ///
    /// # Errors
    ///
    /// The reason, and whether the tags have changed nevertheless.
    pub async fn change(&self, swim: &Swim, change: TagChange) -> Result<(), ChangeError> {
        let mut saved = self.0.lock().await;
        change_in_use(swim, &change).await.map_err(ChangeError::Refused)?;
        saved.apply(change);
        let saving = saved.save();
        drop(saved);
        saving.await
    }
}

async fn change_in_use(swim: &Swim, change: &TagChange) -> Result<(), String> {
    let local = swim.member(swim.id());
    let tags = local.and_then(|local| TagsBuf::decode(&local.metadata));
    let tags = tags.ok_or(TagsError::NoName).and_then(|tags| changed(tags, change));
    let tags = tags.map_err(|error| error.to_string())?;
    swim.set_metadata(tags.as_bytes().to_vec()).await.map_err(|error| error.to_string())
}

fn changed(mut tags: TagsBuf, change: &TagChange) -> Result<TagsBuf, TagsError> {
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
        let start = async |given: &[(&str, &str)]| {
            let given =
                given.iter().try_fold(TagsBuf::new("a").unwrap(), |all, it| all.with(it.0, it.1));
            let tags =
                SavedTags::read(Some(&directory), NodeId::new(1)).add_to(given.unwrap()).await;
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
