//! Runs a protocol of your own in a member's task, on the member's socket.
//!
//! Write the protocol as a sans-IO [`Layer`], wrap it in an [`Extension`], and pass that to
//! [`Runner::extend`]. Use the returned [`ExtensionHandle`] for commands, and a channel of your own
//! for events.
//!
//! ```no_run
//! use swim_tokio::Swim;
//! use swim_tokio::extension::Extension;
//! use swim_tokio::swim_protocol::layer::Layer;
//!
//! #[derive(Default)]
//! struct LoadReports {
//!     local_load: u32,
//! }
//!
//! impl Layer for LoadReports {} // see `Layer` for a complete example
//!
//! impl Extension for LoadReports {
//!     fn layer(&mut self) -> impl Layer {
//!         self
//!     }
//! }
//!
//! # async fn start() -> Result<(), Box<dyn std::error::Error>> {
//! let (swim, mut runner) = Swim::builder("db-1").build().await?;
//! let reports = runner.extend(LoadReports::default());
//! tokio::spawn(runner.run());
//! reports.call(|reports, _| reports.local_load = 7).await?;
//! # Ok(())
//! # }
//! ```

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{self, Poll};

use swim_protocol::driver::SavedPeers;
use swim_protocol::error::PacketError;
use swim_protocol::layer::Layer;
use swim_protocol::{AcceptedPacket, Event, Instant, Layered, NodeId, Transmit};
use tokio::sync::mpsc;

use super::Runner;
use super::commands::{Command, call_runner};
use crate::seeds::{SeedList, SeedStatus};
pub use crate::shared::{Clock, Node};
use crate::shared::{Closed, MemberInfo, Shared};

/// Code that runs in a member's task. Only [`layer`](Self::layer) is required.
///
/// No method may block, because failure detection runs in the same task. If the runner is dropped,
/// the extension is dropped without a call to [`close`](Self::close).
#[expect(unused_variables, reason = "the defaults do nothing")]
pub trait Extension: Send + 'static {
    /// Returns the layer that receives packets, events and timeouts. Return a pair for two layers.
    fn layer(&mut self) -> impl Layer;

    /// Returns `Ready` if there is work for [`before_send`](Self::before_send) that no packet,
    /// timer or call announces, such as a finished disk write.
    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        Poll::Pending
    }

    /// Called after each datagram, once its membership events have been published.
    fn after_datagram(&mut self, member: &mut Context<'_>) {}

    /// Called at the start, and then whenever the runner has handled all waiting datagrams and
    /// timers and is about to send the layer's packets.
    fn before_send(&mut self, member: &mut Context<'_>) {}

    /// Called when a row of [`Swim::members`](crate::Swim::members) has changed or been removed,
    /// before any watch or event reports that.
    fn member_changed(&mut self, id: NodeId, member: Option<&MemberInfo>) {}

    /// Called when the application wants to leave, and after each
    /// [`before_send`](Self::before_send) until it returns `true`. Only then does the leave begin,
    /// with [`Layer::flush`].
    fn prepare_leave(&mut self) -> bool {
        true
    }

    /// Called when the application rejoins, which also cancels a leave in progress.
    fn rejoin(&mut self) {}

    /// Finishes the extension's work. [`Swim::shutdown`](crate::Swim::shutdown) waits for this.
    fn close(&mut self, node: &Node) -> impl Future<Output = ()> + Send {
        async {}
    }
}

impl Extension for () {
    fn layer(&mut self) -> impl Layer {}
}

/// An extension's access to the member that runs it.
#[derive(Debug)]
pub struct Context<'r> {
    node: &'r mut Node,
    seeds: &'r SeedList,
    shared: &'r Shared,
}

impl Context<'_> {
    /// Returns the protocol's state machine.
    pub fn node(&self) -> &Node {
        self.node
    }

    /// Returns the member's clock, which is the one that the node and the layer run on.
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

    /// Contacts members that a previous run has saved. See [`Node::add_saved_peers`].
    pub fn add_saved_peers(&mut self, peers: &mut SavedPeers<SocketAddr>) {
        self.node.add_saved_peers(peers, self.shared.clock.now());
    }
}

/// Sends commands to an extension. Unlike a [`Swim`](crate::Swim), it does not keep a member that
/// has left from stopping.
pub struct ExtensionHandle<E>(mpsc::Sender<Command>, PhantomData<fn(E)>);

impl<E: Extension> ExtensionHandle<E> {
    /// Runs `act` in the member's task and returns its result. Calls run in the order in which they
    /// and the calls of [`Swim`](crate::Swim) were made.
    ///
    /// # Errors
    ///
    /// Returns [`Closed`] if the member has stopped.
    pub async fn call<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut E, &mut Context<'_>) -> T + Send + 'static,
    ) -> Result<T, Closed> {
        let act = |runner: &mut Runner| {
            runner.with_extension(|extension, member| {
                Some(act((extension as &mut dyn Any).downcast_mut()?, member))
            })
        };
        call_runner(&self.0, act).await?.ok_or(Closed)
    }
}

