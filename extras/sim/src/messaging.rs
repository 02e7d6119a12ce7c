//! Access to the messaging layer of simulated nodes.

use swim_messages::{LamportTime, SendError};
use swim_protocol::Instant;
use swim_sim::{Cluster, SimContext};

use crate::application::with_machine;
use crate::layer_stack::LayerStack;
use crate::message_event::MessageEvent;
use crate::messaging_layer::MessagingLayer;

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
