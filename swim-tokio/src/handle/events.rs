//! Subscriptions to membership events and to the decision log.

use std::net::SocketAddr;
use std::sync::Arc;

use swim_protocol::Decision;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use crate::shared::{Shared, Update};

/// A subscription to membership events. Created by [`Swim::events`](crate::Swim::events).
///
/// A slow subscriber does not delay other subscribers. It misses the oldest events if more than
/// [`Options::subscriber_capacity`](crate::Options::subscriber_capacity) events are queued.
#[derive(Debug)]
pub struct Events {
    pub(crate) updates: broadcast::Receiver<Update>,
    pub(crate) shared: Arc<Shared>,
}

impl Events {
    /// Waits for the next event. Returns `None` once the member has stopped and all events have
    /// been read. Cancel safe.
    pub async fn next(&mut self) -> Option<Update> {
        match self.updates.recv().await {
            Ok(update) => Some(update),
            Err(RecvError::Lagged(missed)) => {
                Some(Update::Lagged { missed, members: self.shared.table.members() })
            }
            Err(RecvError::Closed) => None,
        }
    }
}

/// A subscription to this member's decisions and their reasons. Created by
/// [`Diagnostics::decisions`](crate::Diagnostics::decisions).
#[derive(Debug)]
pub struct Decisions(pub(crate) broadcast::Receiver<Decision<SocketAddr>>);

impl Decisions {
    /// Waits for the next decision. Returns `None` once the member has stopped and all decisions
    /// have been read. A subscriber that falls behind receives [`Decision::Dropped`] with the
    /// number of decisions it missed. Cancel safe.
    pub async fn next(&mut self) -> Option<Decision<SocketAddr>> {
        match self.0.recv().await {
            Ok(decision) => Some(decision),
            Err(RecvError::Lagged(missed)) => {
                Some(Decision::Dropped(u32::try_from(missed).unwrap_or(u32::MAX)))
            }
            Err(RecvError::Closed) => None,
        }
    }
}
