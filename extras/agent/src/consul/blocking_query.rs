//! Consul's blocking queries (long polling): a read waits until its response differs from the
//! response that the client already has.

use std::sync::Mutex;
use std::time::Duration;

use axum::http::StatusCode;
use tokio::sync::SemaphorePermit;

use super::change_index::{BlockingQuerySource, ClientIndexStatus, WatchTopic};
use super::request::{ConsulError, QueryParameters};
use super::response_cache::VersionedBody;
use super::{ApiState, MAX_NAME_LEN};
use crate::daemon::lock;

/// How long to delay the response when the client's Consul index is newer than this agent's
/// ([`ClientIndexStatus::Ahead`]). The delay gives this agent time to catch up. It also prevents a
/// busy loop when a client alternates between agents that have different data.
const CLIENT_AHEAD_DELAY: Duration = Duration::from_secs(1);

impl ApiState {
    /// Blocks until the response differs from the client's copy or the `wait` timeout expires, then
    /// returns the response and the index to send to the client. `respond` builds the response,
    /// given the current Consul index of the watched data.
    ///
    /// # Errors
    ///
    /// Returns an error if the parameters are malformed, the agent is not ready or is overloaded,
    /// or `respond` fails.
    pub(super) async fn blocking_query<L: BlockingQuerySource>(
        &self,
        source: &Mutex<L>,
        topic: WatchTopic<'_>,
        parameters: &QueryParameters,
        respond: impl Fn(&L, u64) -> Result<VersionedBody, ConsulError>,
    ) -> Result<(VersionedBody, u64), ConsulError> {
        let (client_index, wait) = parameters.index_and_wait()?;
        // Limit the name length, because the index cache stores the prefixes that clients ask for.
        if let WatchTopic::Name(name) | WatchTopic::Prefix(name) = topic
            && name.len() > MAX_NAME_LEN
        {
            return Err(ConsulError::bad_request(format!(
                "the name or key exceeds {MAX_NAME_LEN} bytes"
            )));
        }
        let _permit = self.try_acquire_read_permit()?;

        // 1. Compare the client's index with the current version. Subscribe first, so that no later
        //    change is missed.
        let mut changes = lock(source).indexes().subscribe();
        let response = self.current_response(source, topic, &respond).await?;
        let first = response.version;
        let position = first.compare_client_index(client_index);
        let wait = match position {
            ClientIndexStatus::Behind => return Ok((response, first.index)),
            ClientIndexStatus::Current => wait,
            ClientIndexStatus::Ahead => wait.min(CLIENT_AHEAD_DELAY),
        };
        // Free the body before waiting, because thousands of clients may be blocked on different
        // responses.
        drop(response);

        // 2. Wait for a change to the topic that also changes this response.
        if L::IS_KV {
            self.kv_watcher_added.notify_one();
        }
        let mut changed = None;
        let change = async {
            let mut seen = first.topic_index;
            while changes.changed().await.is_ok() {
                if lock(source).indexes().topic_index(topic) == seen {
                    continue;
                }
                match self.current_response(source, topic, &respond).await {
                    Ok(same) if same.version.digest == first.digest => {
                        seen = same.version.topic_index;
                    }
                    other => {
                        changed = Some(other);
                        break;
                    }
                }
            }
        };
        self.waiters.wait_for_change(wait, change).await;

        // 3. Respond.
        let response = match changed {
            Some(changed) => changed?,
            None => self.current_response(source, topic, &respond).await?,
        };
        let version = response.version;
        let is_unchanged = position == ClientIndexStatus::Current && version.digest == first.digest;
        Ok((
            response,
            if is_unchanged { client_index } else { version.next_index_for_client(client_index) },
        ))
    }

    /// Acquires one of the permits that limit the number of concurrent read requests.
    ///
    /// # Errors
    ///
    /// Returns a 429 error if so many reads are queued that they would use up the connections
    /// reserved for writes.
    pub(super) fn try_acquire_read_permit(&self) -> Result<SemaphorePermit<'_>, ConsulError> {
        self.read_permits.try_acquire().map_err(|_| {
            ConsulError::new(
                StatusCode::TOO_MANY_REQUESTS,
                "too many reads are in progress; try again",
            )
        })
    }

    async fn current_response<L: BlockingQuerySource>(
        &self,
        source: &Mutex<L>,
        topic: WatchTopic<'_>,
        respond: &impl Fn(&L, u64) -> Result<VersionedBody, ConsulError>,
    ) -> Result<VersionedBody, ConsulError> {
        // Check readiness again after blocking, because the process may have been suspended in the
        // meantime.
        if L::IS_KV {
            self.wait_for_kv().await?;
        } else {
            self.wait_for_catalog().await?;
        }
        self.read_queue.throttle_expensive_request().await;
        let mut source = lock(source);
        // Refresh first, so that a client always reads its own writes.
        source.refresh();
        // Check for shutdown last. Another thread can make the agent leave the cluster at any time,
        // and leaving removes the agent's own services from the catalog.
        self.ensure_not_shutting_down()?;
        let topic_index = source.indexes().topic_index(topic);
        respond(&source, topic_index)
    }
}
