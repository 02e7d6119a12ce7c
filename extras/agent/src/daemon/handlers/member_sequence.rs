//! The task that runs all handlers of member events, one command at a time.
//!
//! Serf's users often add a server to a list with one handler and remove it with another. The list
//! is only right if both see the same events, and if no command overtakes an earlier one.

use std::future::pending;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot, watch};

use super::event_encoding::HandlerEvent;
use super::handler::{Handler, HandlerContext};
use super::member_barrier::MemberBarrier;
use super::member_events::{MemberEventSource, UnresponsiveMembers};
use super::{MAX_HANDLERS, MAX_SHUTDOWN_ROUNDS};

/// Controls the task. When this is dropped, the task delivers the remaining changes and ends.
pub struct MemberSequence {
    handlers: watch::Sender<Vec<Arc<Handler>>>,
    unresponsive: watch::Sender<UnresponsiveMembers>,
    barrier: MemberBarrier,
}

impl MemberSequence {
    /// Returns a sequence without handlers, and the task to spawn for it.
    pub fn new(context: Arc<HandlerContext>) -> (Self, impl Future<Output = ()> + use<>) {
        let (handlers, configured) = watch::channel(Vec::new());
        let (unresponsive, monitored) = watch::channel(UnresponsiveMembers::new());
        let (barrier, waiting) = mpsc::channel(MAX_HANDLERS);
        let task = SequenceTask { context, handlers: Vec::new(), source: None, monitored };
        let sequence = Self { handlers, unresponsive, barrier: MemberBarrier(barrier) };
        (sequence, task.run(configured, waiting))
    }

    /// Sets the handlers and their order. The previous ones first get all changes up to now.
    pub fn set_handlers(&self, handlers: Vec<Arc<Handler>>) {
        self.handlers.send_replace(handlers);
    }

    pub fn update_unresponsive(&self, update: impl FnOnce(&mut UnresponsiveMembers)) {
        self.unresponsive.send_modify(update);
    }

    pub fn barrier(&self) -> MemberBarrier {
        self.barrier.clone()
    }
}

struct SequenceTask {
    context: Arc<HandlerContext>,
    handlers: Vec<Arc<Handler>>,
    /// `None` while there are no handlers, so that such an agent keeps no copy of the members.
    source: Option<MemberEventSource>,
    monitored: watch::Receiver<UnresponsiveMembers>,
}

impl SequenceTask {
    async fn run(
        mut self,
        mut configured: watch::Receiver<Vec<Arc<Handler>>>,
        mut waiting: mpsc::Receiver<oneshot::Sender<()>>,
    ) {
        let feed = self.context.feed.clone();
        loop {
            feed.wait_for_forgotten_members().await;
            tokio::select! {
                biased;
                // The members are not read while the agent is without its name. They would all be
                // reported as failed, and a script would empty its load balancer.
                Err(_) = feed.until_name_lost(pending::<()>()) => {}
                changed = configured.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    self.deliver_pending().await;
                    let handlers = configured.borrow_and_update().clone();
                    self.switch_to(handlers).await;
                }
                Some(done) = waiting.recv() => {
                    self.deliver_pending().await;
                    let _ = done.send(());
                }
                Some(events) = async { self.source.as_mut()?.next().await } => {
                    deliver(&events, &self.handlers).await;
                }
            }
        }
        // Deliver the final changes, such as the agent's own leave.
        for _ in 0..MAX_SHUTDOWN_ROUNDS {
            if !self.deliver_pending().await {
                return;
            }
        }
    }

    /// Delivers the changes up to now. Returns `false` if there were none.
    async fn deliver_pending(&mut self) -> bool {
        self.context.feed.wait_for_forgotten_members().await;
        let events = self.source.as_mut().map(MemberEventSource::take_pending).unwrap_or_default();
        deliver(&events, &self.handlers).await;
        !events.is_empty()
    }

    /// Replaces the handlers. New ones start from what the others have been told, which may already
    /// be out of date, so that the next events are right for all of them.
    async fn switch_to(&mut self, handlers: Vec<Arc<Handler>>) {
        let is_new = |new: &&Arc<Handler>| !self.handlers.iter().any(|old| Arc::ptr_eq(old, new));
        let new: Vec<_> = handlers.iter().filter(is_new).cloned().collect();
        self.handlers = handlers;
        if self.handlers.is_empty() {
            self.source = None;
            return;
        }
        let source = self.source.get_or_insert_with(|| {
            MemberEventSource::new(self.context.swim.clone(), self.monitored.clone())
        });
        deliver(&source.summary(), &new).await;
    }
}

async fn deliver(events: &[HandlerEvent], handlers: &[Arc<Handler>]) {
    let Some(first) = handlers.first() else { return };
    for event in events {
        let _turn = first.context.member_turn.lock().await;
        for handler in handlers {
            handler.handle_change(event).await;
        }
    }
}
