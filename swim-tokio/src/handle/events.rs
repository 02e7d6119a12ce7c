//! Subscriptions to membership events and to the decision log.

use std::fmt;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use swim_protocol::driver::Decision;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use crate::shared::{Shared, Update};

/// A `Stream` of membership events. Created by [`Swim::events`](crate::Swim::events).
///
/// A slow subscriber does not delay other subscribers. It misses the oldest events if more than
/// [`Builder::subscriber_capacity`](crate::Builder::subscriber_capacity) events are queued.
pub struct Events {
    /// A broadcast receiver cannot be polled, so a pending call to `recv` is kept instead.
    receiving: Receiving,
    shared: Arc<Shared>,
}

type Received = (Result<Update, RecvError>, broadcast::Receiver<Update>);
type Receiving = Pin<Box<dyn Future<Output = Received> + Send + Sync>>;

impl Events {
    pub(crate) fn new(updates: broadcast::Receiver<Update>, shared: Arc<Shared>) -> Self {
        Self { receiving: receive(updates), shared }
    }

    /// Waits for the next event. Returns `None` once the member has stopped and all events have
    /// been read.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If it is used in `select!` and another branch completes first,
    /// no item is lost.
    pub async fn next(&mut self) -> Option<Update> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for Events {
    type Item = Update;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Update>> {
        let (result, updates) = ready!(self.receiving.as_mut().poll(context));
        self.receiving = receive(updates);
        Poll::Ready(match result {
            Ok(update) => Some(update),
            Err(RecvError::Lagged(missed)) => {
                Some(Update::Lagged { missed, members: self.shared.table.members() })
            }
            Err(RecvError::Closed) => None,
        })
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

fn receive(mut updates: broadcast::Receiver<Update>) -> Receiving {
    Box::pin(async move { (updates.recv().await, updates) })
}

/// A subscription to this member's decisions and their reasons. Created by
/// [`Diagnostics::decisions`](crate::diagnostics::Diagnostics::decisions).
#[derive(Debug)]
pub struct Decisions(pub(crate) broadcast::Receiver<Decision<SocketAddr>>);

impl Decisions {
    /// Waits for the next decision. Returns `None` once the member has stopped and all decisions
    /// have been read. A subscriber that falls behind receives [`Decision::Dropped`] with the
    /// number of decisions it missed.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If it is used in `select!` and another branch completes first,
    /// no item is lost.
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
