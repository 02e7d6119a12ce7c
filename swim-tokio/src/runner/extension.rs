//! The hooks through which a layer that does its own I/O takes part in the event loop.

use std::net::SocketAddr;
use std::pin::Pin;
use std::task;
use std::task::Poll;

use swim_protocol::NodeId;
use swim_protocol::layer::Layer;
use swim_protocol::storage::Growable;

use super::Runner;
use super::layers::{ExtensionContext, Layers, SharedLayer};
use crate::member::MemberInfo;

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
    fn after_datagram(&mut self, member: &mut ExtensionContext<'_>) {}

    /// Called in each round of the event loop, once the waiting datagrams and the timers have been
    /// handled, and before the packets of the layers are sent.
    fn before_send(&mut self, member: &mut ExtensionContext<'_>) {}

    /// Called at the end of each round, for work that must not delay the round's packets.
    fn after_send(&mut self, member: &mut ExtensionContext<'_>) {}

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
    fn close<'a>(&'a mut self, member: &'a ExtensionContext<'_>) -> Closing<'a> {
        Box::pin(async {})
    }
}

/// The future that [`Extension::close`] returns.
pub type Closing<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

impl Runner {
    pub(super) fn call_extensions(
        &mut self,
        hook: fn(&mut dyn Extension, &mut ExtensionContext<'_>),
    ) {
        let (layers, mut member) = self.layers_and_context();
        for extension in &mut layers.extensions {
            hook(&mut **extension, &mut member);
        }
    }
}

/// Returns `Ready` if any extension has work. All are polled, so that each registers the waker.
pub(super) fn poll_extensions(layers: &mut Layers, context: &mut task::Context<'_>) -> Poll<()> {
    let mut result = Poll::Pending;
    for extension in &mut layers.extensions {
        if extension.poll_ready(context).is_ready() {
            result = Poll::Ready(());
        }
    }
    result
}

impl<E: Extension> Extension for SharedLayer<E> {
    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        self.with(|extension| extension.poll_ready(context))
    }

    fn after_datagram(&mut self, member: &mut ExtensionContext<'_>) {
        self.with(|extension| extension.after_datagram(member));
    }

    fn before_send(&mut self, member: &mut ExtensionContext<'_>) {
        self.with(|extension| extension.before_send(member));
    }

    fn after_send(&mut self, member: &mut ExtensionContext<'_>) {
        self.with(|extension| extension.after_send(member));
    }

    fn member_changed(&mut self, id: NodeId, member: Option<&MemberInfo>) {
        self.with(|extension| extension.member_changed(id, member));
    }

    fn prepare_leave(&mut self) -> bool {
        self.with(E::prepare_leave)
    }

    fn rejoin(&mut self) {
        self.with(E::rejoin);
    }

    fn close<'a>(&'a mut self, member: &'a ExtensionContext<'_>) -> Closing<'a> {
        let extension = self.slot.lock().take().expect("an extension is closed only once");
        self.closing.insert(extension).close(member)
    }
}
