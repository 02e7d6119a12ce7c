//! **Recent leaves**: what a partial view remembers of a leave for which it has no tombstone.
//!
//! A partial view gives a tombstone's row to the next live member at once. A neighbor that has
//! missed the gossip finds out only when it next probes the leaver, up to a minute later, and
//! reports a death unless a relay knows better. This list takes no row from a live member. It
//! includes members that were never listed, because most relays do not list the leaver.

use crate::member::{Incarnation, NodeId, Status};
use crate::merge::MemberState;
use crate::storage::{EmbeddedLimits, Limits, List, MAX_RECENT_LEAVES};
use crate::wire::Update;

/// The latest leaves, oldest first. They need not expire, because each is about one process.
pub(in crate::node) struct RecentLeaves<L: Limits> {
    leaves: L::List<Leave, { EmbeddedLimits::MAX_RECENT_LEAVES }, MAX_RECENT_LEAVES>,
}

/// A member, and the incarnation at which it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leave {
    id: NodeId,
    incarnation: Incarnation,
}

impl<L: Limits> RecentLeaves<L> {
    pub(in crate::node) fn new(limits: &L) -> Self {
        Self { leaves: limits.new_short_list() }
    }

    /// Records a leave. In a full list, it replaces the oldest one. A removal is not recorded,
    /// because it would be passed on as the member's own leave, which is not checked.
    pub(super) fn add(&mut self, id: NodeId, left: MemberState) {
        let incarnation = left.incarnation;
        if left.is_removal() || self.find(id, incarnation).is_some() {
            return;
        }
        if self.leaves.is_full() {
            self.leaves.remove(0);
        }
        let result = self.leaves.push(Leave { id, incarnation });
        debug_assert!(result.is_ok());
    }

    /// Returns a leave that a peer has missed if it lists the member `id` at `known`.
    pub(in crate::node) fn find(&self, id: NodeId, known: Incarnation) -> Option<Leave> {
        self.leaves.as_slice().iter().copied().find(|leave| {
            // A device without a clock can restart with a lower incarnation.
            let is_same_process = leave.incarnation.generation() == known.generation();
            leave.id == id && is_same_process && known <= leave.incarnation
        })
    }
}

impl Leave {
    pub(in crate::node) fn to_update<A: Copy>(self) -> Update<'static, A> {
        Update::from_state(self.id, MemberState::new(self.incarnation, Status::Left))
    }
}
