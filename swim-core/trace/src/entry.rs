//! Trace entries, each of which records one call on a node.

use core::time::Duration;
use std::boxed::Box;
use std::vec::Vec;

use serde::{Deserialize, Serialize};

use swim_protocol::encryption::{EncryptionMode, NonceParams};
use swim_protocol::internals::fnv1a;
use swim_protocol::wire::KeyId;
use swim_protocol::{Address, Config, Event, Incarnation, Instant, NodeId, Transmit};

use super::call::Call;

/// One entry of a trace: a recorded call on a node, or a marker written by the recorder.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub struct Entry<'a, A> {
    pub(super) node: u32,
    /// The time on the node's clock.
    pub(super) now: Instant,
    #[serde(borrow)]
    pub(super) kind: EntryKind<'a, A>,
}

impl<A> Entry<'_, A> {
    /// Returns the number that identifies the node within the trace.
    pub const fn node_number(&self) -> u32 {
        self.node
    }

    /// Returns the time on the node's clock when the entry was recorded.
    pub const fn now(&self) -> Instant {
        self.now
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub(super) enum EntryKind<'a, A> {
    /// The time on the clock shared by all nodes in the trace, used when each node also has its own
    /// clock.
    Clock,
    /// A node started or restarted.
    #[serde(borrow)]
    Started(Box<NodeStartArgs<'a, A>>),
    #[serde(borrow)]
    Input(Input<'a, A>),
    /// The buffer length passed to `poll_transmit`, and the result of the call.
    Sent(u32, Option<SentPacket<A>>),
    /// The arguments of `write_layer_packet`, the frames that the layer wrote, and the result. If
    /// the packet is encrypted, the frames are replaced by zeros because their content is secret.
    SentForLayer {
        to: NodeId,
        buffer_len: u32,
        #[serde(with = "bytes")]
        frames: &'a [u8],
        sent: Option<SentPacket<A>>,
    },
    /// The result of `poll_event`.
    Event(Option<Event<A>>),
    /// The node's process has exited.
    Exited,
    /// The trace reached its maximum length, so later calls were not recorded.
    Full,
}

/// The arguments of [`Node::new`](swim_protocol::Node::new).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub(super) struct NodeStartArgs<'a, A> {
    pub id: NodeId,
    #[serde(with = "scoped_address")]
    pub address: A,
    #[serde(with = "bytes")]
    pub metadata: &'a [u8],
    pub incarnation: Incarnation,
    pub grace_period: Duration,
    pub capabilities: u8,
    pub config: Config,
    pub max_members: u64,
    pub max_metadata_len: u64,
    pub secret: u128,
}

/// A recorded input that changes a node's state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub(super) enum Input<'a, A> {
    Datagram {
        #[serde(with = "scoped_address")]
        from: A,
        #[serde(with = "bytes")]
        bytes: &'a [u8],
    },
    #[serde(borrow)]
    Call(Call<'a, A>),
    /// The peers that `add_saved_peers` read from a saved peer list, and the time at which that
    /// list was created.
    AddSavedPeers { members: Vec<SavedPeer<A>>, since: Instant },
    /// The name of the address filter that was passed to `set_address_filter`.
    Allow(&'a str),
    /// The key IDs, starting with the primary key. The keys themselves are never recorded.
    SetKeys { keys: Vec<KeyId>, encryption_mode: EncryptionMode, nonces: NonceParams },
    /// The key IDs after the key ring was modified.
    KeysChanged(Vec<KeyId>),
    /// A received discovery datagram. The datagram is recorded because handling it uses the node's
    /// seeds and random number generator.
    Broadcast(#[serde(with = "bytes")] &'a [u8]),
    /// Discovery was polled for its next broadcast.
    PollBroadcast,
    /// The addresses of a seed name, or `None` if the lookup failed.
    Lookup { name: &'a str, addresses: Option<Vec<ResolvedAddress<A>>> },
}

impl<A: Address> Input<'_, A> {
    /// Returns the name of the method that was called.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Datagram { .. } => "handle_datagram",
            Self::Call(call) => call.name(),
            Self::AddSavedPeers { .. } => "add_saved_peers",
            Self::Allow(_) => "allow",
            Self::SetKeys { .. } => "set_keys",
            Self::KeysChanged(_) => "keys_mut",
            Self::Broadcast(_) => "handle_broadcast",
            Self::PollBroadcast => "poll_broadcast",
            Self::Lookup { .. } => "handle_lookup",
        }
    }
}

/// The ID and address of one saved peer.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub(super) struct SavedPeer<A> {
    pub id: NodeId,
    #[serde(with = "scoped_address")]
    pub address: A,
}

/// One address of a seed name.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub(super) struct ResolvedAddress<A>(#[serde(with = "scoped_address")] pub A);

/// A summary of a packet that a node sent.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound = "A: Address")]
pub struct SentPacket<A> {
    /// The destination address.
    #[serde(with = "scoped_address")]
    pub to: A,
    /// The packet length, in bytes.
    pub len: u32,
    /// The FNV-1a hash of the packet, or `None` for a layer's encrypted packet, whose content is
    /// not recorded.
    pub hash: Option<u64>,
}

impl<A: Address> SentPacket<A> {
    pub(crate) fn new(transmit: &Transmit<A>, buffer: &[u8]) -> Self {
        let bytes = buffer.get(..transmit.len).unwrap_or_default();
        Self { to: transmit.to, len: transmit.len as u32, hash: Some(fnv1a(bytes)) }
    }
}

/// Serializes an address together with its scope ID, which the wire encoding omits.
pub(super) mod scoped_address {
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
        <(A, u32)>::deserialize(deserializer).map(|(address, scope)| address.with_scope(scope))
    }
}

/// Serializes packets and metadata as one byte string instead of byte by byte. Oversized input is
/// truncated, because nodes reject it anyway.
pub(super) mod bytes {
    use serde::{Deserialize, Deserializer, Serializer};

    /// Maximum recorded length of a packet or of metadata, in bytes.
    const MAX_LEN: usize = 1 << 16;

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes.get(..MAX_LEN).unwrap_or(bytes))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<&'de [u8], D::Error> {
        <&[u8]>::deserialize(deserializer)
    }
}
