//! Subscriptions to events and decisions.

use std::net::SocketAddr;
use std::sync::Arc;

use swim_protocol::Decision;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use crate::shared::{Shared, Update};

/// A subscription: made by [`Swim::events`](crate::Swim::events).
///
/// A slow subscriber does not delay others. It misses events if more than
/// [`Options::updates_max`](crate::Options::updates_max) wait.
#[derive(Debug)]
pub struct Events {
    pub(crate) updates: broadcast::Receiver<Update>,
    pub(crate) shared: Arc<Shared>,
}

impl Events {
    /// The next event. `None` when the member has ended and all events were read. Cancel safe.
    pub async fn next(&mut self) -> Option<Update> {
        match self.updates.recv().await {
            Ok(update) => Some(update),
            Err(RecvError::Lagged(missed)) => {
                Some(Update::Lagged { missed, members: self.shared.view.members() })
            }
            Err(RecvError::Closed) => None,
        }
    }
}

/// Decisions of this member with their reasons: made by
/// [`Diagnostics::decisions`](crate::Diagnostics::decisions).
#[derive(Debug)]
pub struct Decisions(pub(crate) broadcast::Receiver<Decision<SocketAddr>>);

impl Decisions {
    /// The next decision. `None` when the member has ended and all were read. A slow subscriber
    /// misses some, and gets their number. Cancel safe.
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
