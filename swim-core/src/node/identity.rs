//! What the local node announces about itself, and the states of its lifecycle.

use crate::capabilities::Capabilities;
use crate::member::NodeId;
use crate::node::joining::advertised_address::AddressSource;

/// The information that a node announces about itself to the other members.
///
/// Construct it as `Identity::new(id, address).with_metadata(metadata)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity<'a, A> {
    /// The node's ID, which must be unique among the live members.
    pub id: NodeId,
    /// The address at which the other members reach the node. With a wildcard such as `0.0.0.0`,
    /// the node starts on loopback, and learns its IP address from its first peer on another host.
    pub address: A,
    /// Where `address` comes from. The default is `Explicit`, which the node never replaces.
    /// A wildcard always counts as a guess.
    pub address_source: AddressSource,
    /// Application data, visible to all members. May be empty.
    pub metadata: &'a [u8],
    /// Orders this process after earlier ones with the same ID: the Unix time in seconds, or one
    /// more than the last [epoch](crate::Incarnation::epoch) that the previous run has saved.
    ///
    /// Any value is safe. If it does not exceed the epoch of an earlier process, the first member
    /// that lists that process tells this node, which then takes the next epoch. Until then, old
    /// records can make this node appear suspect or left for a moment. Values above 2^32 − 2^24 are
    /// lowered to that limit.
    pub epoch: u32,
    /// A bit set with one bit for each layer that the node runs, and one for a driver that reads
    /// ICMP errors. See [`Member::capabilities`]. [`Layered::new`](crate::Layered::new) adds the
    /// bits of its layers.
    ///
    /// [`Member::capabilities`]: crate::Member::capabilities
    pub capabilities: Capabilities,
}

/// The lifecycle state of the local node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub enum Lifecycle {
    /// The node is a member of the cluster. It stays one while a leave waits for layers to flush.
    Alive,
    /// The node is announcing its departure.
    Leaving,
    /// The node has left. It still acks pings, and reports in each ack that it has left.
    Left,
    /// The node has lost its ID to another process, and owns nothing. It has forgotten all members,
    /// lists itself as left, and is not synchronized. It rejoins by itself once a member reports
    /// that the other process has died or left. If it reaches no member, it stays out until
    /// [`rejoin`](crate::Node::rejoin) is called. [`Node::sync_error`](crate::Node::sync_error)
    /// says when to stop waiting.
    IdLost,
}

impl<'a, A> Identity<'a, A> {
    /// Creates an identity with no metadata, in epoch 0.
    pub const fn new(id: NodeId, address: A) -> Self {
        let address_source = AddressSource::Explicit;
        Self {
            id,
            address,
            address_source,
            metadata: &[],
            epoch: 0,
            capabilities: Capabilities::NONE,
        }
    }

    crate::setters::setters! {
        with_metadata(metadata: &'a [u8]);
        with_address_source(address_source: AddressSource);
        with_epoch(epoch: u32);
        with_capabilities(capabilities: Capabilities);
    }
}
