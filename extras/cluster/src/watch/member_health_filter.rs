//! Decides which members are healthy enough to appear in a watch, by reapplying the
//! [`HealthFilter`] as their health changes.

use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::NodeId;
use swim_protocol::health::{HealthFilter, MemberHealth};

/// The health of the members that pass a watch's filter. A watch may omit only a fraction of its
/// members for flapping, so a change in one member's health can add or remove another member.
#[derive(Debug, Default)]
pub(crate) struct WatchHealthTracker {
    members: BTreeMap<NodeId, MemberHealth>,
    unstable: BTreeSet<NodeId>,
    filter: HealthFilter,
    /// Whether a member's health has changed since `filter` was computed.
    is_stale: bool,
}

impl WatchHealthTracker {
    /// Records a member's health, and returns `true` if the member belongs in the list. For an
    /// unstable member, the result is provisional until the next
    /// [`recompute_exclusions`](Self::recompute_exclusions).
    pub(crate) fn record_member_health(&mut self, id: NodeId, health: MemberHealth) -> bool {
        let previous = match health {
            MemberHealth::Unavailable => self.members.remove(&id),
            _ => self.members.insert(id, health),
        };
        self.is_stale |= previous.unwrap_or(MemberHealth::Unavailable) != health;
        if health.is_unstable() {
            self.unstable.insert(id);
        } else {
            self.unstable.remove(&id);
        }
        self.filter.includes(id, health)
    }

    /// Returns all tracked members. Unavailable members are not tracked.
    pub(crate) fn tracked_members(&self) -> impl Iterator<Item = NodeId> {
        self.members.keys().copied()
    }

    /// Recomputes which flapping members the watch omits, and returns the members that were added
    /// to or removed from the watch as a result.
    pub(crate) fn recompute_exclusions(&mut self) -> Vec<NodeId> {
        if self.unstable.is_empty() || !self.is_stale {
            return Vec::new();
        }
        self.is_stale = false;
        let filter = HealthFilter::new(self.members.iter().map(|(&id, &health)| (id, health)));
        let previous = std::mem::replace(&mut self.filter, filter);
        let has_moved = |id: &NodeId| {
            let health = self.members[id];
            previous.includes(*id, health) != filter.includes(*id, health)
        };
        self.unstable.iter().copied().filter(has_moved).collect()
    }
}