impl<E> Clone for ExtensionHandle<E> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<E> fmt::Debug for ExtensionHandle<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExtensionHandle").finish_non_exhaustive()
    }
}

impl Runner {
    /// Returns the member as an extension sees it, for creating one.
    pub fn context(&mut self) -> Context<'_> {
        Context { node: &mut self.node, seeds: &self.seeds, shared: &self.shared }
    }

    /// Makes this member run `extension`, in place of any earlier one.
    pub fn extend<E: Extension>(&mut self, mut extension: E) -> ExtensionHandle<E> {
        for member in self.shared.table.members() {
            Extension::member_changed(&mut extension, member.id, Some(&member));
        }
        self.extension = Box::new(extension);
        ExtensionHandle(self.command_sender.clone(), PhantomData)
    }

    pub(super) fn with_extension<T>(
        &mut self,
        act: impl FnOnce(&mut dyn AnyExtension, &mut Context<'_>) -> T,
    ) -> T {
        let Self { extension, node, seeds, shared, .. } = self;
        act(&mut **extension, &mut Context { node, seeds, shared })
    }
}

type Datagram<'b> = (SocketAddr, &'b mut [u8]);
type Sent = Option<Transmit<SocketAddr>>;
type Accepted<'b> = Result<AcceptedPacket<'b>, PacketError>;
type Closing<'e> = Pin<Box<dyn Future<Output = ()> + Send + 'e>>;

/// An [`Extension`] in a form that can be boxed. The methods of [`Layer`] are generic, so this
/// trait has those of [`Layered`] instead.
pub(super) trait AnyExtension: Any + Send {
    fn handle_datagram<'b>(&mut self, _: &mut Node, _: Datagram<'b>, _: Instant) -> Accepted<'b>;
    fn handle_timeout(&mut self, node: &mut Node, now: Instant);
    fn poll_transmit(&mut self, node: &mut Node, now: Instant, buffer: &mut [u8]) -> Sent;
    fn poll_event(&mut self, node: &mut Node) -> Option<Event<SocketAddr>>;
    fn poll_timeout(&mut self, node: &mut Node) -> Option<Instant>;
    /// Starts the leave if the extension is ready for it, and returns whether it was.
    fn try_leave(&mut self, node: &mut Node, clock: Clock) -> bool;
    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<()>;
    fn after_datagram(&mut self, member: &mut Context<'_>);
    fn before_send(&mut self, member: &mut Context<'_>);
    fn member_changed(&mut self, id: NodeId, member: Option<&MemberInfo>);
    fn rejoin(&mut self);
    fn close<'e>(&'e mut self, node: &'e Node) -> Closing<'e>;
}

impl<E: Extension> AnyExtension for E {
    fn handle_datagram<'b>(
        &mut self,
        node: &mut Node,
        it: Datagram<'b>,
        now: Instant,
    ) -> Accepted<'b> {
        Layered::new(node, self.layer()).handle_datagram(it.0, it.1, now)
    }

    fn handle_timeout(&mut self, node: &mut Node, now: Instant) {
        Layered::new(node, self.layer()).handle_timeout(now);
    }

    fn poll_transmit(&mut self, node: &mut Node, now: Instant, buffer: &mut [u8]) -> Sent {
        Layered::new(node, self.layer()).poll_transmit(now, buffer)
    }

    fn poll_event(&mut self, node: &mut Node) -> Option<Event<SocketAddr>> {
        Layered::new(node, self.layer()).poll_event()
    }

    fn poll_timeout(&mut self, node: &mut Node) -> Option<Instant> {
        Layered::new(node, self.layer()).poll_timeout()
    }

    fn try_leave(&mut self, node: &mut Node, clock: Clock) -> bool {
        self.prepare_leave().then(|| Layered::new(node, self.layer()).leave(clock.now())).is_some()
    }

    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        Extension::poll_ready(self, context)
    }

    fn after_datagram(&mut self, member: &mut Context<'_>) {
        Extension::after_datagram(self, member);
    }

    fn before_send(&mut self, member: &mut Context<'_>) {
        Extension::before_send(self, member);
    }

    fn member_changed(&mut self, id: NodeId, member: Option<&MemberInfo>) {
        Extension::member_changed(self, id, member);
    }

    fn rejoin(&mut self) {
        Extension::rejoin(self);
    }

    fn close<'e>(&'e mut self, node: &'e Node) -> Closing<'e> {
        Box::pin(Extension::close(self, node))
    }
}
