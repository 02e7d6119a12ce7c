//! Blocking queries: a read that waits until its response differs from the one the client has.

use std::sync::Mutex;
use std::time::Duration;

use axum::http::StatusCode;
use tokio::sync::SemaphorePermit;

use super::cache::Versioned;
use super::index::{Indexed, Position, Topic};
use super::request::{Parameters, Problem};
use super::{Api, NAME_LEN_MAX};
use crate::agent::lock;

/// How long a client that is [`Position::Ahead`] waits. This agent may be about to catch up, and a
/// client that alternates between agents with different content must not spin.
const AHEAD_DELAY: Duration = Duration::from_secs(1);

impl Api {
    /// Returns a response and the index for this client, when the response differs from the
    /// client's or after the time of its `wait`. `respond` gets the current index of the topic.
    ///
    /// # Errors
    ///
    /// The parameters are malformed, the agent is not ready or is overloaded, or `respond` fails.
    pub(super) async fn blocking_query<L: Indexed>(
        &self,
        lists: &Mutex<L>,
        topic: Topic<'_>,
        parameters: &Parameters,
        respond: impl Fn(&L, u64) -> Result<Versioned, Problem>,
    ) -> Result<(Versioned, u64), Problem> {
        let (known, wait) = parameters.blocking()?;
        // The indexes keep the prefixes that clients ask for.
        if let Topic::Name(name) | Topic::Prefix(name) = topic
            && name.len() > NAME_LEN_MAX
        {
            return Err(Problem::invalid(format!("no name or key has over {NAME_LEN_MAX} bytes")));
        }
        let _slot = self.read_slot()?;

        // 1. Compare. Subscribe first, so that no later change is missed.
        let mut changes = lock(lists).indexes().subscribe();
        let response = self.current(lists, topic, &respond).await?;
        let first = response.version;
        let position = first.position_of(known);
        let wait = match position {
            Position::Behind => return Ok((response, first.index)),
            Position::Current => wait,
            Position::Ahead => wait.min(AHEAD_DELAY),
        };
        // Thousands of clients can wait, each with another body.
        drop(response);

        // 2. Wait for a change of the topic that also changes this response.
        if L::IS_VALUES {
            self.has_key_watchers.notify_one();
        }
        let mut changed = None;
        let change = async {
            let mut seen = first.topic_index;
            while changes.changed().await.is_ok() {
                if lock(lists).indexes().of(topic) == seen {
                    continue;
                }
                match self.current(lists, topic, &respond).await {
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
        self.waiting.wait(wait, change).await;

        // 3. Respond.
        let response = match changed {
            Some(changed) => changed?,
            None => self.current(lists, topic, &respond).await?,
        };
        let version = response.version;
        let is_unchanged = position == Position::Current && version.digest == first.digest;
        Ok((response, if is_unchanged { known } else { version.index_after(known) }))
    }

    /// Counts a read as in progress.
    ///
    /// # Errors
    ///
    /// So many reads are queued that they would take the connections that changes need.
    pub(super) fn read_slot(&self) -> Result<SemaphorePermit<'_>, Problem> {
        self.reads.try_acquire().map_err(|_| {
            Problem::new(StatusCode::TOO_MANY_REQUESTS, "too many reads are in progress; try again")
        })
    }

    async fn current<L: Indexed>(
        &self,
        lists: &Mutex<L>,
        topic: Topic<'_>,
        respond: &impl Fn(&L, u64) -> Result<Versioned, Problem>,
    ) -> Result<Versioned, Problem> {
        // Also after a wait: the process may have been stopped meanwhile.
        if L::IS_VALUES {
            self.values_ready().await?;
        } else {
            self.ready().await?;
        }
        self.turns.take().await;
        let mut lists = lock(lists);
        // A client that has just changed something finds its change.
        lists.refresh();
        // The agent leaves on another thread, and its lists then lack its own services.
        self.check_running()?;
        let topic_index = lists.indexes().of(topic);
        respond(&lists, topic_index)
    }
}
