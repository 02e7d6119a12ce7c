//! The calls that change the local member's metadata, address and keys.

use swim_tokio::TagsBuf;
use swim_tokio::error::Closed;

use super::{Caller, unless_closed};
use crate::schedules::application::TAG;
use crate::schedules::settings::KeyStage;

/// Metadata of this length fits with all settings. Any longer metadata of a schedule never fits.
const VALID_METADATA_LEN: usize = 60;
const CLOSED_PORT: u16 = 1;

impl Caller {
    pub(super) async fn check_set_tag(&self, value: &str) -> Result<(), Closed> {
        let is_valid = self.request_tags(|tags| tags.set(TAG, value).unwrap());
        let result = unless_closed(self.swim.set_tag(TAG, value).await)?;
        self.check_metadata(is_valid, result.is_ok());
        Ok(())
    }

    pub(super) async fn check_remove_tag(&self) -> Result<(), Closed> {
        let is_valid = self.request_tags(|tags| _ = tags.remove(TAG));
        let result = unless_closed(self.swim.remove_tag(TAG).await)?;
        self.check_metadata(is_valid, result.is_ok());
        Ok(())
    }

    pub(super) async fn check_set_metadata(&self, len: usize) -> Result<(), Closed> {
        let metadata = vec![0xff; len];
        let is_valid = len <= VALID_METADATA_LEN;
        if is_valid {
            self.requested.borrow_mut().metadata.clone_from(&metadata);
        }
        let result = unless_closed(self.swim.set_metadata(metadata).await)?;
        self.check_metadata(is_valid, result.is_ok());
        Ok(())
    }

    pub(super) async fn check_set_address(&self, is_reachable: bool) -> Result<(), Closed> {
        let mut address = self.swim.local_addr();
        if !is_reachable {
            address.set_port(CLOSED_PORT);
            self.environment.has_faults.set(true);
        }
        unless_closed(self.swim.set_address(address).await)?.expect("the address is valid");
        let advertised = self.swim.address();
        self.require_state(advertised == address, "a new address is advertised", &advertised);
        Ok(())
    }

    pub(super) async fn check_set_keys(&self, stage: KeyStage) -> Result<(), Closed> {
        self.requested.borrow_mut().keys = stage;
        let (keys, mode) = stage.keys().expect("keys cannot be removed");
        let expected: Vec<_> = keys.ids().collect();
        unless_closed(self.swim.set_keys(keys, mode).await)?.expect("the keys are valid");
        let ids = self.swim.key_ids().await?;
        self.require_state(ids == expected, "new keys are in use", &ids);
        Ok(())
    }

    /// Returns `false` if the metadata is not in the tag format.
    fn request_tags(&self, change: impl FnOnce(&mut TagsBuf)) -> bool {
        let metadata = &mut self.requested.borrow_mut().metadata;
        let Some(mut tags) = TagsBuf::decode(metadata) else { return false };
        change(&mut tags);
        *metadata = tags.as_bytes().to_vec();
        true
    }

    fn check_metadata(&self, is_valid: bool, is_accepted: bool) {
        self.require(is_accepted == is_valid, "only invalid metadata is rejected", &is_accepted);
        let metadata = self.local().metadata;
        let is_current = *metadata == self.requested.borrow().metadata;
        self.require_state(is_current, "a member lists its new metadata", &metadata);
    }
}
