//! Changing the local member's tags and metadata.

use swim_protocol::error::{MetadataTooLong, TagsError};

use crate::shared::CallError;

use CallError::Rejected;

use super::Swim;

/// # Tags
///
/// A call that changes nothing causes no traffic.
impl Swim {
    /// Adds a tag to this member, or replaces the tag's value. All members see the change within
    /// seconds.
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
    /// Returns an error if [`TagsBuf::set`](crate::TagsBuf::set) rejects the key or value, this
    /// member's metadata is not in the tag format, or this member has stopped. On error, nothing is
    /// changed.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, the call takes effect either in full or not at
    /// all.
    pub async fn set_tag(
        &self,
        key: impl Into<String>,
        value: impl Into<String>,
    ) -> Result<(), CallError<TagsError>> {
        let (key, value) = (key.into(), value.into());
        self.call_runner(move |it| it.set_tag(&key, Some(&value)))
            .await?
            .map(drop)
            .map_err(Rejected)
    }

    /// Removes a tag from this member. Returns `true` if the tag existed.
    ///
    /// # Errors
    ///
    /// Returns an error if this member's metadata is not in the tag format, or if this member has
    /// stopped.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, the call takes effect either in full or not at
    /// all.
    pub async fn remove_tag(&self, key: impl Into<String>) -> Result<bool, CallError<TagsError>> {
        let key = key.into();
        self.call_runner(move |it| it.set_tag(&key, None)).await?.map_err(Rejected)
    }

    /// Replaces this member's metadata, including its name and tags, and gossips the change.
    ///
    /// The member's ID does not change. If the new metadata contains a different name, the member
    /// is therefore [displayed](crate::DisplayName) with both its name and its ID.
    ///
    /// # Errors
    ///
    /// Returns an error if the metadata is too long, or if this member has stopped. On error,
    /// nothing is changed.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, the call takes effect either in full or not at
    /// all.
    pub async fn set_metadata(&self, metadata: Vec<u8>) -> Result<(), CallError<MetadataTooLong>> {
        self.call_runner(move |it| it.set_metadata(&metadata)).await?.map_err(Rejected)
    }
}
