//! State that the layers share with the handles.

pub mod mailbox;
mod notifications;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};

use swim_protocol::NodeId;
use swim_protocol::health::MemberHealth;

use crate::disk::data_error::DataError;
use crate::handle::LayerStats;
use crate::lock::NonPoisoningMutex;
use crate::messages::SharedMessaging;
use crate::state::Replica;
use crate::views::SharedViews;

pub(crate) use notifications::{BroadcastChannel, ChangeNotifier};
pub(crate) use swim_tokio::MemberInfo;
pub(crate) use swim_tokio::error::{CallError, Closed};
pub(crate) use swim_tokio::layer::{Clock, Node};

/// The state that handles can access directly, without sending a command.
#[derive(Debug)]
pub(crate) struct Shared {
    pub clock: Clock,
    pub table: Arc<SharedState>,
    pub views: Option<Arc<SharedViews>>,
    pub messaging: SharedMessaging,
    pub counters: NonPoisoningMutex<LayerStats>,
    pub data_error: NonPoisoningMutex<Option<DataError>>,
}

/// The state replica, and the health of the members whose entries it holds.
#[derive(Debug)]
pub(crate) struct SharedState {
    pub clock: Clock,
    replica: Option<NonPoisoningMutex<Replica>>,
    /// The health of each live member.
    live: NonPoisoningMutex<BTreeMap<NodeId, MemberHealth>>,
    pub notifier: Arc<ChangeNotifier>,
    /// Incremented whenever a member changes.
    version: AtomicU64,
}

impl SharedState {
    pub(crate) fn new(clock: Clock) -> Self {
        let (live, notifier, version) = Default::default();
        Self { clock, replica: None, live, notifier, version }
    }

    pub(crate) fn with_replica(self, replica: Option<Replica>) -> Self {
        Self { replica: replica.map(NonPoisoningMutex::new), ..self }
    }

    /// Locks and returns the state replica, or returns `None` if entries are disabled.
    pub(crate) fn lock_replica(&self) -> Option<MutexGuard<'_, Replica>> {
        self.replica.as_ref().map(NonPoisoningMutex::lock)
    }

    pub(crate) fn is_live(&self, id: NodeId) -> bool {
        self.live.lock().contains_key(&id)
    }

    pub(crate) fn live_count(&self) -> usize {
        self.live.lock().len()
    }

    pub(crate) fn health_by_id(&self, id: NodeId) -> MemberHealth {
        self.live.lock().get(&id).copied().unwrap_or(MemberHealth::Unavailable)
    }

    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Records that a member has changed. `health` is `None` if it is not live.
    pub(crate) fn set_health(&self, id: NodeId, health: Option<MemberHealth>) {
        // Hold the replica lock, so that no watch reads entries before the change is published.
        let replica = self.lock_replica();
        let previous = match health {
            Some(health) => self.live.lock().insert(id, health),
            None => self.live.lock().remove(&id),
        };
        self.version.fetch_add(1, Ordering::Release);
        match replica {
            Some(replica) if previous != health => replica.notify_watches((id, None)),
            _ => self.notifier.notify(),
        }
    }
}
