//! The local node: its identity, and whether it takes part.

use core::time::Duration;

use crate::member::{Incarnation, NodeId};
use crate::time::Instant;

use super::isolation::Isolation;
use super::partial_view::Leaf;
use super::sleep_state::SleepState;

/// What a node tells the other members about itself.
///
/// Write `Identity { metadata, ..Identity::new(id, address) }`, always with the `..`: later
/// releases may add fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity<'a, A> {
    /// Unique among the live members.
    pub id: NodeId,
    /// The address at which the other members reach it.
    pub address: A,
    /// Application data, visible to all members. May be empty.
    pub metadata: &'a [u8],
    /// The first incarnation: 0, or one above that of the last run if it was saved. If it is too
    /// low, the first member that the node contacts says so, and the node raises it.
    pub incarnation: Incarnation,
    /// Extra suspicion time that the node asks the other members for: the last
    /// [`Node::grace_period`](crate::Node::grace_period) of its former run, usually zero.
    pub grace_period: Duration,
    /// One bit for each layer that the node runs, and one if its driver reads ICMP errors: see
    /// [`Member::capabilities`].
    ///
    /// [`Member::capabilities`]: crate::Member::capabilities
    pub capabilities: u8,
}

impl<A> Identity<'_, A> {
    /// A node without metadata, at incarnation 0.
    pub const fn new(id: NodeId, address: A) -> Self {
        Self {
            id,
            address,
            metadata: &[],
            incarnation: Incarnation::new(0),
            grace_period: Duration::ZERO,
            capabilities: 0,
        }
    }
}

/// The life cycle of the local node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub enum Lifecycle {
    /// The node is a member.
    Alive,
    /// The node announces that it leaves.
    Leaving,
    /// The node has left. It still answers pings, and says that it has left.
    Left,
    /// Another live node has its id. It no longer takes part.
    Silenced,
}

/// A leave that waits until the layers have flushed: see [`Layered::leave`](crate::Layered::leave).
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingLeave {
    pub requested_at: Instant,
    /// When to ask the layers again.
    pub check_at: Instant,
}

/// Whether the local node takes part, sleeps, leaves or has left.
pub(super) struct LocalState {
    pub lifecycle: Lifecycle,
    pub pending_leave: Option<PendingLeave>,
    /// When a leaving node stops waiting for its departure to be gossiped.
    pub leave_until: Instant,
    /// Until then a node that leaves or falls asleep, and knows no member, waits for answers.
    pub answers_until: Instant,
    /// Whether the application has yet to read [`Event::LeftCluster`](crate::Event::LeftCluster).
    pub leave_unreported: bool,
    pub sleep: SleepState,
    pub leaf: Leaf,
    pub isolation: Isolation,
}

impl LocalState {
    /// Alive and awake. A leaf replaces no member before `replace_at`.
    pub(super) fn new(now: Instant, replace_at: Instant) -> Self {
        Self {
            lifecycle: Lifecycle::Alive,
            pending_leave: None,
            leave_until: now,
            answers_until: now,
            leave_unreported: false,
            sleep: SleepState::default(),
            leaf: Leaf::new(replace_at),
            isolation: Isolation::new(),
        }
    }
}
