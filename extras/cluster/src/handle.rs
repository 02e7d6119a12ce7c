//! The handle of a member that runs the layers.

use std::ops::Deref;
use std::sync::Arc;

use swim_tokio::layer::LayerHandle;

use crate::disk::data_error::DataError;
use crate::shared::Shared;
use crate::state::StateDriver;
use crate::views::ViewsDriver;

/// A handle to a running member with messages, state and views. It also has all methods of
/// [`swim_tokio::Swim`]. Create one with [`Swim::builder`].
#[derive(Clone, Debug)]
pub struct Swim {
    pub(crate) base: swim_tokio::Swim,
    pub(crate) shared: Arc<Shared>,
    pub(crate) state_driver: LayerHandle<StateDriver>,
    pub(crate) views_driver: Option<LayerHandle<ViewsDriver>>,
}

impl Deref for Swim {
    type Target = swim_tokio::Swim;

    fn deref(&self) -> &swim_tokio::Swim {
        &self.base
    }
}

/// # Diagnostics
impl Swim {
    /// Returns the counters and errors of the member and its layers.
    pub fn diagnostics(&self) -> Diagnostics<'_> {
        Diagnostics(self, self.base.diagnostics())
    }
}

/// The counters and errors of the layers. It also has all methods of
/// [`swim_tokio::diagnostics::Diagnostics`].
#[derive(Clone, Copy, Debug)]
pub struct Diagnostics<'s>(pub(crate) &'s Swim, swim_tokio::diagnostics::Diagnostics<'s>);

impl<'s> Deref for Diagnostics<'s> {
    type Target = swim_tokio::diagnostics::Diagnostics<'s>;

    fn deref(&self) -> &Self::Target {
        &self.1
    }
}

impl Diagnostics<'_> {
    /// Returns the most recent unresolved error in the [data directory](crate::Builder::data_dir),
    /// such as a file that was corrupt at startup or that cannot be written.
    pub fn data_error(&self) -> Option<DataError> {
        self.0.shared.data_error.lock().clone()
    }

    /// Returns the counters of the data directory and of responses.
    pub fn layer_stats(&self) -> LayerStats {
        *self.0.shared.counters.lock()
    }
}

/// Counters since the member started. Returned by [`Diagnostics::layer_stats`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LayerStats {
    /// Successful writes of the state file after startup.
    pub states_written: u64,
    /// Failed writes of the state file.
    pub data_errors: u64,
    /// Responses to queries that did not fit in the send buffer and were never sent.
    pub responses_dropped: u64,
}
