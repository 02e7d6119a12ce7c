//! **Recent leaves**: what a partial view remembers of a leave for which it has no tombstone.
//!
//! A partial view gives a tombstone's row to the next live member at once. A neighbor that has
//! missed the gossip finds out only when it next probes the leaver, up to a minute later, and
//! reports a death unless a relay knows better. This list takes no row from a live member. It
//! includes members that were never listed, because most relays do not list the leaver.

use crate::member::{Incarnation, NodeId, Status, splitmix64_finalize};
use crate::merge::MemberState;
use crate::storage::{Limits, List, MAX_RECENT_LEAVES};
use crate::wire::Update;

/// The latest leaves, oldest first. They need not expire, because each is about one process.
pub(crate) struct RecentLeaves<L: Limits> {
    leaves: L::List<StoredLeave, MAX_RECENT_LEAVES, MAX_RECENT_LEAVES>,
}

/// A [`Leave`] in half the space, so that a device can afford as many as a server. The peer that
/// asks about a member supplies the omitted fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StoredLeave {
    process: ProcessHash,
    /// The [number](Incarnation::number) of the leave's incarnation.
    number: u16,
}

/// A hash of a member's ID, epoch and generation.
type ProcessHash = [u8; 6];

/// A member, and the incarnation at which it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leave {
    id: NodeId,
    incarnation: Incarnation,
}

impl<L: Limits> RecentLeaves<L> {
    pub(crate) fn new(limits: &L) -> Self {
        Self { leaves: limits.new_short_list() }
    }

    /// Records a leave. In a full list, it replaces the oldest one. A removal is not recorded,
    /// because it would be passed on as the member's own leave, which is not checked.
    pub(crate) fn add(&mut self, id: NodeId, left: MemberState) {
        let incarnation = left.incarnation;
        if left.is_removal() || self.find(id, incarnation).is_some() {
            return;
        }
        if self.leaves.is_full() {
            self.leaves.remove(0);
        }
        let process = hash_process(id, incarnation);
        let result = self.leaves.push(StoredLeave { process, number: incarnation.number() });
        debug_assert!(result.is_ok());
    }

    /// Returns a leave that a peer has missed if it lists the member `id` at `known`.
    pub(crate) fn find(&self, id: NodeId, known: Incarnation) -> Option<Leave> {
        // The process must match, because a device without a clock can restart with a lower
        // incarnation.
        let process = hash_process(id, known);
        let mut leaves = self.leaves.as_slice().iter();
        let leave = leaves.find(|it| it.process == process && known.number() <= it.number)?;
        let incarnation = Incarnation::new(known.epoch(), known.generation(), leave.number);
        Some(Leave { id, incarnation })
    }
}

impl Leave {
    pub(crate) fn to_update<A: Copy>(self) -> Update<'static, A> {
        Update::from_state(self.id, MemberState::new(self.incarnation, Status::Left))
    }
}

fn hash_process(id: NodeId, incarnation: Incarnation) -> ProcessHash {
    let process = u64::from(incarnation.epoch()) << 16 | u64::from(incarnation.generation());
    let hash = splitmix64_finalize(splitmix64_finalize(id.number()) ^ process);
    let [prefix @ .., _, _] = hash.to_le_bytes();
    prefix
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_remembers_the_last_64_leaves() {
        let mut leaves = RecentLeaves::new(&crate::storage::EmbeddedLimits);
        let incarnation = Incarnation::new(3, 7, 1);
        for id in (0..=64).map(NodeId::new) {
            leaves.add(id, MemberState::new(incarnation, Status::Left));
        }
        assert_eq!(leaves.find(NodeId::new(0), incarnation), None);
        for id in (1..=64).map(NodeId::new) {
            assert_eq!(leaves.find(id, Incarnation::new(3, 7, 0)), Some(Leave { id, incarnation }));
            assert_eq!(leaves.find(id, Incarnation::new(4, 7, 0)), None);
        }
    }
}
