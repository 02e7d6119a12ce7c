//! The core's rule for healthy lists, kept up to date for one watch.

use std::collections::{BTreeMap, BTreeSet};

use swim_protocol::{HealthFilter, MemberHealth, NodeId};

/// The health of the members that pass the filter of a watch. The cap on excluded members depends
/// on all of them, so a change of one member can move another in or out of the list.
#[derive(Debug, Default)]
pub(super) struct ListHealth {
    members: BTreeMap<NodeId, MemberHealth>,
    unstable: BTreeSet<NodeId>,
    filter: HealthFilter,
    /// A member has changed since `filter` was created.
    is_stale: bool,
}

impl ListHealth {
    /// Records the health of a member, and returns whether it is listed. The result for an unstable
    /// member is provisional until [`refresh`](Self::refresh).
    pub(super) fn set(&mut self, id: NodeId, health: MemberHealth) -> bool {
        let former = match health {
            MemberHealth::Unavailable => self.members.remove(&id),
            _ => self.members.insert(id, health),
        };
        self.is_stale |= former.unwrap_or(MemberHealth::Unavailable) != health;
        if health.is_unstable() {
            self.unstable.insert(id);
        } else {
            self.unstable.remove(&id);
        }
        self.filter.includes(id, health)
    }

    /// All members that are not unavailable.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.members.keys().copied()
    }

    /// Applies the cap again. Returns the members that this has moved in or out of the list.
    pub(super) fn refresh(&mut self) -> Vec<NodeId> {
        if self.unstable.is_empty() || !self.is_stale {
            return Vec::new();
        }
        self.is_stale = false;
        let filter = HealthFilter::new(self.members.iter().map(|(&id, &health)| (id, health)));
        let former = std::mem::replace(&mut self.filter, filter);
        let has_moved = |id: &NodeId| {
            let health = self.members[id];
            former.includes(*id, health) != filter.includes(*id, health)
        };
        self.unstable.iter().copied().filter(has_moved).collect()
    }
}
