//! The layers of one simulated process, combined into a single layer.

use swim_messages::{Event as MessagesEvent, LamportTime};
use swim_protocol::internals::fnv1a;
use swim_protocol::layer::Layer;
use swim_protocol::{AcceptedPacket, Event, Instant, NodeId, Transmit};
use swim_sim::{Cluster, SimAddress, SimContext, SimStorage};
use swim_state::Replica;
use swim_views::Views;

use crate::message_event::{MessageEvent, MessageEventKind};
use crate::messaging_layer::MessagingLayer;

/// Runs the layers in the order of its fields, reads their events and counts their traffic.
pub(crate) struct LayerStack {
    pub messages: Option<MessagingLayer>,
    pub replica: Option<Replica>,
    pub views: Option<Views>,
    message_events: Vec<(NodeId, MessageEventKind, Option<LamportTime>)>,
    bytes_sent: u64,
}

impl LayerStack {
    pub fn new(
        messages: Option<MessagingLayer>,
        replica: Option<Replica>,
        views: Option<Views>,
    ) -> Self {
        Self { messages, replica, views, message_events: Vec::new(), bytes_sent: 0 }
    }

    /// Returns the events of the messaging layer since the last call, with the timestamp `at`.
    pub fn take_message_events(&mut self, at: Instant) -> impl Iterator<Item = MessageEvent> {
        self.read_events();
        self.message_events.drain(..).map(move |(from, kind, time)| MessageEvent {
            at,
            from,
            kind,
            time,
        })
    }

    /// Returns the number of bytes sent since the last call.
    pub fn take_bytes_sent(&mut self) -> u64 {
        core::mem::take(&mut self.bytes_sent)
    }

    fn read_events(&mut self) {
        while self.replica.as_mut().is_some_and(|replica| replica.poll_event().is_some()) {}
        let Some(messages) = &mut self.messages else { return };
        while let Some(event) = messages.poll_event() {
            let time = if let MessagesEvent::Message { time, .. } = event { time } else { None };
            let (from, kind) = match event {
                MessagesEvent::Message { from, bytes, .. } => {
                    (from, MessageEventKind::Message(bytes.len(), fnv1a(bytes)))
                }
                MessagesEvent::Missed { from, bytes } => (from, MessageEventKind::Missed(bytes)),
                MessagesEvent::Delivered(receipt) => (receipt.to, MessageEventKind::Delivered),
                MessagesEvent::TimedOut(receipt) => (receipt.to, MessageEventKind::TimedOut),
                _ => continue,
            };
            self.message_events.push((from, kind, time));
        }
    }

    fn layers(&mut self) -> impl Layer<SimAddress, SimStorage> {
        (&mut self.messages, (&mut self.replica, &mut self.views))
    }
}

impl Layer<SimAddress, SimStorage> for LayerStack {
    fn handle_packet(&mut self, cx: &mut SimContext<'_>, received: &AcceptedPacket<'_>) {
        self.layers().handle_packet(cx, received);
    }

    fn handle_event(&mut self, cx: &mut SimContext<'_>, event: &Event<SimAddress>) {
        self.layers().handle_event(cx, event);
    }

    fn handle_timeout(&mut self, cx: &mut SimContext<'_>) {
        self.layers().handle_timeout(cx);
    }

    fn poll_transmit(
        &mut self,
        cx: &mut SimContext<'_>,
        buffer: &mut [u8],
    ) -> Option<Transmit<SimAddress>> {
        // A message is only acknowledged and advertised to peers after the application has read it.
        self.read_events();
        let transmit = self.layers().poll_transmit(cx, buffer)?;
        self.bytes_sent += transmit.len as u64;
        Some(transmit)
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let layers: [&dyn Layer<SimAddress, SimStorage>; 3] =
            [&self.messages, &self.replica, &self.views];
        layers.into_iter().filter_map(Layer::poll_timeout).min()
    }

    fn flush(&mut self, cx: &mut SimContext<'_>, requested_at: Instant) -> Option<Instant> {
        self.layers().flush(cx, requested_at)
    }
}

/// Runs `command` on the views layer of `node`, unless the node is down or frozen.
pub(crate) fn with_views<R>(
    cluster: &mut Cluster,
    node: usize,
    command: impl FnOnce(&mut Views, &SimContext<'_>, Instant) -> R,
) -> Option<R> {
    // A command can make the layer's timer due immediately.
    cluster.with_layer_and_timers(node, |stack: &mut LayerStack, cx| {
        command(stack.views.as_mut().expect("the node must have a views layer"), cx, cx.now())
    })
}
