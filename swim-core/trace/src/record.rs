//! The entries of a trace: one for each call on a node.

use core::time::Duration;
use std::boxed::Box;
use std::vec::Vec;

use serde::{Deserialize, Serialize};

use swim_protocol::internals::fnv1a;
use swim_protocol::wire::KeyId;
use swim_protocol::{
    Address, Config, EncryptionMode, Event, Incarnation, Instant, NodeId, Nonces, Transmit,
};

use super::call::Call;

/// A recorded call on a node, or a note of the recorder.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub struct Entry<'a, A> {
    pub(super) node: u32,
    /// The time of the node's clock.
    pub(super) now: Instant,
    #[serde(borrow)]
    pub(super) record: Record<'a, A>,
}

impl<A> Entry<'_, A> {
    /// The number of the node.
    pub const fn node(&self) -> u32 {
        self.node
    }

    /// The time of the node's clock.
    pub const fn now(&self) -> Instant {
        self.now
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub(super) enum Record<'a, A> {
    /// The time of the clock that all nodes of the trace share, if each has a clock of its own too.
    Clock,
    /// A node starts, or starts again.
    #[serde(borrow)]
    Started(Box<Start<'a, A>>),
    #[serde(borrow)]
    Input(Input<'a, A>),
    /// The result of `poll_transmit`, and the length of its buffer.
    Sent(u32, Option<SentPacket<A>>),
    /// The arguments of `write_to`, the frames that the layer has written, and the result. If the
    /// packet is encrypted, zeros take the place of the frames: their content is secret.
    SentForLayer {
        to: NodeId,
        room: u32,
        #[serde(with = "bytes")]
        frames: &'a [u8],
        sent: Option<SentPacket<A>>,
    },
    /// The result of `poll_event`.
    Event(Option<Event<A>>),
    /// The process of the node has ended.
    Ended,
    /// The trace has reached its maximum length: later calls are missing.
    Full,
}

/// The arguments of [`Node::new`](swim_protocol::Node::new).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub(super) struct Start<'a, A> {
    pub id: NodeId,
    #[serde(with = "place")]
    pub address: A,
    #[serde(with = "bytes")]
    pub metadata: &'a [u8],
    pub incarnation: Incarnation,
    pub grace_period: Duration,
    pub capabilities: u8,
    pub config: Config,
    pub members_max: u64,
    pub metadata_len_max: u64,
    pub secret: u128,
}

/// What changes a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub(super) enum Input<'a, A> {
    Datagram {
        #[serde(with = "place")]
        from: A,
        #[serde(with = "bytes")]
        bytes: &'a [u8],
    },
    #[serde(borrow)]
    Call(Call<'a, A>),
    /// The members that the call has taken from the list, and when the list was created.
    AddSavedPeers { members: Vec<SavedPeer<A>>, since: Instant },
    /// The name that the driver gives its predicate.
    Allow(&'a str),
    /// The ids of the keys, the primary one first. Keys are never recorded.
    SetKeys { keys: Vec<KeyId>, encryption_mode: EncryptionMode, nonces: Nonces },
    /// The ids of the keys after a change.
    Keys(Vec<KeyId>),
    /// A datagram for discovery, which uses the node's seeds and random numbers.
    Broadcast(#[serde(with = "bytes")] &'a [u8]),
    /// Discovery was asked for its next broadcast.
    PollBroadcast,
}

impl<A: Address> Input<'_, A> {
    /// The name of the method that was called.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Datagram { .. } => "handle_datagram",
            Self::Call(call) => call.name(),
            Self::AddSavedPeers { .. } => "add_saved_peers",
            Self::Allow(_) => "allow",
            Self::SetKeys { .. } => "set_keys",
            Self::Keys(_) => "keys_mut",
            Self::Broadcast(_) => "handle_broadcast",
            Self::PollBroadcast => "poll_broadcast",
        }
    }
}

/// A member of a list of saved peers.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub(super) struct SavedPeer<A> {
    pub id: NodeId,
    #[serde(with = "place")]
    pub address: A,
}

/// A packet that a node has sent.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub struct SentPacket<A> {
    /// The destination.
    #[serde(with = "place")]
    pub to: A,
    /// The length in bytes.
    pub len: u32,
    /// The FNV-1a hash of its bytes. `None` for an encrypted packet of a layer, whose content is
    /// not in the trace.
    pub hash: Option<u64>,
}

impl<A: Address> SentPacket<A> {
    pub(crate) fn new(transmit: &Transmit<A>, buffer: &[u8]) -> Self {
        let bytes = buffer.get(..transmit.len).unwrap_or_default();
        Self { to: transmit.to, len: transmit.len as u32, hash: Some(fnv1a(bytes)) }
    }
}

/// An address, with the scope that its encoding does not contain.
pub(super) mod place {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use swim_protocol::Address;

    pub(crate) fn serialize<A: Address, S: Serializer>(
        address: &A,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        (address, address.scope()).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, A: Address, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<A, D::Error> {
        <(A, u32)>::deserialize(deserializer).map(|(address, scope)| address.within_scope(scope))
    }
}

/// Packets and metadata, at once instead of byte by byte. Without the end of what is too long,
/// because nodes reject it anyway.
pub(super) mod bytes {
    use serde::{Deserialize, Deserializer, Serializer};

    /// Maximum length of recorded packets and metadata.
    const LEN_MAX: usize = 1 << 16;

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes.get(..LEN_MAX).unwrap_or(bytes))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<&'de [u8], D::Error> {
        <&[u8]>::deserialize(deserializer)
    }
}
