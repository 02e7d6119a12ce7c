//! Access to the messaging layer of simulated nodes.

use swim_messages::{LamportTime, SendError};
use swim_protocol::{Instant, NodeId};
use swim_sim::{Cluster, SimContext};

use crate::application::with_machine;
use crate::layer_stack::LayerStack;
use crate::messaging_layer::MessagingLayer;

/// An event that a node's messaging layer reported to the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageEvent {
    /// The simulation time of the event.
    pub at: Instant,
    /// The peer that the event concerns: the sender of a received or lost message, or the recipient
    /// of a direct message.
    pub from: NodeId,
    /// The kind of event.
    pub kind: MessageEventKind,
    /// The Lamport time of a received broadcast.
    pub time: Option<LamportTime>,
}

/// The kinds of [`MessageEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageEventKind {
    /// A message was received. Holds its length and the FNV-1a hash of its bytes.
    Message(usize, u64),
    /// Messages were lost. Holds their total length in bytes, if known.
    Missed(Option<u64>),
    /// A direct message was delivered to its recipient.
    Delivered,
    /// A direct message was not acknowledged in time.
    TimedOut,
}

/// Commands for a cluster [with messaging](crate::Layers::with_messaging).
///
/// A command panics if its node is down, is frozen or has no messaging layer.
pub trait Messaging {
    /// Broadcasts a message from `node` to all other nodes.
    ///
    /// # Errors
    ///
    /// Returns a [`SendError`] if the node rejects the message.
    fn broadcast(&mut self, node: usize, message: &[u8]) -> Result<LamportTime, SendError>;

    /// Runs `change` on a node's messaging layer, and then sends any resulting packets.
    fn with_messaging_layer<R>(
        &mut self,
        node: usize,
        change: impl FnOnce(&mut MessagingLayer, &SimContext<'_>, Instant) -> R,
    ) -> R;

    /// Removes and returns the message events that a node has reported since the last call,
    /// including events from before a restart.
    fn take_message_events(&mut self, node: usize) -> Vec<MessageEvent>;

    /// Returns the messaging layer of a running node.
    fn messaging_layer(&self, node: usize) -> Option<&MessagingLayer>;
}

impl Messaging for Cluster {
    fn broadcast(&mut self, node: usize, message: &[u8]) -> Result<LamportTime, SendError> {
        self.with_messaging_layer(node, |messages, _, now| messages.broadcast(message, now))
    }

    fn with_messaging_layer<R>(
        &mut self,
        node: usize,
        change: impl FnOnce(&mut MessagingLayer, &SimContext<'_>, Instant) -> R,
    ) -> R {
        let result = self.with_layer(node, |stack: &mut LayerStack, cx| {
            change(
                stack.messages.as_mut().expect("the node must have a messaging layer"),
                cx,
                cx.now(),
            )
        });
        result.expect("the node must be running")
    }

    fn take_message_events(&mut self, node: usize) -> Vec<MessageEvent> {
        with_machine(self, node, |machine, _| core::mem::take(&mut machine.message_events))
    }

    fn messaging_layer(&self, node: usize) -> Option<&MessagingLayer> {
        self.layer::<LayerStack>(node)?.messages.as_ref()
    }
}
