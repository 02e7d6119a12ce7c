//! Packets to send. They are written when the driver asks for them.

use crate::member::NodeId;
use crate::wire::{Binding, KeyId, Message};

/// A datagram to send: the first `len` bytes of the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub struct Transmit<A> {
    /// The destination.
    pub to: A,
    /// Length of the packet in bytes.
    pub len: usize,
    /// Whether the packet asks a seed to admit this node. It may be sent from another address than
    /// all others: the seed answers to the one that this node announces.
    pub is_join: bool,
}

impl<A> Transmit<A> {
    /// A packet of `len` bytes that is no join: for other protocols with the same loop.
    pub const fn new(to: A, len: usize) -> Self {
        Self { to, len, is_join: false }
    }
}

/// A packet that is not written yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Intent<A> {
    pub to: A,
    pub message: Option<Message<A>>,
    /// The member whose record goes first. In a hint, the key.
    pub about: Option<NodeId>,
    /// The only member that may read the packet.
    pub receiver: Binding,
    /// Maximum length in bytes, if it is less than that of all datagrams.
    pub len_max: u16,
    pub options: PacketOptions,
}

/// What a packet consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PacketOptions {
    /// Message, record, and as much gossip as fits.
    Full,
    /// Message and record. No piggybacked gossip: the destination was chosen by a peer.
    Bare,
    /// As `Bare`, padded to its maximum length, so that a reply of that length is allowed.
    Padded,
    /// As `Bare`, but the packet is not sent if the record does not fit.
    ForRival,
    /// The page that answers the message, which is a pull.
    Answer,
    /// An empty packet, which only shows its key and time: see `send_hint`.
    Hint,
}

impl<A> Intent<A> {
    /// A packet of any length, with gossip and without a record.
    pub(crate) const fn new(to: A, message: Option<Message<A>>) -> Self {
        let (receiver, options) = (Binding::NONE, PacketOptions::Full);
        Self { to, message, about: None, receiver, len_max: u16::MAX, options }
    }

    /// An empty packet, encrypted with this key.
    pub(crate) fn hint(to: A, key: KeyId) -> Self {
        let about = Some(NodeId::new(key.0.into()));
        Self { options: PacketOptions::Hint, about, ..Self::new(to, None) }
    }

    /// The key of a hint; `None` for other packets.
    pub(crate) fn hint_key(&self) -> Option<KeyId> {
        let key = self.about.filter(|_| self.options == PacketOptions::Hint)?;
        Some(KeyId(key.number() as u32))
    }

    /// Gossip for the member `id`: another node at its address refuses the packet.
    pub(crate) fn gossip(to: A, id: NodeId) -> Self {
        Self { receiver: Binding::member(id), ..Self::new(to, None) }
    }

    /// Whether the packet is without gossip.
    pub(crate) fn is_bare(&self) -> bool {
        matches!(
            self.options,
            PacketOptions::Bare | PacketOptions::Padded | PacketOptions::ForRival
        )
    }
}
