//! State that the layers share with the handles.
//!
//! Each lock that the member's task takes is a `FairMutex`. A thread that reads in a loop would
//! otherwise take it again before the task wakes, until the member is declared dead.

pub(crate) mod message;
pub(crate) mod messaging;
pub(crate) mod replica;
pub(crate) mod views;

use std::sync::Arc;

use parking_lot::FairMutex;
use swim_tokio::unstable::Clock;

use self::messaging::SharedMessaging;
use self::replica::SharedState;
use self::views::SharedViews;
use crate::disk::data_error::DataError;
use crate::layer_stats::LayerStats;
use crate::rtt::requests::RttRequests;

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
    pub counters: Arc<FairMutex<LayerStats>>,
    pub data_error: FairMutex<Option<DataError>>,
}
