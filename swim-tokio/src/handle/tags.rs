//! The tags of this member.

use swim_protocol::{MetadataTooLong, TagsError};

use crate::shared::{CallError, Command};

use CallError::Rejected;

use super::Swim;

/// # Tags
impl Swim {
    /// Adds a tag to this member, or replaces its value. All members see it within seconds.
    ///
    /// ```no_run
    /// # async fn drain(swim: swim_tokio::Swim) -> Result<(), Box<dyn std::error::Error>> {
    /// swim.set_tag("state", "draining").await?;
    /// swim.remove_tag("state").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Key or value break a rule of [`TagsBuf::set`](crate::TagsBuf::set), this member was started
    /// with metadata of another form, or the runner has ended. Nothing changed.
    pub async fn set_tag(
        &self,
        key: impl Into<String>,
        value: impl Into<String>,
    ) -> Result<(), CallError<TagsError>> {
        let set = |reply| Command::SetTag { key: key.into(), value: Some(value.into()), reply };
        self.call(set).await?.map(drop).map_err(Rejected)
    }

    /// Removes a tag of this member. Returns whether it was there.
    ///
    /// # Errors
    ///
    /// As [`set_tag`](Self::set_tag).
    pub async fn remove_tag(&self, key: impl Into<String>) -> Result<bool, CallError<TagsError>> {
        let remove = |reply| Command::SetTag { key: key.into(), value: None, reply };
        self.call(remove).await?.map_err(Rejected)
    }

    /// Replaces the metadata of this member, its name and tags included, and announces them.
    ///
    /// The id stays. So with another name, this member is [shown](crate::DisplayName) as name and
    /// id.
    ///
    /// # Errors
    ///
    /// The metadata is too long, or the runner has ended. Nothing changed.
    pub async fn set_metadata(&self, metadata: Vec<u8>) -> Result<(), CallError<MetadataTooLong>> {
        self.call(|reply| Command::SetMetadata(metadata, reply)).await?.map_err(Rejected)
    }
}
