//! Stands in for the `data_dir` module without its feature.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use swim_protocol::{Event, Identity, Instant, NodeId};

use crate::options::{BindError, Options};
use crate::shared::{Node, Shared};

pub(crate) enum LoadedStateFile {}

impl LoadedStateFile {
    pub(crate) async fn read(options: &Options, _: NodeId) -> Result<Option<Self>, BindError> {
        let Some(directory) = options.data_dir.clone() else { return Ok(None) };
        let reason = "swim-tokio was built without the `data-dir` feature";
        let source = io::Error::new(io::ErrorKind::Unsupported, reason);
        Err(BindError::DataDir { directory, source })
    }

    pub(crate) fn restore<'a>(&self, _: Identity<'a, SocketAddr>) -> Identity<'a, SocketAddr> {
        match *self {}
    }
}

pub(crate) enum DataDirWriter {}

impl DataDirWriter {
    pub(crate) async fn start(
        file: LoadedStateFile,
        _: &Node,
        _: Arc<Shared>,
        _: &Options,
    ) -> Result<Self, BindError> {
        match file {}
    }

    pub(crate) fn handle_event(&mut self, _: &Event<SocketAddr>, _: &Node, _: Instant) {}

    pub(crate) fn write_if_due(&mut self, _: &mut Node, _: Instant) {}

    pub(crate) fn deadline(&self) -> Option<Instant> {
        match *self {}
    }

    pub(crate) async fn finish_running_write(&mut self) -> Option<()> {
        match *self {}
    }

    pub(crate) async fn close(self, _: &Node) {}
}
