//! Stands in for the KV snapshot without the `state` feature, when there is nothing to save.

use std::io;
use std::path::Path;

use crate::disk::data_error::DataError;
use crate::disk::state_file::SavedMember;
use crate::shared::{Node, Shared};

#[derive(Debug)]
pub(super) struct KvPersistence;

pub(super) enum KvSaveJob {}

impl KvPersistence {
    pub(super) async fn restore(
        _: &Path,
        _: &Node,
        _: &Shared,
    ) -> io::Result<(Self, Option<DataError>)> {
        Ok((Self, None))
    }

    pub(super) fn set_saved_members(_: &Shared, _: &[SavedMember]) {}

    pub(super) fn is_synchronized(_: &Shared) -> bool {
        false
    }

    pub(super) fn reconcile_startup_snapshot(&mut self, _: &Node, _: &Shared, _: bool) {}

    pub(super) fn update_cluster_identity(&mut self, _: &Node) -> bool {
        false
    }

    pub(super) fn needs_save(&self, _: &Shared) -> bool {
        false
    }

    pub(super) fn next_save_job(&mut self, _: &Shared) -> Option<KvSaveJob> {
        None
    }

    pub(super) fn handle_save_result(&mut self, _: bool, _: &Shared) {}
}

impl KvSaveJob {
    pub(super) fn write_blocking(self) -> io::Result<()> {
        match self {}
    }
}
