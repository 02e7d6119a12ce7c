//! A layer's access to its member, and the hooks of a layer that does its own I/O.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};

use swim_protocol::driver::SavedPeers;
use swim_protocol::layer::Layer;
use swim_protocol::storage::Growable;
use swim_protocol::{Instant, NodeId};

use super::Runner;
use super::layer_handle::LayerHandle;
use crate::seeds::{SeedList, SeedStatus};
use crate::shared::{Clock, MemberInfo, Node, Shared};

/// A layer's access to the member that runs it.
#[derive(Debug)]
pub struct Context<'r> {
    pub(crate) node: &'r mut Node,
    pub(crate) seeds: &'r SeedList,
    pub(crate) saved_peers: &'r mut SavedPeers<SocketAddr>,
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
}

/// A [`Layer`] that also takes part in the member's event loop, for example to write to a disk or
/// to delay a leave. Pass it to [`Runner::extend`].
///
/// All methods are optional. None may block, because failure detection runs in the same task.
#[expect(unused_variables, reason = "the defaults do nothing")]
pub trait Extension: Layer<SocketAddr, Growable> + Send + 'static {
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
    /// before any watch or event reports that. The last call marks the local member as dead when
    /// the member stops, which is before [`close`](Self::close).
    fn member_changed(&mut self, id: NodeId, member: Option<&MemberInfo>) {}

    /// Called when the application wants to leave, and then in each round until it returns `true`.
    /// The next extension is asked then, and after the last one the leave begins with
    /// [`Layer::flush`].
    fn prepare_leave(&mut self) -> bool {
        true
    }

    /// Called when the application rejoins, which also cancels a leave in progress.
    fn rejoin(&mut self) {}

    /// Finishes the extension's work. [`Swim::shutdown`](crate::Swim::shutdown) waits for this. If
    /// the runner is dropped instead, so is the extension, without a call to this method.
    fn close<'a>(&'a mut self, member: &'a Context<'_>) -> Closing<'a> {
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
    /// To announce it from the first packet, pass the extension's bits to
    /// [`Builder::capabilities`](crate::Builder::capabilities) instead.
    pub fn extend<E: Extension>(&mut self, mut extension: E) -> LayerHandle<E> {
        for member in self.shared.table.members() {
            extension.member_changed(member.id, Some(&member));
        }
        LayerHandle {
            has_unpublished_events: self.layers.has_unpublished_events.subscribe(),
            slot: self.layers.add_extension(extension),
            commands: self.command_sender.clone(),
            table: Arc::clone(&self.shared.table),
        }
    }
}
