//! The handle through which an application reaches its layer.

use std::fmt;
use std::sync::Arc;

use swim_protocol::NodeId;
use tokio::sync::{mpsc, watch};
use tokio::task::coop;

use super::Runner;
use super::commands::{Command, call_runner};
use super::extension::Context;
use super::shared_layer::LayerSlot;
use crate::shared::{Closed, MemberInfo, SharedMemberTable};

/// A handle to a layer that runs in a member's task. Returned by
/// [`Builder::add_layer`](crate::Builder::add_layer) and [`Runner::extend`].
///
/// The handle is cheap to clone. Unlike a [`Swim`](crate::Swim), it does not keep a member that has
/// left from stopping. A [`call`](Self::call) only makes progress once the member has started.
pub struct LayerHandle<L> {
    pub(crate) slot: LayerSlot<L>,
    pub(crate) has_unpublished_events: watch::Receiver<bool>,
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) table: Arc<SharedMemberTable>,
}

impl<L: Send + 'static> LayerHandle<L> {
    /// Runs `act` on the layer and returns its result. The member then sends the packets that the
    /// layer has queued.
    ///
    /// `act` runs in the member's task, so it must not block, and a panic stops the member. Calls
    /// run in the order in which they and the calls of [`Swim`](crate::Swim) were made.
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if the member has stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is not cancel safe. If the future is dropped, `act` may still run, and its
    /// result is then lost. Take output with [`wait_for`](Self::wait_for) instead.
    pub async fn call<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut L, &mut Context<'_>) -> T + Send + 'static,
    ) -> Result<T, Closed> {
        let slot = Arc::clone(&self.slot);
        let command = move |runner: &mut Runner| {
            Ok(act(slot.lock().as_mut().ok_or(Closed)?, &mut runner.context()))
        };
        call_runner(&self.commands, command).await?
    }

    /// Waits until `poll` returns a value, and returns that value. Use this method to receive the
    /// layer's output, as in `wait_for(|layer| layer.queue.pop_front())`.
    ///
    /// `poll` runs in the caller's task, and again whenever the layer may have changed. The member
    /// can handle many packets between two runs, so the layer must queue the output that it does
    /// not want to overwrite. `poll` must be quick, because the layer is locked meanwhile.
    ///
    /// The member is only woken when the wait ends, so `poll` should not queue packets and then
    /// return `None`.
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if the member stops before `poll` returns a value. The layer is dropped
    /// then, together with any output that it still holds.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. The future completes as soon as `poll` returns a value, so no
    /// output is lost in a `select!` or with a timeout.
    pub async fn wait_for<T>(
        &self,
        mut poll: impl FnMut(&mut L) -> Option<T>,
    ) -> Result<T, Closed> {
        // A loop that always finds output must not starve the member on the same thread.
        coop::consume_budget().await;
        let mut rounds = self.has_unpublished_events.clone();
        loop {
            // Output can concern a new member, which the caller must be able to look up.
            if let Some(layer) = self.slot.lock().as_mut()
                && !*rounds.borrow_and_update()
                && let Some(output) = poll(layer)
            {
                self.wake_runner();
                return Ok(output);
            }
            rounds.changed().await.map_err(|_| Closed)?;
        }
    }

    /// Makes the runner ask the layer for its packets and its deadline again.
    fn wake_runner(&self) {
        // Any command that is already queued has the same effect.
        if self.commands.capacity() == self.commands.max_capacity() {
            let _ = self.commands.try_send(Box::new(|_| {}));
        }
    }

    /// Like [`Swim::member`](crate::Swim::member). Use it to look up the sender of a frame.
    pub fn member(&self, id: NodeId) -> Option<MemberInfo> {
        self.table.member(id)
    }
}

impl<L> Clone for LayerHandle<L> {
    fn clone(&self) -> Self {
        Self {
            slot: Arc::clone(&self.slot),
            has_unpublished_events: self.has_unpublished_events.clone(),
            commands: self.commands.clone(),
            table: Arc::clone(&self.table),
        }
    }
}

impl<L> fmt::Debug for LayerHandle<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LayerHandle").finish_non_exhaustive()
    }
}
