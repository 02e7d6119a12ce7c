//! Queued outgoing packets, which are encoded only when the driver polls for them.

use crate::address::Address;
use crate::amplification::Payer;
use crate::member::NodeId;
use crate::node::Node;
use crate::node::packets::receive::PacketContext;
use crate::storage::{Counter, List, Storage};
use crate::wire::{KeyId, Message, PingRequest, Pull, ReceiverBinding};

/// A datagram to send, which occupies the first `len` bytes of the caller's buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub struct Transmit<A> {
    /// The destination.
    pub to: A,
    /// Length of the packet in bytes.
    pub len: usize,
    /// Whether to send the packet from a source port that has not sent to this destination before,
    /// and to pass the response on that port to the node. This is set for some join requests, so
    /// that a load balancer picks another member. Ignore it unless a seed is a virtual address.
    pub from_new_port: bool,
}

impl<A> Transmit<A> {
    /// Creates a `Transmit` of `len` bytes from the usual source port. This is for other protocols
    /// that share the node's event loop.
    pub const fn new(to: A, len: usize) -> Self {
        Self { to, len, from_new_port: false }
    }
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Queues a packet, limited to the length that `payer` has paid for.
    #[cfg_attr(target_pointer_width = "32", inline(never))]
    pub(in crate::node) fn enqueue(&mut self, mut outgoing: OutgoingPacket<A>, payer: Payer) {
        outgoing.max_len = outgoing.max_len.min(payer.max_len());
        if self.outbox.push(outgoing).is_err() {
            self.stats.outbox_full.inc();
        }
    }

    /// Queues the reply to a received packet, and charges it to that packet unless the sender is
    /// verified.
    pub(in crate::node) fn enqueue_reply(
        &mut self,
        reply: OutgoingPacket<A>,
        context: &PacketContext<'_, A>,
    ) {
        debug_assert!(reply.to == context.from);
        self.enqueue(reply, self.source_trust(context).charge_reply(context));
    }
}

/// An outgoing packet that has been queued but not yet encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OutgoingPacket<A> {
    pub to: A,
    pub body: Body<A>,
    /// The member whose record is written into the packet ahead of any gossip.
    pub subject: Option<NodeId>,
    /// The only member that may accept the packet.
    pub receiver: ReceiverBinding,
    /// A limit on the packet's length in bytes, on top of the configured datagram size. Queueing
    /// the packet lowers it to what its [`Payer`] allows.
    pub max_len: u16,
    pub filler: Filler,
}

/// What an outgoing packet is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Body<A> {
    /// Only records of members.
    Updates,
    Message(Message<A>),
    /// The page of the member table that responds to this request.
    TablePage(Pull),
    /// An empty packet that reveals only its key and timestamp. See `send_key_hint`.
    KeyHint(KeyId),
}

/// What fills an outgoing packet after its message and the record of its subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filler {
    /// As much gossip as fits.
    Gossip,
    /// Nothing, because a peer chose the destination.
    None,
    /// Padding up to the maximum length, because the reply may be no longer than this packet.
    Padding,
}

impl<A> OutgoingPacket<A> {
    /// Creates a packet with a message and gossip, and no subject record or length limit.
    pub(crate) fn new(to: A, message: Message<A>) -> Self {
        Self { body: Body::Message(message), ..Self::updates(to) }
    }

    /// Like [`new`](Self::new), but without a message.
    pub(crate) const fn updates(to: A) -> Self {
        let (receiver, filler) = (ReceiverBinding::NONE, Filler::Gossip);
        Self { to, body: Body::Updates, subject: None, receiver, max_len: u16::MAX, filler }
    }

    /// Returns the packet with the record of the member `id` ahead of any gossip.
    pub(crate) fn with_record(self, id: NodeId) -> Self {
        Self { subject: Some(id), ..self }
    }

    /// Returns the packet without piggybacked gossip.
    pub(crate) fn without_gossip(self) -> Self {
        Self { filler: Filler::None, ..self }
    }

    /// Returns the packet without gossip, padded to `len` bytes so that its reply can be that long.
    pub(crate) fn padded_to(self, len: u16) -> Self {
        Self { filler: Filler::Padding, max_len: len, ..self }
    }

    /// Creates a key hint, which is an empty packet encrypted with `key`.
    pub(crate) fn new_key_hint(to: A, key: KeyId) -> Self {
        Self { body: Body::KeyHint(key), ..Self::updates(to) }
    }

    /// Returns the key of a key hint, or `None` for any other packet.
    pub(crate) fn hint_key(&self) -> Option<KeyId> {
        if let Body::KeyHint(key) = self.body { Some(key) } else { None }
    }

    /// Creates a gossip packet that only the member `id` accepts. Any other node at that address
    /// rejects it.
    pub(crate) fn gossip(to: A, id: NodeId) -> Self {
        Self { receiver: ReceiverBinding::for_any_generation(id), ..Self::updates(to) }
    }

    /// Creates a ping-req bound to the member `relay`. If a different node now has the relay's
    /// address, it rejects the packet and does not learn of members from the piggybacked gossip.
    pub(crate) fn ping_request(to: A, relay: NodeId, request: PingRequest<A>) -> Self {
        Self { body: Body::Message(Message::PingRequest(request)), ..Self::gossip(to, relay) }
    }

    /// Returns whether the packet carries no gossip.
    pub(crate) fn omits_gossip(&self) -> bool {
        self.filler != Filler::Gossip
    }
}
