//! Stands in for the `views` module without its feature.

use std::future;
use std::sync::Arc;

use swim_protocol::layer::Layer;

use crate::options::{BindError, Options};
use crate::random::RandomSource;
use crate::runner::Runner;
use crate::shared::{Clock, Node};

pub(crate) fn capabilities(_: &Options) -> u8 {
    0
}

pub(crate) async fn wait_for_wakeup(_: Option<Arc<SharedViews>>) {
    future::pending().await
}

#[derive(Debug)]
pub(crate) enum ViewsCommand {}

#[derive(Debug)]
pub(crate) enum SharedViews {}

pub(crate) struct ViewsDriver {
    pub shared: Arc<SharedViews>,
}

impl ViewsDriver {
    pub(crate) async fn start(
        _: &Options,
        _: &Node,
        _: &RandomSource,
        _: Clock,
    ) -> Result<Option<Self>, BindError> {
        Ok(None)
    }

    pub(crate) async fn close(&mut self) {}
}

impl Layer for ViewsDriver {}

impl Runner {
    pub(crate) fn handle_views_command(&mut self, command: ViewsCommand) {
        match command {}
    }

    pub(crate) fn drive_views(&mut self) {}

    pub(crate) fn revoke_leases_for_leave(&mut self) -> bool {
        true
    }

    pub(crate) fn resume_leases_on_rejoin(&mut self) {}
}
