//! Runs a protocol of your own in a member's task, on the member's socket.
//!
//! Write the protocol as a sans-IO [`Layer`], and pass it to
//! [`Builder::add_layer`](crate::Builder::add_layer). The layer needs no code that is specific to
//! tokio. Use the returned [`LayerHandle`] to give it commands and to read its output:
//!
//! ```no_run
//! # use std::collections::VecDeque;
//! # use swim_tokio::swim_protocol::{Address, layer::Layer, storage::Storage};
//! use swim_tokio::{NodeId, Swim};
//!
//! #[derive(Default)]
//! struct LoadReports {
//!     outgoing: VecDeque<(NodeId, u32)>,
//!     received: VecDeque<(NodeId, u32)>,
//! }
//!
//! impl<A: Address, S: Storage> Layer<A, S> for LoadReports {
//!     // See `Layer` for the methods.
//! }
//!
//! # async fn start() -> Result<(), Box<dyn std::error::Error>> {
//! let mut builder = Swim::builder("db-1").join("db-2");
//! let reports = builder.add_layer(LoadReports::default());
//! builder.start().await?.wait_synchronized().await?;
//!
//! let db_2 = NodeId::from_name("db-2");
//! reports.call(move |layer, _| layer.outgoing.push_back((db_2, 7))).await?;
//! let (from, load) = reports.wait_for(|layer| layer.received.pop_front()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! `docs/embedding.md` in the repository has a complete layer. A member can run any number of
//! layers, as long as they use different frame kinds.
//!
//! Few layers need more than that. One that does its own I/O, such as saving to a disk, also
//! implements [`Extension`].

use std::any::Any;
use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};

use swim_protocol::driver::SavedPeers;
use swim_protocol::layer::Layer;
use swim_protocol::storage::Growable;
use swim_protocol::{Instant, NodeId};
use tokio::sync::{mpsc, oneshot};

use crate::runner::Runner;
use crate::runner::commands::{Command, call_runner};
use crate::runner::layers::LayerKey;
use crate::seeds::{SeedList, SeedStatus};
pub use crate::shared::{Clock, Node};
use crate::shared::{Closed, MemberInfo, Shared, SharedMemberTable};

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
    /// If the future is dropped after `poll` has returned a value, that value is lost. In a
    /// `select!`, therefore only wait for the output to exist, and then take it with `call`.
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

/// A layer's access to the member that runs it.
#[derive(Debug)]
pub struct Context<'r> {
    pub(crate) node: &'r mut Node,
    pub(crate) seeds: &'r SeedList,
    pub(crate) shared: &'r Shared,
}

impl Context<'_> {
    /// Returns the protocol's state machine.
    pub fn node(&self) -> &Node {
        self.node
    }

    /// Returns the current time of the node and its layers.
    pub fn now(&self) -> Instant {
        self.shared.clock.now()
    }

    /// Returns the member's clock, for reading the time outside of its task.
    pub fn clock(&self) -> Clock {
        self.shared.clock
    }

    /// Like [`Swim::member`](crate::Swim::member).
    pub fn member(&self, id: NodeId) -> Option<MemberInfo> {
        self.shared.table.member(id)
    }

    /// Like [`Swim::seeds`](crate::Swim::seeds).
    pub fn seeds(&self) -> impl Iterator<Item = &SeedStatus> {
        self.seeds.iter()
    }

    /// Returns the random seed of a deterministic member in a test, or `None` for any other member.
    /// Derive the layer's random choices from it to keep such tests reproducible.
    pub fn test_seed(&self) -> Option<u64> {
        self.shared.test_seed
    }

    /// Contacts members that a previous run has saved. See [`Node::add_saved_peers`].
    pub fn add_saved_peers(&mut self, peers: &mut SavedPeers<SocketAddr>) {
        self.node.add_saved_peers(peers, self.shared.clock.now());
    }
}

/// A [`Layer`] that also takes part in the member's event loop, for example to write to a disk or
/// to delay a leave. Pass it to [`Runner::extend`].
///
/// All methods are optional. None may block, because failure detection runs in the same task.
#[expect(unused_variables, reason = "the defaults do nothing")]
pub trait Extension: Layer<SocketAddr, Growable> + Any + Send {
    /// Returns `Ready` to wake the member for work that no packet, timer or call announces, such as
    /// a finished disk write.
    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        Poll::Pending
    }

    /// Called after each datagram, once its membership events have been published.
    fn after_datagram(&mut self, member: &mut Context<'_>) {}

    /// Called in each round of the event loop, once the waiting datagrams and the timers have been
    /// handled, and before the packets of the layers are sent.
    fn before_send(&mut self, member: &mut Context<'_>) {}

    /// Called at the end of each round, for work that must not delay the round's packets.
    fn after_send(&mut self, member: &mut Context<'_>) {}

    /// Called when a row of [`Swim::members`](crate::Swim::members) has changed or been removed,
    /// before any watch or event reports that.
    fn member_changed(&mut self, id: NodeId, member: Option<&MemberInfo>) {}

    /// Called when the application wants to leave, and then in each round until all extensions
    /// return `true`. Only then does the leave begin, with [`Layer::flush`].
    fn prepare_leave(&mut self) -> bool {
        true
    }

    /// Called when the application rejoins, which also cancels a leave in progress.
    fn rejoin(&mut self) {}

    /// Finishes the extension's work. [`Swim::shutdown`](crate::Swim::shutdown) waits for this. If
    /// the runner is dropped instead, so is the extension, without a call to this method.
    fn close<'a>(&'a mut self, node: &'a Node) -> Closing<'a> {
        Box::pin(async {})
    }
}

/// The future that [`Extension::close`] returns.
pub type Closing<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// # Extensions
impl Runner {
    /// Returns the member as a layer sees it, for creating an [`Extension`] from the node.
    pub fn context(&mut self) -> Context<'_> {
        self.layers_and_context().1
    }

    /// Adds an extension to this member, and returns a handle to it. Extensions are called in the
    /// order in which they were added, and before the layers from the builder.
    ///
    /// The node exists by now, so a new [capability](Layer::capabilities) raises its incarnation.
    /// If you save the incarnation, pass the extension's bits to
    /// [`Builder::capabilities`](crate::Builder::capabilities) instead.
    pub fn extend<E: Extension>(&mut self, mut extension: E) -> LayerHandle<E> {
        for member in self.shared.table.members() {
            extension.member_changed(member.id, Some(&member));
        }
        LayerHandle {
            key: self.layers.add_extension(extension),
            commands: self.command_sender.clone(),
            table: Arc::clone(&self.shared.table),
        }
    }
}
