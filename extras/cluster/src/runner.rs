//! The extension through which a `swim-tokio` member runs the layers and the data directory.

use std::sync::Arc;
use std::task::{self, Poll};

use swim_protocol::NodeId;
use swim_protocol::layer::Layer;
use swim_tokio::extension::{Context, Extension};

use crate::data_dir::DataDirWriter;
use crate::messages::MessageDriver;
use crate::shared::{Clock, Command, MemberInfo, Node, Reply, Shared};
use crate::state::StateDriver;
use crate::views::ViewsDriver;

pub(crate) struct Layers {
    pub views: Option<ViewsDriver>,
    pub messages: Option<MessageDriver>,
    pub state: StateDriver,
    pub data_writer: Option<DataDirWriter>,
    pub shared: Arc<Shared>,
}

/// The layers together with the member that runs them, for the duration of one call.
pub(crate) struct Runner<'r> {
    pub layers: &'r mut Layers,
    pub member: &'r Context<'r>,
    pub node: &'r Node,
    pub shared: Arc<Shared>,
    pub clock: Clock,
}

impl<'r> Runner<'r> {
    pub(crate) fn new(layers: &'r mut Layers, member: &'r Context<'r>) -> Self {
        let shared = Arc::clone(&layers.shared);
        Self { layers, member, node: member.node(), shared, clock: member.clock() }
    }

    pub(crate) fn handle_command(&mut self, command: Command) {
        match command {
            Command::Messages(command) => self.handle_message_command(command),
            Command::State(command) => self.handle_state_command(command),
            Command::Views(command) => self.handle_views_command(command),
        }
    }

    pub(crate) fn run_and_reply<T>(&mut self, reply: Reply<T>, act: impl FnOnce(&mut Self) -> T) {
        // Sending fails only if the caller has cancelled the call.
        let _ = reply.send(act(self));
    }
}

impl Extension for Layers {
    /// Views come first, so that large messages cannot delay a lease renewal.
    fn layer(&mut self) -> impl Layer {
        (&mut self.views, (&mut self.messages, (&mut self.state, &mut self.data_writer)))
    }

    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        let has_written = self.data_writer.as_mut().is_some_and(|it| it.poll_write(context));
        let is_woken = self.views.as_mut().is_some_and(|it| it.poll_wakeup(context));
        if has_written || is_woken { Poll::Ready(()) } else { Poll::Pending }
    }

    fn after_datagram(&mut self, member: &mut Context<'_>) {
        if let Some(messages) = &mut self.messages {
            messages.dispatch_received(member);
        }
    }

    fn before_send(&mut self, member: &mut Context<'_>) {
        if let Some(views) = &mut self.views {
            views.refresh_leases_and_save_votes(member.node());
        }
        self.after_datagram(member);
        Runner::new(self, member).bootstrap_if_due();
        if let Some(data_writer) = &mut self.data_writer {
            data_writer.write_if_due(member);
        }
    }

    fn member_changed(&mut self, id: NodeId, member: Option<&MemberInfo>) {
        self.shared
            .table
            .set_health(id, member.filter(|it| it.status.is_live()).map(MemberInfo::health));
    }

    fn prepare_leave(&mut self) -> bool {
        self.views.as_mut().is_none_or(ViewsDriver::revoke_leases_for_leave)
    }

    fn rejoin(&mut self) {
        if let Some(views) = &self.views {
            views.shared.lock().is_leaving = false;
        }
    }

    async fn close(&mut self, node: &Node) {
        if let Some(views) = &mut self.views {
            views.close().await;
        }
        if let Some(data_writer) = self.data_writer.take() {
            data_writer.close(node).await;
        }
    }
}

/// Closes every channel that handles may be waiting on.
impl Drop for Layers {
    fn drop(&mut self) {
        self.shared.table.set_health(self.shared.id, None);
        self.shared.table.notifier.close();
        self.shared.messaging.close();
    }
}
