//! Sends the response to a query.

use swim_cluster::messages::IncomingQuery;
use tokio::sync::Semaphore;

/// Limits the number of responses being prepared. Queries beyond this limit get no response.
static RESPONSE_PERMITS: Semaphore = Semaphore::const_new(256);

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
