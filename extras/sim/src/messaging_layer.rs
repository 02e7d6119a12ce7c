//! The messaging layer of a simulated node, with the memory of a server or of a device.

use core::time::Duration;

use swim_messages::{
    Event, FixedMemory, HeapMemory, LamportTime, Members, Messages, MessagesConfig, PayloadKind,
    Queries, Receipt, SendError, Stats,
};
use swim_protocol::layer::Layer;
use swim_protocol::storage::Storage;
use swim_protocol::{AcceptedPacket, Instant, NodeId, Transmit};
use swim_sim::storage::SimLimits;
use swim_sim::{Host, SimAddress, SimContext, SimNode, SimStorage};

/// A function that returns the messaging configuration and memory for the node with a given index.
/// A node with embedded storage has fixed memory instead.
pub type MessagingConfigFn = fn(usize) -> (MessagesConfig, HeapMemory);

/// A [`Messages`] with either kind of memory.
#[derive(Debug)]
pub enum MessagingLayer {
    /// The layer of a node with [server](swim_sim::storage::server) storage.
    Heap(Box<Messages<HeapMemory>>),
    /// The layer of a node with [embedded](swim_sim::storage::embedded) storage.
    Fixed(Box<Messages<FixedMemory<16, 264, 512, false>>>),
}

macro_rules! delegate {
    ($layer:expr, $messages:ident => $call:expr) => {
        match $layer {
            MessagingLayer::Heap($messages) => $call,
            MessagingLayer::Fixed($messages) => $call,
        }
    };
}

impl MessagingLayer {
    /// Calls [`Messages::send_to`].
    ///
    /// # Errors
    ///
    /// See [`Messages::send_to`].
    pub fn send_to(
        &mut self,
        members: &dyn Members,
        to: NodeId,
        message: (PayloadKind, &[u8]),
        timeout: Duration,
        now: Instant,
    ) -> Result<Receipt, SendError> {
        delegate!(self, it => it.send_to(members, to, message, timeout, now))
    }

    /// Calls [`Messages::cancel`].
    pub fn cancel(&mut self, receipt: Receipt) -> bool {
        delegate!(self, it => it.cancel(receipt))
    }

    /// Calls [`Queries::handle_timeout`] with this layer.
    pub fn run_query_timers(&mut self, queries: &mut Queries<()>, now: Instant) {
        delegate!(self, it => queries.handle_timeout(it, now));
    }

    /// Returns the Lamport clock, or `None` while the node is fetching the cluster's time.
    pub fn fetched_time(&self, members: &dyn Members) -> Option<u64> {
        delegate!(self, it => it.has_lamport_time(members).then(|| it.lamport_clock()))
    }

    /// Returns the layer's counters.
    pub fn stats(&self) -> &Stats {
        delegate!(self, it => it.stats())
    }

    pub(super) fn new(config: MessagingConfigFn, host: &mut Host<'_>, node: &SimNode) -> Self {
        let (config, memory) = config(host.index);
        let run = (node.id(), node.local().generation);
        let secret = host.rng.next_u64();
        let now = host.clock.to_local_time(host.now);
        match host.storage.limits() {
            SimLimits::Server => {
                Self::Heap(Box::new(Messages::new(config, memory, run, secret, now)))
            }
            SimLimits::Embedded => {
                Self::Fixed(Box::new(Messages::new(config, FixedMemory, run, secret, now)))
            }
        }
    }

    pub(super) fn broadcast(
        &mut self,
        message: &[u8],
        now: Instant,
    ) -> Result<LamportTime, SendError> {
        delegate!(self, it => it.broadcast(message, now))
    }

    pub(super) fn poll_event(&mut self) -> Option<Event<'_>> {
        delegate!(self, it => it.poll_event())
    }
}

impl Layer<SimAddress, SimStorage> for MessagingLayer {
    fn handle_packet(&mut self, cx: &mut SimContext<'_>, received: &AcceptedPacket<'_>) {
        delegate!(self, it => it.handle_packet(cx, received));
    }

    fn handle_timeout(&mut self, cx: &mut SimContext<'_>) {
        delegate!(self, it => Layer::handle_timeout(it, cx));
    }

    fn poll_transmit(
        &mut self,
        cx: &mut SimContext<'_>,
        buffer: &mut [u8],
    ) -> Option<Transmit<SimAddress>> {
        delegate!(self, it => Messages::poll_transmit(it, cx, buffer))
    }

    fn poll_timeout(&self) -> Option<Instant> {
        delegate!(self, it => Messages::poll_timeout(it))
    }

    fn flush(&mut self, cx: &mut SimContext<'_>, requested_at: Instant) -> Option<Instant> {
        delegate!(self, it => it.flush(cx, requested_at))
    }
}
