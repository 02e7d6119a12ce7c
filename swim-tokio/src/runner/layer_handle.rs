//! The handle through which an application reaches its layer.

use std::fmt;
use std::sync::Arc;

use swim_protocol::NodeId;
use tokio::sync::{mpsc, oneshot};

use super::Runner;
use super::commands::{Command, call_runner};
use super::extension::Context;
use super::layers::LayerKey;
use crate::shared::{Closed, MemberInfo, SharedMemberTable};

/// A handle to a layer that runs in a member's task. Returned by
/// [`Builder::add_layer`](crate::Builder::add_layer) and [`Runner::extend`].
///
/// The handle is cheap to clone. Unlike a [`Swim`](crate::Swim), it does not keep a member that has
/// left from stopping. Its async methods only make progress once the member has been started.
pub struct LayerHandle<L> {
    pub(crate) key: LayerKey<L>,
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) table: Arc<SharedMemberTable>,
}

impl<L: 'static> LayerHandle<L> {
    /// Runs `act` on the layer and returns its result. The member then sends the packets that the
    /// layer has queued.
    ///
    /// `act` runs in the member's task, so it must not block, and a panic stops the member. Calls
    /// run in the order in which they and the calls of [`Swim`](crate::Swim) were made.
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if the member has stopped.
    pub async fn call<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut L, &mut Context<'_>) -> T + Send + 'static,
    ) -> Result<T, Closed> {
        let key = self.key;
        let command = move |runner: &mut Runner| {
            let (layers, mut member) = runner.layers_and_context();
            act(layers.get_mut(key), &mut member)
        };
        call_runner(&self.commands, command).await
    }

    /// Waits until `poll` returns a value, and returns that value. Use this method to receive the
    /// layer's output, as in `wait_for(|layer| layer.poll_event())`.
    ///
    /// `poll` runs in the member's task, at once and then after each round of datagrams, timers and
    /// calls. It must be quick. To queue packets, use [`call`](Self::call) instead.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped after `poll` has returned a value, that value is lost. To use this
    /// method in `select!` or with a timeout, let `poll` only check that there is output, and take
    /// the output with `call` afterward.
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if the member stops before `poll` returns a value.
    pub async fn wait_for<T: Send + 'static>(
        &self,
        poll: impl FnMut(&mut L) -> Option<T> + Send + 'static,
    ) -> Result<T, Closed> {
        let key = self.key;
        let (reply, result) = oneshot::channel();
        call_runner(&self.commands, move |runner| runner.waiters.add(key, poll, reply)).await?;
        result.await.map_err(|_| Closed)
    }

    /// Like [`Swim::member`](crate::Swim::member). Use it to look up the sender of a frame.
    pub fn member(&self, id: NodeId) -> Option<MemberInfo> {
        self.table.member(id)
    }
}

impl<L> Clone for LayerHandle<L> {
    fn clone(&self) -> Self {
        Self { key: self.key, commands: self.commands.clone(), table: Arc::clone(&self.table) }
    }
}

impl<L> fmt::Debug for LayerHandle<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LayerHandle").finish_non_exhaustive()
    }
}
