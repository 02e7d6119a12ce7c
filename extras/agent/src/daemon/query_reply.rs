//! Sends the response to a query.

use std::future::ready;

use swim_cluster::messages::IncomingQuery;
use tokio::sync::{Semaphore, oneshot};

/// Limits the number of responses being prepared. Queries beyond this limit get no response.
static RESPONSE_PERMITS: Semaphore = Semaphore::const_new(256);

/// The recipient of the response to a query.
pub enum Requester {
    /// Another member.
    Remote(Box<IncomingQuery>),
    /// A control client of this agent, such as `swim query`.
    Local(oneshot::Sender<Vec<u8>>),
}

impl Requester {
    /// Sends the response without blocking.
    pub fn reply(self, response: Vec<u8>) {
        match self {
            Self::Remote(query) => spawn_reply(*query, ready(response)),
            // Sending fails if the query has timed out.
            Self::Local(sender) => drop(sender.send(response)),
        }
    }
}

/// Prepares and sends a response in the background.
pub fn spawn_reply(query: IncomingQuery, response: impl Future<Output = Vec<u8>> + Send + 'static) {
    let Ok(permit) = RESPONSE_PERMITS.try_acquire() else { return };
    tokio::spawn(async move {
        if let Err(error) = query.reply(response.await).await {
            tracing::info!("cannot send a response to {}: {error}", query.from);
        }
        drop(permit);
    });
}
