//! State that the layers share with the handles.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::disk::data_error::DataError;
use crate::handle::LayerStats;
use crate::messages::SharedMessaging;
use crate::services::rtt_requests::RttRequests;
use crate::state::SharedState;
use crate::views::SharedViews;

pub(crate) use swim_tokio::MemberInfo;
pub(crate) use swim_tokio::error::{CallError, Closed};
pub(crate) use swim_tokio::unstable::{Clock, Node};

/// The state that handles can access directly, without sending a command.
#[derive(Debug)]
pub(crate) struct Shared {
    pub clock: Clock,
    pub table: Arc<SharedState>,
    pub views: Option<Arc<SharedViews>>,
    pub messaging: SharedMessaging,
    pub rtt_requests: Arc<RttRequests>,
    /// Held from the check of a catalog's update until it is published, so that two updates cannot
    /// both take the last free space.
    pub catalog_updates: Arc<tokio::sync::Mutex<()>>,
    pub counters: Arc<Mutex<LayerStats>>,
    pub data_error: Mutex<Option<DataError>>,
}
