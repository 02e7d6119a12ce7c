//! The task that runs one handler for state entries and for `complete`.

use std::future::pending;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::MAX_SHUTDOWN_ROUNDS;
use super::change_backlog::ChangeBacklog;
use super::event_encoding::HandlerEvent;
use super::event_filter::EventType;
use super::handler::Handler;
use super::state_events::StateEventSource;

/// Runs a handler's command for each change to a state entry.
///
/// The watches coalesce changes that happen while the command runs, so a slow command misses
/// nothing and needs little memory.
pub struct StateWorker {
    pub handler: Arc<Handler>,
    /// The state entry events, or `None` if the handler does not subscribe to them.
    pub entries: Option<StateEventSource>,
}

impl StateWorker {
    /// Runs until the sender of `stop` is dropped and all earlier changes are handled.
    pub async fn run(mut self, mut stop: oneshot::Receiver<()>) {
        let feed = self.handler.context.feed.clone();
        let mut is_complete = !self.handler.spec.matches(EventType::Complete, "");
        // The backlog mark for the state changes that must precede the `complete` event.
        let mut before_complete = None;
        self.handler.wait_for_member_events().await;
        loop {
            if before_complete.take_if(|mark| self.is_drained_to(*mark)).is_some() {
                self.complete().await;
            }
            feed.wait_for_forgotten_members().await;
            tokio::select! {
                biased;
                // The watches are not read while the agent is without its name. They would report
                // every entry as removed, and a script would empty its load balancer.
                Err(_) = feed.until_name_lost(pending::<()>()) => {}
                _ = &mut stop => break,
                () = feed.wait_for_cluster(), if !is_complete => {
                    is_complete = true;
                    self.queue_pending_changes();
                    before_complete = Some(self.backlog().map_or(0, ChangeBacklog::current_mark));
                }
                Some(event) = async { self.entries.as_mut()?.next().await } => {
                    self.handler.wait_for_member_events().await;
                    self.handler.handle_change(&event).await;
                }
            }
        }
        // Deliver the final changes. A replacement worker for this command would start from the
        // then-current state, and would never report these removals.
        for _ in 0..MAX_SHUTDOWN_ROUNDS {
            feed.wait_for_forgotten_members().await;
            self.queue_pending_changes();
            let events: Vec<_> = std::iter::from_fn(|| self.entries.as_mut()?.try_next()).collect();
            for event in &events {
                self.handler.handle_change(event).await;
            }
            if before_complete.take().is_some() {
                self.complete().await;
            } else if events.is_empty() {
                return;
            }
        }
    }

    async fn complete(&self) {
        self.handler.wait_for_member_events().await;
        self.handler.handle_change(&HandlerEvent::Complete).await;
    }

    fn backlog(&self) -> Option<&ChangeBacklog> {
        self.entries.as_ref().map(StateEventSource::backlog)
    }

    fn is_drained_to(&self, mark: u64) -> bool {
        self.backlog().is_none_or(|backlog| backlog.is_drained_to(mark))
    }

    fn queue_pending_changes(&mut self) {
        if let Some(entries) = &mut self.entries {
            entries.queue_pending_changes();
        }
    }
}
