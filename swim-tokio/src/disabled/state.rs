//! Stands in for the `state` module without its feature.

#![cfg_attr(not(feature = "data-dir"), expect(dead_code, reason = "it alone saves the KV store"))]

use std::io;
use std::path::Path;
use std::sync::Arc;

use swim_protocol::layer::Layer;
use swim_protocol::{Instant, NodeId};

use crate::disk::data_error::DataError;
use crate::options::{BindError, Options};
use crate::random::RandomSource;
use crate::runner::Runner;
use crate::shared::{Node, Shared, SharedMemberTable};

pub(crate) fn capabilities(_: &Options) -> u8 {
    0
}

#[derive(Debug)]
pub(crate) enum StateCommand {}

#[derive(Debug)]
pub(crate) enum Replica {}

impl Replica {
    pub(crate) fn new(
        _: &Options,
        _: &Node,
        _: &RandomSource,
        _: &SharedMemberTable,
    ) -> Option<Self> {
        None
    }

    pub(crate) fn set_initial_entries(
        &mut self,
        _: &[(String, Option<Vec<u8>>)],
    ) -> Result<(), BindError> {
        match *self {}
    }

    pub(crate) fn notify_watches(&self, _: (NodeId, Option<Arc<str>>)) {}
}

pub(crate) struct StateDriver;

impl StateDriver {
    pub(crate) fn new(_: Arc<SharedMemberTable>) -> Self {
        Self
    }
}

impl Layer for StateDriver {}

impl Runner {
    pub(crate) fn handle_state_command(&mut self, command: StateCommand) {
        match command {}
    }

    pub(crate) fn bootstrap_if_due(&mut self) {}
}

#[derive(Debug)]
pub(crate) struct KvPersistence;

pub(crate) enum KvSaveJob {}

impl KvPersistence {
    pub(crate) async fn restore(
        _: &Path,
        _: &Node,
        _: &Shared,
    ) -> io::Result<(Self, Option<DataError>)> {
        Ok((Self, None))
    }

    pub(crate) fn set_saved_members(_: &Shared, _: impl Iterator<Item = NodeId>) {}

    pub(crate) fn is_synchronized(_: &Shared) -> bool {
        false
    }

    pub(crate) fn reconcile_startup_snapshot(&mut self, _: &Node, _: &Shared, _: bool) {}

    pub(crate) fn update_cluster_identity(&mut self, _: &Node) -> bool {
        false
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        None
    }

    pub(crate) fn take_due_save(&mut self, _: Instant) -> bool {
        false
    }

    pub(crate) fn needs_save(&self, _: &Shared) -> bool {
        false
    }

    pub(crate) fn next_save_job(&mut self, _: &Shared) -> Option<KvSaveJob> {
        None
    }

    pub(crate) fn handle_save_result(&mut self, _: bool, _: &Shared) {}
}

impl KvSaveJob {
    pub(crate) fn write_blocking(self) -> io::Result<()> {
        match self {}
    }
}
